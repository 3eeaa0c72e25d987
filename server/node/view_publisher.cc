#include "server/node/view_publisher.h"

#include <algorithm>
#include <utility>

#include "raft/base/reason.h"
#include "server/common/obs/logging.h"
#include "server/common/protocol/errors.h"
#include "server/coordination/cluster_info.h"
#include "server/coordination/transport/transport.h"
#include "server/node/alarm_log.h"
#include "server/state/limit_list.h"

namespace rallypoint::server {
namespace {

/// False while the membership still names a data directory that this member has lost.
bool names_our_directory(const raft::Membership& membership, const raft::Config& config) {
  const raft::Member* self = raft::find_member(membership, config.id);
  if (self == nullptr) return false;
  // A learner's directory is recorded when it is promoted.
  const bool is_new_learner =
      self->directory.is_zero() && raft::find_in(membership.learners, self->id) != nullptr;
  return self->directory == config.directory || is_new_learner;
}

std::string snapshot_progress_of(const Replica& replica) {
  if (const auto reception = replica.core.reception()) {
    const std::string size = reception->size == 0 ? "" : " of " + std::to_string(reception->size / 1'000'000);
    return "receiving a snapshot: " + std::to_string(reception->bytes / 1'000'000) + size +
           " MB have arrived";
  }
  return replica.is_loading() ? "loading a snapshot" : "";
}

ViewRole view_role_of(const Replica& replica) {
  if (replica.is_leader()) return ViewRole::kLeader;
  if (replica.soft.role != raft::Role::kFollower) return ViewRole::kCandidate;
  return is_learner_by_choice(replica.machine->applied().membership, replica.id()) ? ViewRole::kLearner
                                                                                   : ViewRole::kFollower;
}

/// A start and a full disk have lines of their own.
void log_freshness_change(ServiceState before, ServiceState after) {
  const auto is_logged = [](ServiceState state) {
    return !state.is_current() && !state.is_starting() && state.freshness != Freshness::kNoRoom;
  };
  if (is_logged(after) && !is_logged(before)) log_warning(describe(after.freshness));
  if (is_logged(before) && after.is_current()) log_info("this member is current again");
}

void add_counts(StoreView& store, StateMachine& machine) {
  const mvcc::Keyspace& keyspace = machine.v3().keyspace();
  const lease::Lessor& lessor = machine.v3().lessor();
  store.revision = keyspace.revision();
  store.compacted = std::max<int64_t>(keyspace.compacted(), 0);
  store.keys = keyspace.keys();
  store.leases = lessor.size();
  store.puts = keyspace.counts().puts;
  store.deletes = keyspace.counts().deletes;
  store.ranges = keyspace.counts().ranges;
  store.txns = keyspace.counts().txns;
  store.compacted_rows = keyspace.counts().compacted_rows;
  store.leases_granted = lessor.counts().granted;
  store.leases_revoked = lessor.counts().revoked;
  store.leases_expired = lessor.counts().expired;
  store.leases_renewed = lessor.counts().renewed;
}

}  // namespace

ViewPublisher::ViewPublisher(const Replica& replica, const Requests& requests, const DigestChecker& digests,
                             const LogCompactor& log_compactor, const SizeKeeper& size_keeper)
    : replica_(replica),
      requests_(requests),
      digests_(digests),
      log_compactor_(log_compactor),
      size_keeper_(size_keeper) {
  counted_.member_id = replica.id().value();
  counted_.start_unix_ns = replica.time.wall_unix_ns();
  counted_.state_checked_unix_ns = counted_.start_unix_ns;
}

ClusterView ViewPublisher::view() const {
  const std::lock_guard lock(mutex_);
  ClusterView view = published_;
  view.cluster_id = replica_.settings.cluster_id;
  view.active_at.us = active_at_us_.load(std::memory_order_relaxed);
  return view;
}

pb::ClusterAnswer ViewPublisher::report() const {
  const std::lock_guard lock(mutex_);
  pb::ClusterAnswer answer;
  answer.set_cluster_id(replica_.settings.cluster_id);
  if (answer.cluster_id() == 0) {
    answer.set_stage(pb::ClusterAnswer::WAITING);
    return answer;
  }
  answer.set_stage(reported_.stage);
  answer.set_applied(published_.applied_index);
  answer.set_is_unused(reported_.is_unused);
  answer.set_cluster_version(static_cast<uint32_t>(published_.cluster_version));
  if (published_.downgrade_to) answer.set_downgrade_to(static_cast<uint32_t>(*published_.downgrade_to));
  answer.set_leader(published_.leader_id);
  *answer.mutable_info() = reported_.info;
  answer.mutable_self()->set_id(published_.member_id);
  if (const auto* self = find_listed(reported_.info, published_.member_id)) *answer.mutable_self() = *self;
  pb::ClusterAnswer::Progress& progress = *answer.mutable_progress();
  progress.set_applied(published_.applied_index);
  progress.set_committed(published_.commit_index);
  progress.set_last_term(reported_.last.term.value());
  progress.set_last_index(reported_.last.index.value());
  for (const raft::Member& voter : reported_.voters) *answer.add_voters() = binding_of({voter, {}});
  for (const raft::Receipt& receipt : reported_.receipts) *answer.add_receipts() = binding_of(receipt);
  for (const auto& [process, text] : reported_.refusals) {
    pb::ClusterAnswer::Refusal& refusal = *answer.add_refusals();
    refusal.set_process(process);
    refusal.set_text(text);
  }
  return answer;
}

pb::ClusterAnswer::Stage ViewPublisher::stage() const {
  const raft::Config& config = replica_.settings.raft;
  const raft::Membership& membership = replica_.core.membership();
  if (replica_.core.last_index().is_zero())
    return membership.voters.empty() ? pb::ClusterAnswer::JOINING : pb::ClusterAnswer::FOUNDING;
  const raft::Member* self = raft::find_member(membership, config.id);
  const bool has_data = (self != nullptr && self->directory == config.directory) ||
                        has_cluster_data(*replica_.machine, config.id, config.directory);
  return has_data ? pb::ClusterAnswer::MEMBER : pb::ClusterAnswer::JOINING;
}

bool ViewPublisher::is_unused() const {
  const StateMachine& machine = *replica_.machine;
  const auth::Policy& policy = machine.auth().policy();
  // The password files make up to two users, each with a role.
  const size_t own_users_max = replica_.settings.requires_authentication ? 2 : 0;
  return !is_catching_up_ && replica_.applied() == replica_.core.last_index() && !counted_.has_client_data &&
         machine.quotas().all().empty() &&
         std::max(policy.users.size(), policy.roles.size()) <= own_users_max;
}

void ViewPublisher::publish() {
  add_members(counted_);
  pb::ClusterInfo info = named_cluster_info_of(*replica_.machine);
  {
    const std::lock_guard lock(mutex_);
    reported_.info = std::move(info);
  }
  publish_with_same_members();
}

void ViewPublisher::publish_counts() {
  const std::lock_guard lock(mutex_);
  add_counts(published_.store, *replica_.machine);
}

void ViewPublisher::publish_with_same_members() {
  published_at_ = replica_.now;
  is_catching_up_ = !requests_.readiness().is_ready();
  add_raft_state(counted_);
  counted_.service = requests_.freshness().state();
  log_freshness_change(service_.exchange(counted_.service), counted_.service);
  add_traffic(counted_);
  add_store(counted_);
  ++counted_.serial;
  log_alarm_changes(published_.alarms, counted_);  // Only this thread writes published_.
  const bool has_new_version = published_.cluster_version != counted_.cluster_version ||
                               published_.downgrade_to != counted_.downgrade_to;
  std::unique_lock lock(mutex_);
  published_ = counted_;
  reported_.stage = stage();
  reported_.is_unused = is_unused();
  reported_.last = replica_.core.last_id();
  // A founder without entries says by its term that the first election has begun.
  if (reported_.last.index.is_zero()) reported_.last.term = replica_.core.soft_state().term;
  reported_.voters = replica_.core.membership().voters;
  reported_.receipts = replica_.core.receipts();
  reported_.refusals.clear();
  if (replica_.is_leader()) reported_.refusals = size_keeper_.refusals();
  lock.unlock();
  if (has_new_version) replica_.callbacks.version_changed();
  report_if_ready();
}

/// A member without a reason to be unhealthy has applied its own registration. So a leader has committed an
/// entry for it, and it has all earlier ones.
void ViewPublisher::report_if_ready() {
  if (was_ready_ || !counted_.has_leader() || !counted_.unhealthy_reason.empty() || is_catching_up_) return;
  if (replica_.settings.requires_authentication && !requests_.published_policy().get()->enabled) return;
  // Until a new cluster has raised its version, it saves backups in an older format.
  const StateMachine& machine = *replica_.machine;
  if (!machine.downgrade() && machine.common_version(replica_.soft.term) > machine.cluster_version()) return;
  was_ready_ = true;
  replica_.callbacks.ready();
}

void ViewPublisher::end_defragmentation(bool is_ok) {
  if (is_ok && defragmenting_since_) counted_.defragmentations.add(replica_.now - *defragmenting_since_);
  defragmenting_since_.reset();
}

void ViewPublisher::set_disk_advice(std::string text) {
  counted_.advice_cause = text.empty() ? Reason::kNone : Reason::kDiskFull;
  counted_.advice = std::move(text);
}

void ViewPublisher::count_requests(const std::vector<Request>& batch) {
  for (const Request& request : batch) {
    const bool controls_a_call =
        std::holds_alternative<CancelCall>(request) || std::holds_alternative<CancelWatch>(request) ||
        std::holds_alternative<V3More>(request) || std::holds_alternative<V3WatchFlow>(request);
    // Probes, logins and backups make these reads.
    const auto* read = std::get_if<V3Read>(&request);
    const bool is_barrier = read != nullptr && read->kind == V3Read::Kind::kAuthBarrier;
    if (!controls_a_call && !is_barrier) ++counted_.requests;
  }
}

void ViewPublisher::count_received(const raft::Message& message) {
  if (std::holds_alternative<raft::AppendRequest>(message.body)) ++counted_.append_requests_received;
  if (replica_.is_leader()) followers_.received(message, replica_.now);
}

void ViewPublisher::count_sent(const raft::Message& message) {
  if (std::holds_alternative<raft::AppendRequest>(message.body)) ++counted_.append_requests_sent;
  followers_.sent(message, replica_.now);
}

void ViewPublisher::count_apply(Duration took) {
  if (took > replica_.settings.slow_apply) ++counted_.slow_applies;
}

void ViewPublisher::count_state_check() {
  ++counted_.state_checks;
  counted_.state_checked_unix_ns = replica_.time.wall_unix_ns();
}

void ViewPublisher::count_new_leader() {
  ++counted_.leader_changes;
  counted_.leader_start_unix_ns = replica_.time.wall_unix_ns();
  followers_.clear();
}

void ViewPublisher::add_members(ClusterView& view) const {
  const raft::Membership& membership = replica_.machine->applied().membership;
  const auto& registered = replica_.machine->attributes();
  const pb::ClusterInfo cluster = cluster_info_of(membership);
  view.members.clear();
  for (const auto& info : cluster.members()) {
    const NodeId id(info.id());
    Member member{info.id(),
                  info.name(),
                  {info.peer_urls().begin(), info.peer_urls().end()},
                  {},
                  is_learner_by_choice(membership, id),
                  raft::find_in(membership.voters, id) != nullptr};
    if (const auto it = registered.find(id); it != registered.end()) {
      member.name = it->second.name;
      member.client_urls = it->second.client_urls;
    } else if (id == replica_.id()) {
      member.client_urls = replica_.settings.client_urls;  // It is about to register these.
    }
    view.members.push_back(std::move(member));
  }
  std::sort(view.members.begin(), view.members.end(),
            [](const Member& a, const Member& b) { return a.id < b.id; });
  view.removed_members.assign(cluster.removed().begin(), cluster.removed().end());
}

const char* unhealthy_text(Reason cause) {
  switch (cause) {
    case Reason::kDiskFull:
      return v3::kWaitsForRoomText;
    case Reason::kAwaitsFounders:
      return "the first start waits until all members of --initial-cluster run";
    case Reason::kCatchingUpUnregistered:
      return "catching up, and not registered with a leader yet";
    case Reason::kUnregisteredWithoutVote:
      return "not registered with a leader yet; this member does not vote yet";
    case Reason::kUnregistered:
      return "not registered with a leader yet";
    case Reason::kCatchingUp:
      return "catching up with the leader; this member does not vote yet";
    default:
      return "";
  }
}

Reason ViewPublisher::unhealthy_cause() const {
  if (requests_.freshness().state().freshness == Freshness::kNoRoom) return Reason::kDiskFull;
  const raft::Membership& membership = replica_.machine->applied().membership;
  if (replica_.machine->founding() == 0 && membership.voters.size() > 1) return Reason::kAwaitsFounders;
  const bool awaits_vote =
      !names_our_directory(membership, replica_.settings.raft) || will_vote(membership, replica_.id());
  // Without a leader, `status` must know who can elect one.
  if (requests_.incarnation() == 0) {
    if (replica_.has_leader() && !replica_.is_leader()) return Reason::kCatchingUpUnregistered;
    if (awaits_vote && !replica_.has_leader() && !membership.voters.empty())
      return Reason::kUnregisteredWithoutVote;
    return Reason::kUnregistered;
  }
  if (awaits_vote) return Reason::kCatchingUp;
  return Reason::kNone;
}

void ViewPublisher::add_raft_state(ClusterView& view) const {
  view.leader_id = replica_.soft.leader.value();
  view.role = view_role_of(replica_);
  view.raft_term = replica_.soft.term.value();
  view.commit_index = replica_.core.commit().value();
  view.applied_index = replica_.applied().value();
  view.unhealthy_cause = unhealthy_cause();
  view.unhealthy_reason = unhealthy_text(view.unhealthy_cause);
  view.snapshot_progress = snapshot_progress_of(replica_);
  view.is_loading_snapshot = replica_.is_loading();
  view.difference = digests_.difference();
  view.downgrade_to.reset();
  if (const auto& downgrade = replica_.machine->downgrade()) view.downgrade_to = downgrade->to;
  const auto compressed = replica_.machine->files_to_decompress();
  view.decompression_unread_bytes = compressed ? compressed->unread_bytes : 0;
  view.decompression_missing_bytes = compressed ? compressed->missing_room_bytes : 0;
  view.cluster_version = compressed || log_compactor_.delays_downgrade()
                             ? replica_.settings.state.newest
                             : replica_.machine->cluster_version();
}

void ViewPublisher::add_traffic(ClusterView& view) const {
  view.proposals_pending = requests_.writes_waiting();
  view.proposals_failed = requests_.writes_failed();
  view.overload = requests_.overload();
  view.writes = requests_.write_durations();
  view.slow_reads = requests_.slow_reads();
  view.failed_reads = requests_.reads_failed();
  if (const LogStats* log = replica_.callbacks.log_stats) {
    view.wal_syncs = log->syncs.picture();
    view.wal_bytes_written = log->bytes;
  }
  view.followers.clear();
  view.peers.clear();
  if (replica_.is_leader())
    for (const Member& member : view.members)
      if (member.id != view.member_id) view.followers.push_back(followers_.of(NodeId(member.id)));
  if (const TransportStats* peers = replica_.callbacks.peer_stats)
    peers->each_peer([&view](NodeId peer, const PeerTraffic& traffic) {
      view.peers.push_back({peer.value(), traffic.sent_bytes, traffic.received_bytes, traffic.dropped,
                            traffic.is_connected, traffic.disconnections});
    });
}

void ViewPublisher::add_store(ClusterView& view) const {
  StateMachine& machine = *replica_.machine;
  const mvcc::Keyspace& keyspace = machine.v3().keyspace();
  const watch::WatchHub& hub = requests_.v3().hub();
  const bool has_compacted = view.serial != 0 && keyspace.compacted() > view.store.compacted;
  view.store = {
      .newest_bytes = keyspace.newest_bytes(),
      .watchers = hub.watchers(),
      .slow_watchers = hub.slow_watchers(),
      .watch_streams = hub.streams(),
      .events = hub.events_sent(),
      .pending_events = hub.events_pending(),
      .compacted_unix_ns = has_compacted ? replica_.time.wall_unix_ns() : view.store.compacted_unix_ns};
  add_counts(view.store, machine);
  view.db_bytes = machine.engine()->bytes_used();
  view.db_bytes_in_use = static_cast<uint64_t>(keyspace.live_bytes());
  view.quota_bytes = requests_.v3().quota_bytes();
  view.limits = std::make_shared<std::vector<LimitUse>>(list_limits(machine, view.quota_bytes));
  view.alarms.clear();
  for (const auto& [alarm, by_quota] : machine.v3().alarms())
    view.alarms.push_back({alarm.first, alarm.second});
  view.is_defragmenting = defragmenting_since_.has_value();
  view.auth_revision = machine.auth().policy().revision;
  view.v2 = machine.tree().stats();
  view.has_client_data = machine.has_client_data();
  view.v2_watchers = requests_.watchers();
}

}  // namespace rallypoint::server
