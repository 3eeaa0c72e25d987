// Lease, Lock and Leadership (client/light/client.h). A lock or a leadership lives as long as its lease.
#include <algorithm>

#include "client/election.h"
#include "client/light/client.h"
#include "client/light/convert.h"
#include "client/lock.h"
#include "client/queue_place.h"

namespace rallypoint::light {
namespace {

/// Returns a pointer that owns `object` and keeps its client alive.
template <class T>
std::shared_ptr<T> share_with_client(std::unique_ptr<T> object,
                                     const std::shared_ptr<client::Client>& owner) {
  return {object.release(), [owner](T* owned) { delete owned; }};
}

Duration queue_timeout(const LockOptions& options) {
  return to_timeout(std::max(Seconds(0.1), options.timeout));
}

/// Passes the news of an Observer from the I/O thread to the callback thread.
class Observation {
 public:
  using Callback = std::function<void(const Result<KeyValue>&)>;

  Observation(client::Client& owner, std::string_view election, Callback callback)
      : client_(owner), callback_(std::make_shared<Callback>(std::move(callback))) {
    const auto on_leader = [this](v3electionpb::LeaderResponse leader) {
      report(take(*leader.mutable_kv()));
    };
    const auto on_end = [this](Status reason) { report(std::move(reason)); };
    client_.run([&] {
      observer_ = std::make_shared<client::Observer>(client_.channel(), election, on_leader, on_end);
    });
  }

  ~Observation() {
    if (client_.is_inherited()) {
      client::keep_for_ever(observer_);
      return;
    }
    client_.run([this] { observer_.reset(); });
    client_.callbacks().cancel(this);
  }

 private:
  void report(Result<KeyValue> news) {
    client_.callbacks().cancel(this);  // Only the newest report waits.
    client_.callbacks().post(this, [callback = callback_, news = std::move(news)] { (*callback)(news); });
  }

  client::Client& client_;
  const std::shared_ptr<Callback> callback_;
  std::shared_ptr<client::Observer> observer_;
};

}  // namespace

// ---- Leases ----

Result<Lease> Client::lease(Seconds ttl) const {
  auto granted = client::KeptLease::grant(*full_, to_duration(ttl), to_timeout(timeout_));
  RALLY_RETURN_IF_ERROR(granted.status());
  return Lease(share_with_client(std::move(*granted), full_));
}

Lease::Lease(std::shared_ptr<client::KeptLease> kept) : kept_(std::move(kept)) {}
int64_t Lease::id() const {
  return kept_->id();
}
bool Lease::is_lost() const {
  return kept_->is_lost();
}
bool Lease::wait_lost(Seconds timeout) const {
  return kept_->wait_lost(to_duration(timeout));
}
Status Lease::revoke() const {
  return kept_->revoke();
}

void Lease::on_lost(std::function<void(const Status&)> callback) const {
  kept_->on_lost(
      [&thread = kept_->client().callbacks(), callback = std::move(callback)](const Status& reason) {
        thread.resume_io();
        callback(reason);
      });
}

// ---- Locks ----

Result<Lock> Client::lock(std::string_view name, const LockOptions& options) const {
  auto taken = client::HeldLock::take(*full_, name, to_duration(options.ttl), queue_timeout(options));
  RALLY_RETURN_IF_ERROR(taken.status());
  const auto held = share_with_client(std::move(*taken), full_);
  return Lock(Lease(std::shared_ptr<client::KeptLease>(held, &held->lease())), held->key(), held->fence());
}

Lock::Lock(Lease lease, std::string key, int64_t fence)
    : lease_(std::move(lease)), key_(std::move(key)), fence_(fence) {}

Condition Lock::is_ours() const {
  return create_revision(key_) == fence_;
}

Status Lock::release() const {
  Status status = client::delete_place(*lease_.kept_, key_, fence_);
  (void)lease_.kept_->revoke(client::QueueDeadline::kShortCallMin);  // Otherwise the lease expires.
  return status;
}

// ---- Elections ----

Result<Leadership> Client::campaign(std::string_view election, std::string_view value,
                                    const LockOptions& options) const {
  const client::QueueDeadline deadline(*full_, queue_timeout(options));
  auto granted = client::KeptLease::grant(*full_, to_duration(options.ttl), deadline.for_short_call());
  RALLY_RETURN_IF_ERROR(granted.status());
  const auto kept = share_with_client(std::move(*granted), full_);
  const auto won = client::wait_until_elected(*kept, election, value, deadline.for_wait());
  if (won.is_ok()) return Leadership(Lock(Lease(kept), won->key(), won->rev()));
  (void)kept->revoke(client::QueueDeadline::kShortCallMin);
  return won.status();
}

Leadership::Leadership(Lock lock) : Lock(std::move(lock)) {}

Status Leadership::proclaim(std::string_view value) const {
  if (is_held()) {
    const auto request = to_request(Txn().when(is_ours()).then(put(key(), value, {.keep_lease = true})));
    const auto written = lease().kept_->client().call(client::kTxn, request);
    if (!written.is_ok() || written->succeeded()) return written.status();
  }
  return {Code::kAborted, "the leadership has ended; campaign again"};
}

Result<std::optional<KeyValue>> Client::leader(std::string_view election) const {
  return get(std::string(election) + "/", {.prefix = true, .sort_by = SortBy::kCreateRevision});
}

Subscription Client::observe(std::string_view election,
                             std::function<void(const Result<KeyValue>&)> callback) const {
  if (!full_->is_inherited())
    return share_with_client(std::make_unique<Observation>(*full_, election, std::move(callback)), full_);
  callback(full_->prepare_to_wait());
  return nullptr;
}

}  // namespace rallypoint::light
