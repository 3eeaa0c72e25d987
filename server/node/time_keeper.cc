#include "server/node/time_keeper.h"

#include <algorithm>
#include <utility>

#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

constexpr Duration kMarkIntervalMax = Duration::seconds(60);
/// A longer command is no time mark and need not be parsed.
constexpr size_t kMarkBytesMax = 32;
/// Stamps are looked for in this many entries at the end of the log.
constexpr uint64_t kStampSearchEntries = 1000;
/// A longer stall counts as an outage, whichever disk or link is the cause.
constexpr Duration kOutageStall = Duration::millis(200);

raft::EntryId id_of(const raft::Entry& entry) {
  return {entry.term, entry.index};
}

bool is_command(const raft::Entry& entry) {
  return entry.kind == raft::EntryKind::kCommand;
}

/// Returns the monotonic time of a time mark that this machine has made since it booted.
std::optional<Instant> local_mark(const DecodedEntry& entry, const Clock& time) {
  if (entry.commands.size() != 1 || entry.commands[0].size() > kMarkBytesMax) return {};
  pb::Command command;
  if (!command.ParseFromArray(entry.commands[0].data(), static_cast<int>(entry.commands[0].size())))
    return {};
  if (time.machine() == 0 || command.time_mark().machine() != time.machine()) return {};
  return Instant{command.time_mark().monotonic_us()};
}

/// A mark tells how old the last stamp is only if the same leader made both.
ClusterClock restore_clock(const NodeSettings& settings, const std::vector<raft::Entry>& log,
                           Instant state_time, const Clock& time) {
  const Instant now = time.monotonic();
  Instant newest = state_time;
  std::optional<ClusterClock::Stamp> mark;
  const auto last = std::find_if(log.rbegin(), log.rend(), is_command);
  for (auto entry = last; entry != log.rend() && !mark; ++entry) {
    if (entry->term != last->term && !RALLY_SERVER_BUG(kOldMarkCounts)) break;
    if (!is_command(*entry)) continue;
    const auto decoded = decode_entry(entry->payload, settings.state.newest);
    if (!decoded.is_ok()) continue;  // The error is reported when the entry is applied.
    newest = std::max(newest, decoded->time.cluster_time);
    if (const auto made = local_mark(*decoded, time)) mark = {decoded->time.cluster_time, *made};
  }
  ClusterClock clock(settings.election_timeout(), mark.value_or(ClusterClock::Stamp{newest, now}));
  clock.reached({newest, now});
  return clock;
}

Index stamp_search_begin(const raft::Core& core) {
  const uint64_t last = core.last_index().value();
  return std::max(core.first_index(), Index(last - std::min(last, kStampSearchEntries)));
}

const raft::Entry* last_command(const raft::Core& core) {
  const Index first = stamp_search_begin(core);
  for (Index index = core.last_index(); first <= index; index = index - 1)
    if (is_command(core.entry(index))) return &core.entry(index);
  return nullptr;
}

Instant newest_stamp_in_log(const Replica& replica) {
  const raft::Core& core = replica.core;
  Instant newest = replica.machine->cluster_time();
  for (Index index = std::max(replica.applied() + 1, stamp_search_begin(core)); index <= core.last_index();
       index = index + 1)
    if (is_command(core.entry(index))) newest = std::max(newest, stamp_of(core.entry(index).payload));
  return newest;
}

Bytes time_mark(const Clock& time) {
  pb::Command command;
  command.mutable_time_mark()->set_machine(time.machine());
  command.mutable_time_mark()->set_monotonic_us(time.monotonic().us);
  return Bytes(command.SerializeAsString());
}

Index propose(Replica& replica, Bytes entry) {
  replica.core.step(raft::Propose{{{0, std::move(entry)}}});
  return replica.core.last_index();
}

}  // namespace

TimeKeeper::TimeKeeper(const NodeSettings& settings, const std::vector<raft::Entry>& log, Instant state_time,
                       const Clock& time)
    : clock_(restore_clock(settings, log, state_time, time)) {
  if (const auto last = std::find_if(log.rbegin(), log.rend(), is_command); last != log.rend())
    last_stamped_ = id_of(*last);
}

void TimeKeeper::begin_turn(const Replica& replica) {
  if (RALLY_SERVER_BUG(kWallClockCounts)) clock_.reached({{replica.time.wall_unix_ns() / 1000}, replica.now});
  const Index applied = replica.applied();
  if (std::exchange(last_applied_, applied) != applied || applied == replica.core.last_index() ||
      !clock_.leads())
    progress_at_ = replica.now;
  if (clock_.leads() && stall(replica.now) < kOutageStall) clock_.lead(replica.now);
}

void TimeKeeper::observe_log(const Replica& replica) {
  const raft::Core& core = replica.core;
  const Index last = core.last_index();
  const raft::EntryId end = last < core.first_index() ? raft::EntryId{Term(), last} : id_of(core.entry(last));
  if (std::exchange(log_end_, end) == end) return;
  const raft::Entry* const entry = last_command(core);
  const raft::EntryId stamped = entry != nullptr ? id_of(*entry) : raft::EntryId{Term(), core.first_index()};
  if (std::exchange(last_stamped_, stamped) == stamped) return;
  if (RALLY_SERVER_BUG(kUnappliedStampsIgnored) && entry != nullptr && replica.applied() < entry->index)
    return;
  if (RALLY_SERVER_BUG(kSnapshotKeepsClock) && entry == nullptr) return;
  // Without a command, the last stamp is in a snapshot. The state's time is never later than that stamp.
  const Instant stamp = entry != nullptr ? stamp_of(entry->payload) : Instant();
  clock_.logged({std::max(stamp, replica.machine->cluster_time()), replica.time.monotonic()});
}

void TimeKeeper::on_applied(const Replica& replica, Instant at) {
  clock_.reached({replica.machine->cluster_time(), at});
}

void TimeKeeper::on_new_leader(const Replica& replica) {
  observe_log(replica);
  // After a long turn, the last stamp is newer than replica.now.
  if (replica.is_leader()) clock_.take_office(replica.time.monotonic(), newest_stamp_in_log(replica));
  last_empty_entry_ = last_mark_entry_ = Index();
  last_mark_.reset();
}

void TimeKeeper::propose_if_due(Replica& replica, WriteAdmission& admission) {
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
  if ((raises || lowers || overdue) && admission.admit_expiry(clock_.now(replica.now)))
    last_empty_entry_ =
        propose(replica, encode_entry(stamp(replica), {}, raises ? common : ClusterVersion::k1));
  else if (raises)  // An entry with a command ends no lease.
    last_empty_entry_ = propose(replica, encode_entry(stamp(replica), {time_mark(replica.time)}, common));
  else if ((deadline || machine.service().summary().measures_outages) &&
           last_mark_entry_ <= replica.applied())
    propose_mark_if_due(replica, deadline.value_or(Instant{INT64_MAX}));
  admission.on_proposed();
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
  last_mark_entry_ = propose(replica, encode_entry(stamp(replica), {time_mark(replica.time)}));
}

}  // namespace rallypoint::server
