#include "server/node/write_admission.h"

#include <algorithm>

#include "server/state/command.pb.h"
#include "server/state/entry.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {
namespace {

using storage::bytes_above;
using storage::DiskBudget;

/// The costs of older applied entries are forgotten. A member that lags so far is protected by its own check.
constexpr size_t kLoggedCostsMax = 4096;
/// Counting the keys of a large lease takes milliseconds.
constexpr Duration kExpiryRetry = Duration::millis(500);
/// Older releases report only the free space of a full disk. They are taken to have a reserve of 32 MiB.
constexpr uint64_t kUnreportedDiskBytes = 256 << 20;
/// A write is small if the reserve would hold so many of it.
constexpr uint64_t kSmallWritesPerReserve = 2048;
/// A small write may use the floor only if its rare bytes too are such a small part of the reserve.
constexpr uint64_t kFloorWritesPerReserve = 256;

bool reports_room(const pb::MemberCondition& condition) {
  return condition.disk_bytes() != 0 || condition.is_disk_full();
}

uint64_t reserve_of(const pb::MemberCondition& condition) {
  return DiskBudget{condition.disk_bytes() != 0 ? condition.disk_bytes() : kUnreportedDiskBytes}
      .reserve_bytes();
}

bool is_small_write(const WriteCost& cost, const pb::MemberCondition& condition) {
  return cost.bytes - cost.rare_bytes <= reserve_of(condition) / kSmallWritesPerReserve;
}

bool may_use_floor(const WriteCost& cost, const pb::MemberCondition& condition) {
  return is_small_write(cost, condition) && cost.bytes <= reserve_of(condition) / kFloorWritesPerReserve;
}

/// The room that such a write must leave to more important ones.
uint64_t margin_bytes(const WriteCost& cost, const pb::MemberCondition& condition) {
  if (!cost.adds_rows) return reserve_of(condition) / 16;
  return reserve_of(condition) / (is_small_write(cost, condition) ? 8 : 2);
}

/// The duplicate filter applies either the refusal or a copy of the command. The result is empty for a write
/// with an idempotency key, because another member may have executed that before.
Bytes refusal_in_place_of(const Bytes& bytes) {
  pb::Command command;
  if (!command.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) || command.has_lease_expiry() ||
      !command.v3_write().idempotency_key().empty() || !command.rally_write().idempotency_key().empty())
    return {};
  command.set_refused_write(command.body_case());
  return Bytes(command.SerializeAsString());
}

}  // namespace

void WriteAdmission::update() {
  is_limited_ = false;
  room_bytes_max_ = 0;
  const auto count = [this](NodeId member) {
    const pb::MemberCondition& condition = condition_of(member);
    is_limited_ |= reports_room(condition);
    room_bytes_max_ = std::max<uint64_t>({room_bytes_max_, condition.room_bytes(), condition.free_bytes()});
  };
  count(replica_.id());
  for (const raft::Member& voter : replica_.core.membership().voters) count(voter.id);
  unapplied_.forget_applied(replica_.applied());
  forget_from(replica_.core.last_index() + 1);
  while (logged_.size() > kLoggedCostsMax && logged_.front().index <= replica_.applied()) logged_.pop_front();
}

uint64_t WriteAdmission::logged_bytes_after(Index index) const {
  const auto later =
      std::ranges::partition_point(logged_, [&](const LoggedCost& one) { return one.index <= index; });
  return later == logged_.end() ? 0 : logged_bytes_ - later->bytes_before;
}

uint64_t WriteAdmission::room_of(NodeId member, After after) const {
  const pb::MemberCondition& condition = condition_of(member);
  if (!reports_room(condition)) return DiskBudget::kUnknownBytes;
  const bool is_older_release = condition.disk_bytes() == 0;
  const Index applied = is_older_release ? replica_.applied() : Index(condition.applied());
  const uint64_t unreported_bytes = logged_bytes_after(applied);
  const uint64_t owed_bytes = after == After::kAdmitted
                                  ? unreported_bytes + admitted_bytes_
                                  : bytes_above(unreported_bytes, logged_bytes_after(replica_.applied()));
  return bytes_above(is_older_release ? condition.free_bytes() : condition.room_bytes(), owed_bytes);
}

uint64_t WriteAdmission::allowed_bytes(const WriteCost& cost, After after) const {
  if (cost.is_never_refused) return DiskBudget::kUnknownBytes;
  const std::vector<raft::Member>& voters = replica_.core.membership().voters;
  std::vector<uint64_t> rooms;
  rooms.reserve(voters.size());
  for (const raft::Member& voter : voters) {
    if (is_silent(voter.id)) continue;
    const pb::MemberCondition& condition = condition_of(voter.id);
    rooms.push_back(condition.waits_for_room()
                        ? 0
                        : bytes_above(room_of(voter.id, after), margin_bytes(cost, condition)));
  }
  if (rooms.empty()) return DiskBudget::kUnknownBytes;
  std::ranges::sort(rooms, std::greater());
  const uint64_t room = rooms[std::min(voters.size() / 2, rooms.size() - 1)];
  // A delete leaves a third for the compaction that must follow it.
  return cost.deleted_keys != 0 ? room / 3 * 2 : room;
}

bool WriteAdmission::is_silent(NodeId voter) const {
  const auto& silent = condition_of(replica_.soft.leader).silent_voters();
  return std::find(silent.begin(), silent.end(), voter.value()) != silent.end();
}

bool WriteAdmission::do_others_commit() const {
  const std::vector<raft::Member>& voters = replica_.core.membership().voters;
  const auto others = std::ranges::count_if(voters, [this](const raft::Member& voter) {
    return voter.id != replica_.id() && !is_silent(voter.id) && !condition_of(voter.id).waits_for_room();
  });
  // The leader of an older release names no silent voters.
  const bool may_be_needed = replica_.machine->cluster_version() < since::kLoggedRefusals &&
                             condition_of(replica_.soft.leader).stops_growth();
  return 2 * others > std::ssize(voters) && !may_be_needed;
}

uint64_t WriteAdmission::missing_here(const WriteCost& cost) const {
  if (cost.bytes == 0 || cost.is_never_refused) return 0;
  const uint64_t compaction_bytes = cost.deleted_keys != 0 ? cost.bytes / 2 : 0;
  // If the quorum needs this member, the deletes behind this write cannot commit without it.
  const uint64_t margin =
      do_others_commit() ? (margin_bytes(cost, condition_of(replica_.id())) + compaction_bytes) / 2 : 0;
  return bytes_above(cost.bytes + margin, room_of(replica_.id()));
}

void WriteAdmission::record(Index index) {
  unapplied_.set_index(index);
  if (admitted_bytes_ == 0) return;
  logged_.push_back({index, logged_bytes_});
  logged_bytes_ += std::exchange(admitted_bytes_, 0);
}

void WriteAdmission::forget_from(Index index) {
  unapplied_.forget_from(index);
  for (; !logged_.empty() && index <= logged_.back().index; logged_.pop_back())
    logged_bytes_ = logged_.back().bytes_before;
}

// ---- The leader

bool WriteAdmission::admit(const WriteCost& cost) {
  if (cost.bytes > allowed_bytes(cost)) return false;
  if (missing_here(cost) != 0) {
    lacked_room_alone_ = true;
    return false;
  }
  admitted_bytes_ += cost.bytes;
  admitted_after_ = replica_.core.last_index();
  return true;
}

void WriteAdmission::admit(std::vector<Bytes>& commands) {
  if (!is_limited_) return;
  unapplied_.forget_applied(replica_.applied());
  PaidRows paid;
  for (Bytes& command : std::exchange(commands, {})) {
    const WriteCost cost = costs().of_command(command.view(), paid);
    if (admit(cost)) {
      paid.insert(cost.rewritten_rows);
      unapplied_.add(cost.unapplied);
      commands.push_back(std::move(command));
    } else if (replica_.machine->cluster_version() >= since::kLoggedRefusals &&
               cost.bytes > allowed_bytes(cost, After::kApplied)) {
      if (Bytes refusal = refusal_in_place_of(command); !refusal.empty())
        commands.push_back(std::move(refusal));
    }
  }
}

void WriteAdmission::on_proposed() {
  if (admitted_bytes_ == 0) return;
  forget_from(admitted_after_ + 1);
  if (admitted_after_ < replica_.core.last_index()) record(replica_.core.last_index());
  unapplied_.forget_unlogged();
  admitted_bytes_ = 0;
}

bool WriteAdmission::admit_expiry(Instant cluster_time) {
  if (!is_limited_) return true;
  if (replica_.now < next_expiry_at_) return false;
  const WriteCost cost = costs().of_expiry(cluster_time);
  if (admit(cost)) {
    late_until_ = {};
    return true;
  }
  next_expiry_at_ = replica_.now + kExpiryRetry;
  if (cost.bytes > allowed_bytes(cost)) late_until_ = next_expiry_at_ + kExpiryRetry + kExpiryRetry;
  if (replica_.machine->cluster_version() >= since::kPartialExpiry) propose_partial_expiry(cluster_time);
  return false;
}

/// Otherwise one lease with many keys would keep all locks from being released.
void WriteAdmission::propose_partial_expiry(Instant cluster_time) {
  WriteCost total;
  const auto take = [&](WriteCost cost) {
    cost += total;
    const bool fits = cost.bytes <= allowed_bytes(cost);
    if (fits) total = cost;
    return fits;
  };
  pb::Command command;
  if (const WriteCost v2_keys = costs().of_v2_expiry(cluster_time); v2_keys.bytes != 0 && take(v2_keys))
    command.mutable_lease_expiry()->set_with_v2_keys(true);
  for (const int64_t id : replica_.machine->v3().lessor().overdue(cluster_time, V3State::kLeasesPerEntry))
    if (take(costs().of_lease(id))) command.mutable_lease_expiry()->add_ids(id);
  if (command.has_lease_expiry()) proposals_.add_once(command.SerializeAsString());
}

// ---- A follower

uint64_t WriteAdmission::take_entries(raft::AppendRequest& request) {
  const raft::Core& core = replica_.core;
  for (auto entry = request.entries.begin(); entry != request.entries.end(); ++entry) {
    const bool is_logged =
        entry->index < core.first_index() ||
        (entry->index <= core.last_index() && core.entry(entry->index).term == entry->term);
    const bool holds_up_commit =
        condition_of(replica_.id()).waits_for_room() && request.commit < entry->index;
    if (const uint64_t missing_bytes = is_logged ? 0 : take_entry(*entry, holds_up_commit);
        missing_bytes != 0) {
      request.entries.erase(entry, request.entries.end());
      return missing_bytes;
    }
  }
  return 0;
}

uint64_t WriteAdmission::take_entry(const raft::Entry& entry, bool holds_up_commit) {
  forget_from(entry.index);
  if (entry.kind != raft::EntryKind::kCommand) return 0;
  const Result<DecodedEntry> decoded = decode_entry(entry.payload);
  if (!decoded.is_ok()) return 0;  // The applier reports it.
  // The count has no limit, so that the member can say how much it needs.
  const auto costs = [this] { return WriteCosts(*replica_.machine, UINT64_MAX, &unapplied_); };
  uint64_t missing_bytes = 0;
  const auto take = [&](const WriteCost& cost) {
    // Compactions and renewals would wait behind it, so a small write may then use the floor.
    if (!holds_up_commit || !may_use_floor(cost, condition_of(replica_.id())))
      missing_bytes = std::max(missing_bytes, missing_here(cost));
    admitted_bytes_ += cost.bytes;
  };
  if (decoded->commands.empty()) take(costs().of_expiry(decoded->time.cluster_time));
  unapplied_.forget_applied(replica_.applied());
  PaidRows paid;
  for (const std::string_view command : decoded->commands) {
    const WriteCost cost = costs().of_command(command, paid);
    take(cost);
    paid.insert(cost.rewritten_rows);
    unapplied_.add(cost.unapplied);
  }
  if (missing_bytes != 0) {
    admitted_bytes_ = 0;
    unapplied_.forget_unlogged();
  }
  record(entry.index);
  return missing_bytes;
}

}  // namespace rallypoint::server
