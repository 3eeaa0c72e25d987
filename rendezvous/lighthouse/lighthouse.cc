#include "rendezvous/lighthouse/lighthouse.h"

#include <algorithm>
#include <utility>

namespace rallypoint::rendezvous {
namespace {

/// A message names at most this many replicas, and counts the rest.
constexpr size_t kNamedReplicasMax = 4;
constexpr size_t kShownAddressBytesMax = 256;

/// Callers count up from random numbers, so the calls of different callers are far apart.
bool is_earlier_call(uint64_t call, uint64_t other) {
  return other != 0 && call != other && other - call < (uint64_t{1} << 32);
}

}  // namespace

void Lighthouse::resume(std::vector<std::string> last_quorum, Instant alive_until) {
  last_quorum_ = std::move(last_quorum);
  for (const std::string& id : last_quorum_) replicas_[id].alive_until = alive_until;
}

Status Lighthouse::heartbeat(const std::string& replica_id, const QuorumSettings& settings, Instant now) {
  if (replicas_.size() >= LighthouseLimits::kReplicasMax && !replicas_.contains(replica_id)) {
    forget_dead(now);
    if (replicas_.size() >= LighthouseLimits::kReplicasMax)
      return Status::resource_exhausted("this Lighthouse has " + std::to_string(replicas_.size()) +
                                        " replica groups, which is the limit; use fewer and larger groups");
  }
  Replica& replica = replicas_[replica_id];
  replica.alive_until = now + settings.heartbeat_timeout;
  replica.heard_at = now;
  replica.settings = settings;
  newest_settings_ = settings;
  return Status::ok();
}

void Lighthouse::exchange_store_ports(const v1::HeartbeatRequest& request, Instant now,
                                      v1::HeartbeatResponse& response) {
  constexpr Duration kListedFor = Duration::seconds(10);
  // A group that has restarted is listed twice for a while.
  constexpr size_t kStorePortsMax = 4 * LighthouseLimits::kReplicasMax;
  std::erase_if(store_ports_, [now](const auto& listed) { return listed.second <= now; });
  const std::string& own = request.store_port();
  if (!own.empty() && (store_ports_.size() < kStorePortsMax || store_ports_.contains(own)))
    store_ports_[own] = now + kListedFor;
  uint64_t hash = 0;
  for (const auto& [port, until] : store_ports_) hash += std::hash<std::string>()(port);
  response.set_store_ports_hash(hash);
  if (hash != request.known_store_ports())
    for (const auto& [port, until] : store_ports_) response.add_store_ports(port);
  response.set_has_foreign_group(std::ranges::any_of(replicas_, [now](const auto& named) {
    return named.second.heard_at && named.second.is_alive(now) && !named.second.settings.knocks;
  }));
}

Result<std::string> Lighthouse::ask(const v1::QuorumRequest& request, Instant now) {
  v1::TorchftMember member;
  RALLY_CHECK(member.ParseFromString(request.member()) && request.call() != 0);
  RALLY_RETURN_IF_ERROR(heartbeat(member.replica_id(), QuorumSettings::of(request.settings()), now));
  Replica& replica = replicas_.at(member.replica_id());
  if (request.call() == replica.call || is_earlier_call(request.call(), replica.call)) {
    if (!replica.request && request.call() != replica.call)
      return Status(Code::kAborted, "a later call of this replica has got its quorum; ask again");
    if (replica.request) {
      replica.request->is_cancelled = false;
      return member.replica_id();
    }
  }
  const size_t replaced_bytes = replica.request ? replica.request->member.size() : 0;
  if (member_bytes_ - replaced_bytes + request.member().size() > LighthouseLimits::kQuorumBytesMax)
    return Status::resource_exhausted("the participants of a quorum may have " +
                                      std::to_string(LighthouseLimits::kQuorumBytesMax) +
                                      " bytes together; send less data with each");
  drop_request(replica);
  replica.request = Request{.member = request.member(),
                            .is_shrink_only = member.shrink_only(),
                            .has_commit_failures = member.commit_failures() > 0,
                            .seen_quorum_id = request.seen_quorum_id(),
                            .since = now};
  ++requests_;
  member_bytes_ += request.member().size();
  replica.call = request.call();
  replica.step = member.step();
  replica.address = member.address().size() <= kShownAddressBytesMax ? member.address() : "";
  return member.replica_id();
}

void Lighthouse::cancel(const std::string& replica_id) {
  const auto it = replicas_.find(replica_id);
  if (it != replicas_.end() && it->second.request) it->second.request->is_cancelled = true;
}

bool Lighthouse::withdraw(const std::string& replica_id, const v1::QuorumResponse& quorum) {
  const auto it = replicas_.find(replica_id);
  if (it == replicas_.end() || !it->second.request ||
      std::ranges::count(quorum.calls(), it->second.call) == 0)
    return false;
  drop_request(it->second);
  return true;
}

void Lighthouse::drop_request(Replica& replica) {
  if (!replica.request) return;
  --requests_;
  member_bytes_ -= replica.request->member.size();
  replica.request.reset();
}

bool Lighthouse::is_in_last_quorum(const std::string& replica_id) const {
  return std::ranges::binary_search(last_quorum_, replica_id);
}

Lighthouse::Count Lighthouse::count(Instant now) const {
  Count count;
  Instant oldest = now;
  Duration join_timeout;
  for (const auto& [id, replica] : replicas_) {
    count.living += replica.is_alive(now) ? 1 : 0;
    if (!replica.is_candidate(now)) continue;
    ++count.candidates;
    count.returned += is_in_last_quorum(id) ? 1 : 0;
    count.is_shrinking |= replica.request->is_shrink_only && !last_quorum_.empty();
    count.min_replicas = std::max(count.min_replicas, replica.settings.min_replicas);
    join_timeout = std::max(join_timeout, replica.settings.join_timeout);
    oldest = std::min(oldest, replica.request->since);
  }
  count.join_deadline = oldest + join_timeout;
  if (!last_quorum_.empty() && count.returned == last_quorum_.size()) return count;
  if (count.candidates < count.min_replicas) {
    count.obstacle = Obstacle::kMinReplicas;
  } else if (count.candidates <= count.living / 2) {
    count.obstacle = Obstacle::kMajority;
  } else if (count.candidates < count.living && now < count.join_deadline) {
    count.obstacle = Obstacle::kStragglers;
  } else if (count.is_shrinking && count.returned == 0) {
    count.obstacle = Obstacle::kShrinkOnly;
  }
  return count;
}

std::optional<Lighthouse::Quorum> Lighthouse::form(Instant now) {
  const Count counted = count(now);
  if (counted.obstacle != Obstacle::kNone) return std::nullopt;
  Quorum quorum;
  for (auto& [id, replica] : replicas_) {
    if (!replica.request) continue;
    Request& request = *replica.request;
    const bool takes_part = replica.is_alive(now) && (!counted.is_shrinking || is_in_last_quorum(id));
    if (takes_part) {
      quorum.replica_ids.push_back(id);
      quorum.response.add_participants(request.member);
      quorum.response.add_calls(replica.call);
      quorum.has_commit_failures |= request.has_commit_failures;
      quorum.seen_quorum_id = std::max(quorum.seen_quorum_id, request.seen_quorum_id);
      quorum.heartbeat_timeout = std::max(quorum.heartbeat_timeout, replica.settings.heartbeat_timeout);
    }
    request.since = now;
    if (takes_part || request.is_cancelled) drop_request(replica);
  }
  RALLY_CHECK(!quorum.replica_ids.empty());
  last_quorum_ = quorum.replica_ids;
  return quorum;
}

void Lighthouse::put_off(Duration pause) {
  for (auto& [id, replica] : replicas_) {
    replica.alive_until = replica.alive_until + pause;
    if (replica.request) replica.request->since = replica.request->since + pause;
  }
}

void Lighthouse::forget_dead(Instant before) {
  std::erase_if(store_ports_, [before](const auto& listed) { return listed.second <= before; });
  for (auto it = replicas_.begin(); it != replicas_.end();) {
    Replica& replica = it->second;
    const bool stays = replica.is_alive(before) || (replica.request && !replica.request->is_cancelled);
    if (!stays) drop_request(replica);
    it = stays ? std::next(it) : replicas_.erase(it);
  }
}

std::string Lighthouse::awaited_replicas(Instant now) const {
  std::string names;
  size_t awaited = 0;
  for (const auto& [id, replica] : replicas_)
    if (replica.is_alive(now) && !replica.request && ++awaited <= kNamedReplicasMax)
      names += (awaited == 1 ? "" : ", ") + id;
  if (awaited > kNamedReplicasMax) names += " and " + std::to_string(awaited - kNamedReplicasMax) + " more";
  return names;
}

std::string Lighthouse::waits_for(Instant now) const {
  if (!has_requests()) return {};
  const Count counted = count(now);
  const std::string asked = std::to_string(counted.candidates);
  if (counted.candidates == 0) return "a heartbeat, because all replica groups that have asked are silent";
  switch (counted.obstacle) {
    case Obstacle::kMinReplicas:
      return "more replica groups: min_replicas is " + std::to_string(counted.min_replicas) + ", and " +
             asked + (counted.candidates == 1 ? " has asked" : " have asked");
    case Obstacle::kMajority:
      return awaited_replicas(now) + ", because more than half of the " + std::to_string(counted.living) +
             " living replica groups must ask";
    case Obstacle::kStragglers:
      return awaited_replicas(now) + ", for at most " +
             std::to_string(((counted.join_deadline - now).us + 999'999) / 1'000'000) + " s more";
    case Obstacle::kShrinkOnly:
      return "a replica group of the last quorum, because a request says shrink_only";
    case Obstacle::kNone:
      break;
  }
  return {};
}

void Lighthouse::describe(Instant now, v1::ShowLighthouseResponse& response) const {
  using Shown = v1::ShowLighthouseResponse::Replica;
  std::map<std::string, Shown> shown;
  for (const std::string& id : last_quorum_) {
    shown[id].set_is_participant(true);
    shown[id].set_state(Shown::DEAD);
  }
  for (const auto& [id, replica] : replicas_) {
    Shown& row = shown[id];
    row.set_state(Shown::DEAD);
    if (replica.is_alive(now)) row.set_state(replica.request ? Shown::WAITING : Shown::AWAITED);
    if (replica.step) row.set_step(*replica.step);
    if (replica.heard_at) row.set_silent_ms((now - *replica.heard_at).us / 1000);
    row.set_address(replica.address);
  }
  for (auto& [id, row] : shown) {
    row.set_replica_id(id);
    *response.add_replicas() = std::move(row);
  }
  response.set_waits_for(waits_for(now));
  if (!newest_settings_) return;
  v1::LighthouseSettings& settings = *response.mutable_settings();
  settings.set_min_replicas(newest_settings_->min_replicas);
  settings.set_join_timeout_ms(newest_settings_->join_timeout.us / 1000);
  settings.set_heartbeat_timeout_ms(newest_settings_->heartbeat_timeout.us / 1000);
}

std::vector<uint64_t> Lighthouse::calls_of_last_quorum(size_t count_max) const {
  std::vector<uint64_t> calls;
  for (auto it = replicas_.begin(); it != replicas_.end() && calls.size() < std::min(count_max, requests_);
       ++it)
    if (it->second.request && is_in_last_quorum(it->first)) calls.push_back(it->second.call);
  return calls;
}

}  // namespace rallypoint::rendezvous
