#include "server/node/time_keeper.h"

#include <algorithm>
#include <utility>

#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

constexpr Duration kMarkIntervalMax = Duration::seconds(60);
/// A longer command is no time mark and need not be parsed.
constexpr size_t kMarkBytesMax = 32;
/// A new leader looks for the newest stamp in this many entries at the end of its log.
constexpr uint64_t kStampSearchEntries = 1000;
/// A longer stall counts as an outage, whichever disk or link is the cause.
constexpr Duration kOutageStall = Duration::millis(200);

ClusterClock restore_clock(const NodeSettings& settings, const std::vector<raft::Entry>& log,
                           Instant state_time, const Clock& time) {
  ClusterClock::Stamp newest{state_time, time.monotonic()};
  ClusterClock::Stamp marked = newest;
  pb::Command command;
  for (auto entry = log.rbegin(); entry != log.rend() && !command.has_time_mark(); ++entry) {
    if (entry->kind != raft::EntryKind::kCommand) continue;
    const auto decoded = decode_entry(entry->payload, settings.state.newest);
    if (!decoded.is_ok()) continue;  // The error is reported when the entry is applied.
    newest.time = std::max(newest.time, decoded->time.cluster_time);
    if (decoded->commands.size() != 1 || decoded->commands[0].size() > kMarkBytesMax) continue;
    if (!command.ParseFromArray(decoded->commands[0].data(), static_cast<int>(decoded->commands[0].size())))
      continue;
    if (command.time_mark().machine() == time.machine() && time.machine() != 0)
      marked = {decoded->time.cluster_time, {command.time_mark().monotonic_us()}};
  }
  return {settings.election_timeout(), marked, newest};
}

Instant newest_stamp_in_log(const Replica& replica) {
  const raft::Core& core = replica.core;
  const uint64_t last = core.last_index().value();
  const Index first = std::max(
      {replica.applied() + 1, core.first_index(), Index(last - std::min(last, kStampSearchEntries))});
  Instant newest = replica.machine->cluster_time();
  for (Index index = first; index <= core.last_index(); index = index + 1) {
    const raft::Entry& entry = core.entry(index);
    if (entry.kind != raft::EntryKind::kCommand) continue;
    if (const auto decoded = decode_entry(entry.payload, replica.settings.state.newest); decoded.is_ok())
      newest = std::max(newest, decoded->time.cluster_time);
  }
  return newest;
}

Index propose(Replica& replica, Bytes entry) {
  replica.core.step(raft::Propose{{{0, std::move(entry)}}});
  return replica.core.last_index();
}

}  // namespace

TimeKeeper::TimeKeeper(const NodeSettings& settings, const std::vector<raft::Entry>& log, Instant state_time,
                       const Clock& time)
    : clock_(restore_clock(settings, log, state_time, time)) {}

void TimeKeeper::begin_turn(const Replica& replica) {
  if (RALLY_SERVER_BUG(kWallClockCounts))
    clock_.stamped({{replica.time.wall_unix_ns() / 1000}, replica.now}, false);
  const Index applied = replica.applied();
  if (std::exchange(last_applied_, applied) != applied || applied == replica.core.last_index() ||
      !clock_.leads())
    progress_at_ = replica.now;
  if (clock_.leads() && stall(replica.now) < kOutageStall) clock_.lead(replica.now);
}

void TimeKeeper::on_applied(const Replica& replica, Instant at) {
  clock_.stamped({replica.machine->cluster_time(), at}, replica.applied() == replica.core.last_index());
}

void TimeKeeper::on_new_leader(const Replica& replica) {
  if (replica.is_leader()) clock_.take_office(replica.now, newest_stamp_in_log(replica));
  last_empty_entry_ = last_mark_entry_ = Index();
  last_mark_.reset();
}

void TimeKeeper::propose_if_due(Replica& replica) {
  if (!replica.is_established_leader() || replica.applied() < last_empty_entry_) return;
  if (stall(replica.now) >= kOutageStall) return;  // The clock learns of the outage only when it is over.
  StateMachine& machine = *replica.machine;
  const ClusterVersion current = machine.cluster_version();
  const ClusterVersion common = current < replica.settings.state.newest
                                    ? machine.common_version(replica.soft.term)
                                    : ClusterVersion::k1;
  const auto& downgrade = machine.downgrade();
  const bool raises = !downgrade && common > current;
  const bool lowers = downgrade && downgrade->to < current;  // Any entry does that.
  const auto deadline = machine.next_deadline();
  const bool overdue = deadline && *deadline <= clock_.now(replica.now) && clock_.may_end_leases(replica.now);
  if (raises || lowers || overdue)
    last_empty_entry_ =
        propose(replica, encode_entry(stamp(replica), {}, raises ? common : ClusterVersion::k1));
  else if (deadline && last_mark_entry_ <= replica.applied())
    propose_mark_if_due(replica, *deadline);
}

/// Leases and v2 keys must expire to the second. Each leader change may delay other deadlines by a twentieth
/// of their remaining time.
void TimeKeeper::propose_mark_if_due(Replica& replica, Instant deadline) {
  const Instant now = clock_.now(replica.now);
  const Duration tolerance =
      replica.machine->next_end() ? Duration() : Duration::micros((deadline - now).us / 20);
  if (last_mark_ && now < *last_mark_ + std::clamp(tolerance, ClusterClock::kStampEvery, kMarkIntervalMax))
    return;
  last_mark_ = now;
  pb::Command command;
  command.mutable_time_mark()->set_machine(replica.time.machine());
  command.mutable_time_mark()->set_monotonic_us(replica.now.us);
  last_mark_entry_ = propose(replica, encode_entry(stamp(replica), {Bytes(command.SerializeAsString())}));
}

}  // namespace rallypoint::server
