#include "server/node/disk_guard.h"

#include <algorithm>

#include "server/common/obs/logging.h"
#include "server/state/command.pb.h"
#include "storage/mvcc/key_index.h"

namespace rallypoint::server {
namespace {

constexpr Duration kDiskAlarmRetry = Duration::seconds(1);
/// A full disk is defragmented again when the data has shrunk by one part in so many.
constexpr int64_t kReclaimedShareDivisor = 100;
constexpr Duration kReclaimRetry = Duration::seconds(30);
/// With so much free space beyond the cost of deleting everything, no writes can fill the disk between two
/// measurements.
constexpr uint64_t kAmpleFreeBytes = uint64_t{4} << 30;
/// The leader sends refused data again after one to three election timeouts. A wait ends after so many
/// without.
constexpr int64_t kWaitTimeouts = 5;
/// A transfer that fails holds up all writes for an election timeout, so the next one waits for so many.
constexpr int64_t kHandOverTimeouts = 5;
constexpr const char* kLateLeasesText =
    "leases or v2 keys end late, because the disks have no room to delete their keys; free or add space, or "
    "delete some keys and run 'rallypoint compact REVISION'";

int64_t stored_data_bytes(const StateMachine& machine) {
  return machine.v3().keyspace().live_bytes() + machine.tree().bytes() + machine.tree().history().bytes() +
         machine.service().summary().stored_bytes;
}

WriteCost cost_of_call(const Request& request, const WriteCosts& costs) {
  if (const auto* write = std::get_if<V3Write>(&request))
    return costs.of_v3(write->kind, write->message.view(), write->idempotency_key);
  if (const auto* write = std::get_if<V2Write>(&request)) return costs.of_v2(write->request);
  const auto* call = std::get_if<RallyCall>(&request);
  if (call == nullptr || !call->logged) return {};
  return costs.of_service({call->kind, call->message.view(), {.text = call->idempotency_key}, {}});
}

/// An upper bound of the room that WriteAdmission demands for it.
uint64_t room_to_delete_all(const StateMachine& machine) {
  return 3 * static_cast<uint64_t>(stored_data_bytes(machine)) + 256 * machine.v3().keyspace().index().live();
}

/// True at a leader whose data would fit on the disk of a waiting follower, while its files do not.
bool does_garbage_block_snapshot(const Replica& replica, const MemberConditions& conditions) {
  const auto is_blocked = [&](const raft::Member& member) {
    const pb::MemberCondition& condition = conditions.of(member.id, replica.now);
    return condition.waits_for_room() &&
           static_cast<uint64_t>(stored_data_bytes(*replica.machine)) < condition.room_bytes() &&
           condition.room_bytes() < replica.machine->engine()->bytes_used();
  };
  const raft::Membership& membership = replica.core.membership();
  return replica.is_leader() && (std::ranges::any_of(membership.voters, is_blocked) ||
                                 std::ranges::any_of(membership.learners, is_blocked));
}

}  // namespace

std::string advise_on_room(const storage::DiskBudget& budget, const std::string& data_dir,
                           uint64_t needed_bytes, const std::string& purpose) {
  return budget.describe_need(data_dir, needed_bytes) + " " + purpose +
         "; free or add space on it, and this member goes on by itself";
}

void DiskGuard::on_measured(const storage::DiskBudget& budget, bool has_large_backup) {
  budget_ = budget;
  unflushed_bytes_max_ = last_unflushed_bytes_;  // Their flush may have ended after the measurement.
  // The backup gives way first, so that it never causes the alarm. Its thread may hang, so the wait has a
  // limit.
  const bool awaits_backup = has_large_backup && budget.free_bytes >= budget.reserve_bytes() / 2;
  if (budget.is_full() && !awaits_backup && !full_since_) {
    full_since_ = replica_.now;
    log_error(advice());
  } else if (!budget.is_short() && full_since_) {
    full_since_.reset();
    if (!wait_) log_info("the disk has room again", {{"data_dir", replica_.settings.data_dir}});
  }
  report_room();
}

void DiskGuard::report_room() {
  const bool is_ample = budget_.free_bytes >= kAmpleFreeBytes + room_to_delete_all(*replica_.machine);
  if (is_ample) {
    last_engine_bytes_.reset();
    last_unflushed_bytes_ = 0;
  } else {
    const storage::Engine& engine = *replica_.machine->engine();
    const uint64_t bytes = engine.bytes_used();
    const uint64_t growth =
        storage::bytes_above(bytes, std::exchange(last_engine_bytes_, bytes).value_or(bytes));
    last_unflushed_bytes_ = engine.unflushed_bytes();
    unflushed_bytes_max_ = std::max(unflushed_bytes_max_ + growth, last_unflushed_bytes_);
  }
  const uint64_t room =
      storage::bytes_above(budget_.room(storage::DiskUse::kEssential), unflushed_bytes_max_);
  // Each change of the report is a message to all members.
  const uint64_t step = budget_.reserve_bytes() / 256 + 1;
  pb::MemberCondition& own = conditions_.own();
  own.set_is_disk_full(is_full());
  own.set_free_bytes(is_full() ? budget_.free_bytes >> 20 << 20 : 0);
  own.set_waits_for_room(wait_.has_value());
  own.set_disk_bytes(is_ample ? 0 : budget_.nominal_bytes());
  own.set_room_bytes(is_ample ? 0 : room / step * step);
  own.set_applied(is_ample ? 0 : replica_.applied().value());
  admission_.update();
  own.clear_silent_voters();
  if (!replica_.is_leader() || !admission_.is_limited()) return;
  for (const raft::Member& voter : replica_.core.membership().voters)
    if (contacts_.is_silent(voter.id, replica_.now)) own.add_silent_voters(voter.id.value());
}

void DiskGuard::tick() {
  if (wait_ && (replica_.is_leader() || replica_.now - wait_->refused_at > election_timeouts(kWaitTimeouts)))
    wait_.reset();
  report_room();
  std::optional<NodeId> full = replica_.is_leader() ? find_reason_to_stop() : std::nullopt;
  const bool are_leases_late = admission_.are_leases_late();
  if (are_leases_late && !full) full = replica_.id();
  if (are_leases_late && !conditions_.own().are_leases_late()) log_error(kLateLeasesText);
  conditions_.own().set_are_leases_late(are_leases_late);
  conditions_.own().set_stops_growth(full.has_value());
  if (full && replica_.is_established_leader()) raise_alarm(*full);
  if (replica_.is_established_leader()) hand_over_if_needed();
  reclaim_space();
  report_decompression();
}

/// It logs, because no `downgrade enable` waits for a member that was down during the downgrade.
void DiskGuard::report_decompression() {
  const auto files = replica_.machine->files_to_decompress();
  const bool waits = files && files->missing_room_bytes != 0;
  if (std::exchange(does_decompression_wait_, waits) || !waits) return;
  log_warning(advise_on_room(budget_, replica_.settings.data_dir,
                             budget_.free_bytes + files->missing_room_bytes,
                             "to store the data without compression for the older release"));
}

std::string DiskGuard::advice() const {
  const std::string& path = replica_.settings.data_dir;
  if (wait_ && wait_->is_for_snapshot)
    return advise_on_room(budget_, path, wait_->needed_bytes, "for the leader's snapshot") +
           "; if the other members have a quorum, you can instead start it with an empty data directory";
  if (wait_) return advise_on_room(budget_, path, wait_->needed_bytes, "to take further writes");
  const bool are_leases_late = conditions_.of(replica_.soft.leader, replica_.now).are_leases_late();
  if (!full_since_) return are_leases_late ? kLateLeasesText : "";
  return budget_.describe_need(path, budget_.resume_bytes()) + "; " +
         (are_leases_late ? kLateLeasesText
          : replica_.has_leader()
              ? "free or add space on it, or delete keys and run 'rallypoint compact REVISION'"
              : "free or add space on it");
}

std::optional<DiskRoom::Shortage> DiskGuard::find_shortage(const Request& request) const {
  if (!admission_.is_limited()) return std::nullopt;
  const WriteCost cost = cost_of_call(request, admission_.costs());
  if (cost.bytes == 0) return std::nullopt;
  const uint64_t allowed_bytes = admission_.allowed_bytes(cost, WriteAdmission::After::kApplied);
  if (cost.bytes <= allowed_bytes) return std::nullopt;
  // It leaves a tenth, because the room changes until the next try.
  const uint64_t key_bytes = cost.bytes / std::max<uint64_t>(cost.deleted_keys, 1) + 1;
  return Shortage{cost.adds_rows, cost.deleted_keys, allowed_bytes / 10 * 9 / key_bytes};
}

/// The rest is left to the engine, which needs room to give the space of these rows back.
uint64_t DiskGuard::room_to_compact() const {
  if (budget_.free_bytes < unflushed_bytes_max_ + budget_.floor_bytes() / 2) return 0;
  if (is_full() && maintenance_.is_defragmenting()) return 0;
  return admission_.room_of(replica_.id()) / 8 + 1;
}

bool DiskGuard::is_exhausted() const {
  return unflushed_bytes_max_ < budget_.free_bytes &&
         budget_.free_bytes < unflushed_bytes_max_ + 2 * budget_.floor_bytes();
}

// ---- A follower without room

bool DiskGuard::limits_entries_of(const raft::Message& message) const {
  const auto* append = std::get_if<raft::AppendRequest>(&message.body);
  return append != nullptr && !append->entries.empty() && (conditions_.own().disk_bytes() != 0 || wait_);
}

bool DiskGuard::take_entries(raft::Message& message) {
  auto& append = std::get<raft::AppendRequest>(message.body);
  const raft::Core& core = replica_.core;
  const bool will_be_refused =
      message.term < core.soft_state().term || core.last_index() < append.previous.index;
  if (will_be_refused) return true;
  const uint64_t missing_bytes = admission_.take_entries(append);
  if (missing_bytes == 0)
    end_wait();
  else
    wait_for(std::max(budget_.free_bytes + missing_bytes, budget_.resume_bytes()), /*is_for_snapshot=*/false);
  return !append.entries.empty();
}

void DiskGuard::on_snapshot_staged(const StagedSnapshot& snapshot) {
  if (snapshot.status.is_ok()) return end_wait();
  const uint64_t needed_bytes = snapshot.bytes + budget_.floor_bytes();
  if (storage::is_lack_of_room(snapshot.status) && budget_.free_bytes < needed_bytes)
    return wait_for(needed_bytes, /*is_for_snapshot=*/true);
  // The advice for damaged data does not apply, because this member's own data is sound.
  const std::string& error = snapshot.status.message();
  log_warning("the leader's snapshot can't be used, so this member keeps its data and asks for another",
              {{"error", error.substr(0, error.find("; "))}, {"bytes", snapshot.bytes}});
}

void DiskGuard::wait_for(uint64_t needed_bytes, bool is_for_snapshot) {
  const bool is_news = !wait_ || wait_->is_for_snapshot != is_for_snapshot;
  wait_ = Wait{needed_bytes, is_for_snapshot, wait_ ? wait_->since : replica_.now, replica_.now};
  if (is_news) log_error(advice());
}

void DiskGuard::end_wait() {
  if (!std::exchange(wait_, std::nullopt)) return;
  log_info(full_since_ ? "this member takes the leader's data again" : "the disk has room again",
           {{"data_dir", replica_.settings.data_dir}});
}

// ---- The leader

std::optional<NodeId> DiskGuard::find_reason_to_stop() const {
  const std::vector<raft::Member>& voters = replica_.core.membership().voters;
  std::optional<NodeId> full;
  size_t with_room = 0;
  for (const raft::Member& voter : voters) {
    if (conditions_.of(voter.id, replica_.now).is_disk_full())
      full = voter.id;
    else if (!contacts_.is_silent(voter.id, replica_.now))
      ++with_room;
  }
  return 2 * with_room > voters.size() ? std::nullopt : full;
}

/// The compaction that would free the follower's disk may be behind that entry.
Index DiskGuard::find_entry_to_skip() const {
  Index entry;
  if (!replica_.is_leader()) return entry;
  // The snapshot may be a dump, which is not compressed.
  const uint64_t snapshot_bytes = std::max(replica_.machine->engine()->bytes_used(),
                                           static_cast<uint64_t>(stored_data_bytes(*replica_.machine)));
  const raft::Membership& membership = replica_.core.membership();
  for (const auto* members : {&membership.voters, &membership.learners}) {
    for (const raft::Member& member : *members) {
      const pb::MemberCondition& condition = conditions_.of(member.id, replica_.now);
      if (!condition.waits_for_room() || condition.room_bytes() < snapshot_bytes) continue;
      const Index next = std::max(replica_.core.match_of(member.id), Index(condition.applied())) + 1;
      if (next <= replica_.applied()) entry = std::max(entry, next);
    }
  }
  return entry;
}

void DiskGuard::raise_alarm(NodeId member) {
  if (replica_.now < next_alarm_at_ || replica_.machine->v3().has_alarm(etcdserverpb::NOSPACE)) return;
  next_alarm_at_ = replica_.now + kDiskAlarmRetry;
  etcdserverpb::AlarmRequest alarm;
  alarm.set_action(etcdserverpb::AlarmRequest::ACTIVATE);
  alarm.set_alarm(etcdserverpb::NOSPACE);
  alarm.set_memberid(member.value());
  pb::Command command;
  command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kAlarm));
  command.mutable_v3_write()->set_request(alarm.SerializeAsString());
  command.mutable_v3_write()->set_automatic(true);
  requests_.proposals().add({}, Proposals::Kind::kInternal, command.SerializeAsString(), next_alarm_at_);
}

/// Equal disks fill at about the same time, and then another leader would not help.
void DiskGuard::hand_over_if_needed() {
  const bool has_dropped_write = admission_.take_lacked_room_alone();
  const bool is_full_alone =
      full_since_ && replica_.now - *full_since_ >= election_timeouts(1) && !stops_growth();
  if ((!has_dropped_write && !is_full_alone) || replica_.now < next_hand_over_at_) return;
  NodeId best = replica_.id();
  for (const raft::Member& voter : replica_.core.membership().voters) {
    const pb::MemberCondition& condition = conditions_.of(voter.id, replica_.now);
    const bool is_current = !contacts_.is_silent(voter.id, replica_.now) &&
                            replica_.core.commit() <= replica_.core.match_of(voter.id);
    const bool has_room = has_dropped_write ? !condition.waits_for_room() : !condition.is_disk_full();
    if (is_current && has_room &&
        (best == replica_.id() || admission_.room_of(voter.id) > admission_.room_of(best)))
      best = voter.id;
  }
  if (best == replica_.id()) return;
  next_hand_over_at_ = replica_.now + election_timeouts(kHandOverTimeouts);
  log_warning("this leader hands over, because its disk has too little room", {{"peer", id_text(best)}});
  replica_.core.step(raft::TransferLeadership{best});
}

// ---- Freeing space

/// Without new writes, the engine would never drop deleted and replaced rows by itself.
void DiskGuard::reclaim_space() {
  const bool lacks_room = (is_full() || stops_growth()) && conditions_.own().disk_bytes() != 0;
  if (!lacks_room && !does_garbage_block_snapshot(replica_, conditions_)) return reclaimed_.reset();
  const bool has_snapshot = replica_.core.reception() || replica_.is_loading();
  if (has_snapshot || budget_.room(storage::DiskUse::kEssential) == 0) return;
  const int64_t data_bytes = stored_data_bytes(*replica_.machine);
  const uint64_t engine_bytes = replica_.machine->engine()->bytes_used();
  const std::optional<Instant> failed_at = maintenance_.defragmentation_failed_at();
  if (failed_at && replica_.now - *failed_at >= kReclaimRetry) reclaimed_.reset();
  // Deleting compacted rows takes space at first, so the room may not last for all of them.
  const bool is_urgent = replica_.machine->v3().keyspace().has_rows_to_delete() &&
                         admission_.room_of(replica_.id()) < budget_.reserve_bytes() / 4;
  if (reclaimed_) {
    reclaimed_->data_bytes_max = std::max(reclaimed_->data_bytes_max, data_bytes);
    reclaimed_->engine_bytes_min = std::min(reclaimed_->engine_bytes_min, engine_bytes);
    const bool has_shrunk =
        reclaimed_->data_bytes_max - data_bytes > reclaimed_->data_bytes_max / kReclaimedShareDivisor;
    const bool was_rewritten = reclaimed_->applied < replica_.applied() && !maintenance_.is_defragmenting() &&
                               !budget_.is_negligible(engine_bytes - reclaimed_->engine_bytes_min);
    const bool has_used_room =
        !maintenance_.is_defragmenting() &&
        engine_bytes - reclaimed_->engine_bytes_min > admission_.room_of(replica_.id()) / 2;
    if (!has_shrunk && !was_rewritten && !(is_urgent && has_used_room)) return;
  }
  reclaimed_ = Reclaimed{data_bytes, engine_bytes, replica_.applied()};
  maintenance_.request_defragmentation();
  if (is_urgent) maintenance_.advance_defragmentation(/*is_urgent=*/true);
}

}  // namespace rallypoint::server
