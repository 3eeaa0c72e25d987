#include "client/store/store_link.h"

#include <algorithm>

#include "client/rally_methods.h"
#include "raft/base/reason.h"

namespace rallypoint::client {

StoreLink::~StoreLink() {
  for (const auto& [key, absent] : absent_)
    if (absent.wait != 0) channel_.cancel(absent.wait);
}

size_t StoreLink::absent() const {
  return static_cast<size_t>(std::count_if(absent_.begin(), absent_.end(), [&](const auto& entry) {
    return entry.second.confirmed == lane_answers_;
  }));
}

CallId StoreLink::call(v1::StoreRequest request, StoreDone done, CallId beside) {
  request.set_run(run_);
  request.set_attempt(attempt_);
  if (keep_) request.set_keep(true);
  if (request.operation() == v1::STORE_CHECK)
    return request.keys_size() == 1 ? check(request, std::move(done)) : send(request, std::move(done));
  const bool held = request.operation() == v1::STORE_BARRIER ||
                    (request.operation() == v1::STORE_WAIT && !request.no_wait());
  const size_t lane = held ? lane_with_room() : lane_of(beside);
  struct Sent {
    v1::StoreRequest request;
    CallId id = 0;
  };
  const auto sent = std::make_shared<Sent>(Sent{std::move(request)});
  auto on_answer = [this, alive = std::weak_ptr<bool>(alive_), sent,
                    done = std::move(done)](Result<v1::StoreResponse> answer) {
    if (!alive.expired()) {
      lanes_[lane_of(sent->id)].held.erase(sent->id);
      if (lane_of(sent->id) != 0) ++lane_answers_;
      // Our wait for a key that is there by now may be answered behind this.
      for (const std::string& key : sent->request.keys()) forget(key);
    }
    done(std::move(answer));
  };
  sent->id = send(sent->request, std::move(on_answer), lane);
  if (held) lanes_[lane].held.insert(sent->id);
  return sent->id;
}

void StoreLink::cancel(CallId id) {
  if (id == 0) return;
  lanes_[lane_of(id)].held.erase(id);
  channel_of(lane_of(id)).cancel(id & ((CallId{1} << kLaneShift) - 1));
}

size_t StoreLink::lane_with_room() {
  for (size_t lane = 0; lane < lanes_.size(); ++lane)
    if (lanes_[lane].held.size() < kHeldCallsPerLane) return lane;
  lanes_.push_back({channel_.make_sibling(), {}});
  return lanes_.size() - 1;
}

CallId StoreLink::send(const v1::StoreRequest& request, StoreDone done, size_t lane) {
  CallOptions options;
  options.timeout = Duration::micros(-1);
  if (keep_)
    done = [done = std::move(done)](Result<v1::StoreResponse> answer) {
      if (!answer.is_ok() || answer->kept()) return done(std::move(answer));
      done(Status::failed_precondition("keep needs cluster version 5.0; upgrade all members")
               .with_reason(Reason::kClusterVersionTooLow));
    };
  const CallId id = client::call(channel_of(lane), kStoreCall, request, std::move(options), std::move(done));
  return id | CallId{lane} << kLaneShift;
}

CallId StoreLink::check(const v1::StoreRequest& request, StoreDone done) {
  const std::string& key = request.keys(0);
  if (const auto it = absent_.find(key); it != absent_.end() && it->second.confirmed == lane_answers_ &&
                                         it->second.member == channel_.endpoint()) {
    done(v1::StoreResponse());
    return 0;
  }
  const auto entry = absent_.find(key);
  const CallId behind = entry != absent_.end() ? entry->second.wait : 0;
  return send(request, [this, alive = std::weak_ptr<bool>(alive_), key, behind, lane_answers = lane_answers_,
                        done = std::move(done)](Result<v1::StoreResponse> answer) {
    if (!alive.expired() && answer.is_ok()) {
      const auto it = absent_.find(key);
      if (answer->found()) {
        forget(key);
      } else if (it != absent_.end() && it->second.wait != 0) {
        const bool held = it->second.wait == behind && it->second.member == channel_.endpoint();
        if (held)
          it->second.confirmed = lane_answers;
        else if (it->second.member != channel_.endpoint())
          wait_for(key, it->second);
      } else if (it != absent_.end() || absent_.size() < kAbsentKeysMax) {
        Absent& absent = absent_[key];
        if (++absent.checks >= kChecksBefore) wait_for(key, absent);
      }
    }
    done(std::move(answer));
  });
}

void StoreLink::forget(const std::string& key) {
  const auto it = absent_.find(key);
  if (it == absent_.end()) return;
  if (it->second.wait != 0) channel_.cancel(it->second.wait);
  absent_.erase(it);
}

void StoreLink::wait_for(const std::string& key, Absent& absent) {
  if (absent.wait != 0) channel_.cancel(absent.wait);
  absent.confirmed.reset();
  absent.member = channel_.endpoint();
  v1::StoreRequest request;
  request.set_run(run_);
  request.set_attempt(attempt_);
  request.set_operation(v1::STORE_WAIT);
  request.add_keys(key);
  CallOptions options;
  options.timeout = Duration::micros(-1);
  // Not repeatable: with its connection it is over.
  absent.wait =
      channel_.call(kStoreCall.path, request.SerializeAsString(), std::move(options),
                    [this, alive = std::weak_ptr<bool>(alive_), key](const Status&, const std::string&) {
                      if (!alive.expired()) absent_.erase(key);
                    });
}

}  // namespace rallypoint::client
