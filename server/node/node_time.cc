// NodeLoop: the cluster's time as the log has it, and what happens by it (server/coordination/cluster_clock.h).
#include <algorithm>

#include "server/node/node_loop.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {
/// Between two marks that tell the time.
constexpr Duration kMarkEveryMost = Duration::seconds(60);
/// Among so many entries is one with the log's newest time, or with one that is as good.
constexpr uint64_t kStampedAmong = 1000;
}  // namespace

/// An entry without commands ends what is overdue, and raises the cluster version when all members know a
/// newer one. While leases or keys are to end, a mark tells the next leader what time it is.
void NodeLoop::tell_time() {
  // Deadlines run only under a leader that has caught up with its own state.
  if (leading_since_ != soft_.term || machine_->applied().index < time_told_at_) return;
  const Instant now = clock_.now(now_);
  const ClusterVersion version = machine_->cluster_version() < settings_.state.newest
                                     ? machine_->common_version(soft_.term)
                                     : ClusterVersion::k1;
  const auto& downgrade = machine_->downgrade();
  const bool raises = !downgrade && version > machine_->cluster_version();
  const bool lowers = downgrade && downgrade->to < machine_->cluster_version();  // by any entry
  const auto deadline = machine_->next_deadline();
  if (raises || lowers || (deadline && *deadline <= now && clock_.may_end_leases(now_)))
    return propose_time(encode_entry({now, time_.wall_unix_ns()}, {}, raises ? version : ClusterVersion::k1));
  // Leases and v2 keys end to the second. Other deadlines may be late by a twentieth of what is left, for
  // each new leader.
  if (!deadline) return;
  const Duration left = Duration::micros(std::max<int64_t>(0, (*deadline - now).us));
  const Duration every = machine_->next_end() ? ClusterClock::kStampEvery
                                              : std::clamp(Duration::micros(left.us / 20),
                                                           ClusterClock::kStampEvery, kMarkEveryMost);
  if (marked_ && now < *marked_ + every) return;
  marked_ = now;
  pb::Command command;
  command.mutable_time_mark()->set_machine(time_.machine());
  command.mutable_time_mark()->set_monotonic_us(now_.us);
  propose_time(encode_entry({now, time_.wall_unix_ns()}, {Bytes(command.SerializeAsString())}));
}

void NodeLoop::propose_time(Bytes entry) {
  core_.step(raft::Propose{{{0, std::move(entry)}}});
  time_told_at_ = core_.last_index();
}

/// Of the entries at the log's end, one has it.
Instant NodeLoop::newest_stamp() const {
  Instant newest = machine_->cluster_time();
  const Index first =
      std::max({machine_->applied().index + 1, core_.first_index(),
                Index(core_.last_index().value() - std::min(core_.last_index().value(), kStampedAmong))});
  for (Index index = first; index <= core_.last_index(); index = index + 1) {
    const raft::Entry& entry = core_.entry(index);
    if (entry.kind != raft::EntryKind::kCommand) continue;
    if (const auto decoded = decode_entry(entry.payload, settings_.state.newest); decoded.is_ok())
      newest = std::max(newest, decoded->time.cluster_time);
  }
  return newest;
}

}  // namespace rallypoint::server
