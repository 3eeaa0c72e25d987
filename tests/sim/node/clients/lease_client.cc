#include "tests/sim/node/clients/lease_client.h"

namespace rallypoint::node_sim {

using server::Reply;
using server::V3WriteKind;

namespace {
/// A leader stamps an entry every second while there are leases.
constexpr Duration kWorks = Duration::millis(1300);
/// A grant that has not been applied after so long is taken to be lost, so that long runs stay fast.
constexpr Duration kGrantDelayMax = Duration::seconds(120);
}  // namespace

void LeaseBookkeeping::asked_for(int64_t id) {
  leases_[id].asked_at = world_.now();
  observed_.insert(id);
}

void LeaseBookkeeping::check_early(int64_t id, const Lease& lease) const {
  if (lease.ended_at.us == 0 || lease.revoking) return;
  NODE_REQUIRE(lease.promised_until <= lease.ended_at, property::kLeaseEarly, "lease", id, "was promised until", lease.promised_until, "ended",
              lease.ended_at);
}

void LeaseBookkeeping::promised(int64_t id, Instant sent, int64_t ttl_s) {
  Lease& lease = leases_[id];
  lease.ttl_s = ttl_s;
  // By the leader's clock, which may run faster, by so much.
  const int64_t us = ttl_s * 1'000'000 / 1'000'000 * (1'000'000 - 2 * world_.profile.drift_ppm);
  lease.promised_until = std::max(lease.promised_until, sent + Duration::micros(us));
  world_.trace.say(NodeId(), "lease ", id, " is promised ", ttl_s, " s from ", sent);
  check_early(id, lease);
}

void LeaseBookkeeping::check_late(int64_t id, Lease& lease, const server::StateMachine& machine) const {
  if (machine.cluster_version() < ClusterVersion::k2) return;  // then it may live longer
  const auto info = machine.v3().lessor().find(id);
  if (std::exchange(lease.ends, info->ends) != info->ends) lease.renewed = worked_;
  const Duration election = Duration::millis(10 * world_.profile.election_ticks);
  const int64_t most_us = info->granted_s * (1'000'000 + 2 * world_.profile.drift_ppm) + 2 * election.us + 2'000'000;
  NODE_REQUIRE(worked_.us - lease.renewed.us <= most_us, property::kLeaseEnds, "lease", id, "of", info->granted_s, "s lives for",
               Duration::micros(worked_.us - lease.renewed.us), "after its last renewal");
}

void LeaseBookkeeping::applied(size_t node, const server::StateMachine& machine) {
  const Index applied = machine.applied().index;
  if (newest_ < applied) {
    const Duration passed = world_.now() - std::exchange(worked_at_, world_.now());
    if (!std::exchange(time_is_lost_, false) && passed < kWorks && full_until_ < world_.now()) worked_.us += passed.us;
    newest_ = applied;
  }
  for (auto next = observed_.begin(); next != observed_.end();) {
    const int64_t id = *next++;
    Lease& lease = leases_.at(id);
    if (lease.there_at.is_zero() && world_.now() - lease.asked_at > kGrantDelayMax) observed_.erase(id);
    const bool exists = machine.v3().lessor().exists(id);
    NODE_REQUIRE(!exists || !lease.refused, property::kRefused, "lease", id, "is on node", node + 1);
    if (exists && lease.there_at.is_zero()) lease.there_at = applied;
    if (exists && applied == newest_) check_late(id, lease, machine);
    if (exists || lease.there_at.is_zero() || applied < lease.there_at) continue;
    // It has ended, and its keys are gone in the same step.
    const int64_t revision = machine.v3().keyspace().revision();
    for (const std::string& key : {key_of(id), key_of(id) + "+"}) {
      const mvccpb::KeyValue* kv = world_.history->find(key, revision);
      NODE_REQUIRE(kv == nullptr || kv->lease() != id, property::kLeaseKeys, "lease", id, "ended, but at revision", revision, "there is", key,
                  "on node", node + 1);
    }
    observed_.erase(id);  // History compares the other members with this one.
    if (!lease.revoking && lease.ttl_s > 6) world_.counters.add("leases of more than 6 s expired");
    lease.ended_at = world_.now();
    world_.trace.say(NodeId(node + 1), "ends lease ", id, " at ", applied);
    world_.counters.add(lease.revoking ? "leases revoked" : "leases expired");
    check_early(id, lease);
  }
}

std::vector<int64_t> LeaseBookkeeping::alive() const {
  std::vector<int64_t> ids;
  for (const int64_t id : observed_)
    if (!leases_.at(id).there_at.is_zero()) ids.push_back(id);
  return ids;
}

void LeaseClient::later(Duration at_most, std::function<void()> action) {
  world_.scheduler.after(world_.between(Duration::millis(1), at_most), std::move(action));
}

void LeaseClient::grant() {
  if (world_.stopping) return;
  lease_ = static_cast<int64_t>(number_ * 1'000'000 + ++count_);
  renewals_ = static_cast<int>(world_.random.below(12));
  etcdserverpb::LeaseGrantRequest request;
  request.set_id(lease_);
  request.set_ttl(static_cast<int64_t>(world_.random.between(1, world_.profile.lease_ttl_max_s())));
  world_.leases->asked_for(lease_);
  const Bytes bytes(request.SerializeAsString());
  world_.port->call(
      world_.random.below(world_.size()), [&](server::Call call) { return server::V3Write{call, V3WriteKind::kLeaseGrant, bytes, Duration::seconds(3), {}}; },
      [this, sent = world_.now()](const Reply* reply) {
        if (judge(reply) == Result3::kRefused) world_.leases->refused(lease_);
        if (judge(reply) != Result3::kAnswer) return later(Duration::millis(300), [this] { grant(); });
        const auto response = parse<etcdserverpb::LeaseGrantResponse>(*reply);
        ttl_s_ = response.ttl();
        world_.leases->promised(lease_, sent, ttl_s_);
        attach();
      });
}

void LeaseClient::attach() {
  for (const char* tail : {"", "+"}) {
    etcdserverpb::PutRequest request;
    request.set_key(world_.leases->key_of(lease_) + tail);
    request.set_value(name_ + "-" + std::to_string(lease_) + tail);
    request.set_lease(lease_);
    const Bytes bytes(request.SerializeAsString());
    world_.port->call(
        world_.random.below(world_.size()), [&](server::Call call) { return server::V3Write{call, V3WriteKind::kPut, bytes, Duration::seconds(3), {}}; },
        [this, request](const Reply* reply) {
          if (judge(reply) == Result3::kRefused) return world_.history->refused(request.value());
          if (judge(reply) != Result3::kAnswer) return;
          const auto response = parse<etcdserverpb::PutResponse>(*reply);
          world_.history->learned(response.header().revision());
          world_.history->check_put(request.key(), request.value(), response.header().revision());
        });
  }
  renew();
}

void LeaseClient::renew() {
  if (world_.stopping || renewals_-- <= 0) return end();
  const int64_t period_s = std::min<int64_t>(ttl_s_, 6);  // long leases too are renewed while the faults last
  world_.scheduler.after(world_.between(Duration::millis(period_s * 100), Duration::millis(period_s * 900)), [this] {
    world_.port->call(
        world_.random.below(world_.size()), [&](server::Call call) { return server::V3KeepAlive{call, lease_}; },
        [this, sent = world_.now()](const Reply* reply) {
          if (judge(reply) == Result3::kAnswer) {
            const auto response = parse<etcdserverpb::LeaseKeepAliveResponse>(*reply);
            world_.counters.add(response.ttl() > 0 ? "leases renewed" : "leases found gone");
            if (response.ttl() <= 0) return later(Duration::millis(100), [this] { grant(); });
            NODE_REQUIRE(response.ttl() == ttl_s_, property::kAnswers, "lease", lease_, "of", ttl_s_, "s is renewed for", response.ttl());
            world_.leases->promised(lease_, sent, response.ttl());
          }
          renew();
        });
  });
}

void LeaseClient::end() {
  if (world_.stopping || world_.random.chance(1, 2)) return later(Duration::seconds(5), [this] { grant(); });
  world_.leases->revoking(lease_);
  etcdserverpb::LeaseRevokeRequest request;
  request.set_id(lease_);
  const Bytes bytes(request.SerializeAsString());
  world_.port->call(
      world_.random.below(world_.size()), [&](server::Call call) { return server::V3Write{call, V3WriteKind::kLeaseRevoke, bytes, Duration::seconds(3), {}}; },
      [this, lease = lease_](const Reply* reply) {
        if (judge(reply) == Result3::kAnswer)
          NODE_REQUIRE(world_.leases->has_ended(lease), property::kAcked, "lease", lease, "was revoked, but nobody has done it");
        grant();
      });
}

}  // namespace rallypoint::node_sim
