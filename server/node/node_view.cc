// NodeLoop: the picture of the node and its cluster that other threads look at.
#include "server/coordination/cluster_info.h"
#include "server/node/node_loop.h"
#include "server/transport/transport.h"

namespace rallypoint::server {

ClusterView NodeLoop::view() const {
  std::unique_lock lock(view_mutex_);
  ClusterView view = view_;
  lock.unlock();
  view.moved_at.us = moved_us_.load(std::memory_order_relaxed);
  return view;
}

/// Until then the log that this member has applied speaks of the directory that it lost.
bool NodeLoop::is_bound_to_us(const raft::Membership& membership) const {
  const raft::Member* self = raft::find_member(membership, settings_.raft.id);
  if (self == nullptr) return false;
  const bool not_yet = self->directory.is_zero() && raft::find_in(membership.learners, self->id) != nullptr;  // bound when it is promoted
  return self->directory == settings_.raft.directory || not_yet;
}

StoreView NodeLoop::store_view() const {
  const mvcc::Keyspace& keyspace = machine_->v3().keyspace();
  const lease::Lessor& lessor = machine_->v3().lessor();
  const watch::WatchHub& hub = requests_.v3().hub();
  return {.revision = keyspace.revision(), .compacted = std::max<int64_t>(keyspace.compacted(), 0), .keys = keyspace.keys(), .leases = lessor.size(),
          .puts = keyspace.counts().puts, .deletes = keyspace.counts().deletes, .ranges = keyspace.counts().ranges, .txns = keyspace.counts().txns,
          .leases_granted = lessor.counts().granted, .leases_revoked = lessor.counts().revoked, .leases_expired = lessor.counts().expired,
          .leases_renewed = lessor.counts().renewed,
          .watchers = hub.watchers(), .slow_watchers = hub.slow_watchers(), .watch_streams = hub.streams(), .events = hub.events_sent()};
}

void NodeLoop::publish_view(bool at_once) {
  constexpr Duration kViewPeriod = Duration::millis(50);
  if (!at_once && now_ - view_at_ < kViewPeriod) return;
  view_at_ = now_;
  ClusterView view;
  view.cluster_id = settings_.cluster_id;
  view.member_id = settings_.raft.id.value();
  const raft::Membership& membership = machine_->applied().membership;
  const pb::ClusterInfo cluster = cluster_info_of(membership);
  for (const auto& info : cluster.members()) {
    const NodeId id(info.id());
    Member member{info.id(), info.name(), {info.peer_urls().begin(), info.peer_urls().end()}, {}, is_learner_by_choice(membership, id)};
    if (auto it = machine_->attributes().find(id); it != machine_->attributes().end()) member.name = it->second.name, member.client_urls = it->second.client_urls;
    else if (id == settings_.raft.id) member.client_urls = settings_.client_urls;  // what it is about to register
    view.members.push_back(std::move(member));
  }
  if (machine_->founding() == 0 && membership.voters.size() > 1) view.unhealthy_reason = "the first start waits until all members of --initial-cluster run";
  else if (requests_.incarnation() == 0) view.unhealthy_reason = "not registered with a leader yet";
  else if (!is_bound_to_us(membership) || will_vote(membership, settings_.raft.id)) view.unhealthy_reason = "catching up with the leader; this member does not vote yet";
  std::sort(view.members.begin(), view.members.end(), [](const Member& a, const Member& b) { return a.id < b.id; });
  view.removed_members.assign(cluster.removed().begin(), cluster.removed().end());
  view.leader_id = soft_.leader.value();
  view.role = is_leader() ? ViewRole::kLeader
              : soft_.role != raft::Role::kFollower ? ViewRole::kCandidate
              : is_learner_by_choice(membership, settings_.raft.id) ? ViewRole::kLearner : ViewRole::kFollower;
  view.raft_term = soft_.term.value();
  view.commit_index = core_.commit().value();
  view.applied_index = machine_->applied().index.value();
  view.leader_changes = leader_changes_;
  view.difference = digests_.difference();
  if (const auto& downgrade = machine_->downgrade()) view.downgrade_to = downgrade->to;
  const bool is_cut = !view.downgrade_to || compacted_ > machine_->downgrade()->at;
  view.cluster_version = is_cut && cut_to_ <= compacted_ ? machine_->cluster_version() : settings_.state.newest;
  view.proposals_pending = requests_.writes_waiting();
  view.proposals_failed = requests_.writes_failed();
  view.append_requests_received = appends_received_;
  view.append_requests_sent = appends_sent_;
  view.start_unix_ns = start_unix_ns_;
  view.leader_start_unix_ns = leader_start_unix_ns_;
  if (ports_.log_stats != nullptr) {
    view.wal_syncs = ports_.log_stats->syncs.picture();
    view.wal_bytes_written = ports_.log_stats->bytes;
  }
  if (is_leader())
    for (const Member& member : view.members)
      if (member.id != view.member_id) view.followers.push_back(followers_.of(NodeId(member.id)));
  if (ports_.peer_stats != nullptr)
    ports_.peer_stats->each_peer([&view](NodeId peer, const PeerTraffic& traffic) {
      view.peers.push_back({peer.value(), traffic.sent_bytes, traffic.received_bytes, traffic.dropped});
    });
  view.commits = commits_;
  view.slow_applies = slow_applies_;
  view.late_heartbeats = late_heartbeats_;
  view.slow_reads = requests_.slow_reads();
  view.failed_reads = requests_.reads_failed();
  view.store = store_view();
  view.db_bytes = machine_->engine()->bytes_used();
  view.db_bytes_in_use = static_cast<uint64_t>(machine_->v3().keyspace().live_bytes());
  view.quota_bytes = requests_.v3().quota_bytes();
  for (const auto& [alarm, by_quota] : machine_->v3().alarms()) view.alarms.push_back({alarm.first, alarm.second});
  view.v2 = machine_->tree().stats();
  view.v2_watchers = requests_.watchers();
  std::lock_guard lock(view_mutex_);
  view_ = std::move(view);
}

}  // namespace rallypoint::server
