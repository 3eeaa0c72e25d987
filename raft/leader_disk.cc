#include "raft/leader_disk.h"

#include <algorithm>

#include "raft/quorum.h"
#include "raft/transfer.h"

namespace rallypoint::raft::leader_disk {
namespace {

/// Equally slow disks must stay below this factor. Their syncs may vary by a factor of three, and a write may
/// wait for the sync before its own.
constexpr uint64_t kMuchFasterFactor = 8;
constexpr uint64_t kDeadDiskFactor = 3;

/// The last entry that a majority has stored, not counting the leader's disk.
Index stored_by_others(CoreState& state) {
  const auto match_of = [&](const Member& member) {
    const Progress* follower = state.find_follower(member.id);
    return follower != nullptr && CoreState::counts(member, follower->directory) ? follower->match : Index();
  };
  return quorum::agreed_value<Index>(state.membership(), match_of, 0);
}

void measure(Leadership::FollowerPace& pace, Index stored) {
  if (pace.index.is_zero()) return;
  if (stored < pace.index)
    ++pace.waited_ticks;
  else
    pace = {.index = Index(), .waited_ticks = 0, .previous_ticks = pace.waited_ticks};
}

}  // namespace

void on_appended(CoreState& state) {
  Leadership::FollowerPace& pace = state.leading->pace;
  if (pace.index.is_zero()) pace.index = state.log.last_index();
}

void on_tick(CoreState& state) {
  const Config& config = state.config;
  if (config.disk_stall_ticks == 0) return;
  Leadership::FollowerPace& pace = state.leading->pace;
  const Index stored = stored_by_others(state);
  measure(pace, stored);

  const uint64_t age = state.writes.oldest_age(state.now);
  const bool others_are_faster = state.log.durable() < stored &&
                                 age >= kMuchFasterFactor * std::max(pace.waited_ticks, pace.previous_ticks);
  if (age >= config.disk_stall_ticks * (others_are_faster ? 1 : kDeadDiskFactor)) {
    state.trace(trace::SteppedDown{state.term, trace::StepDownReason::kDiskStalled});
    return state.become_follower(state.term, NodeId());
  }
  if (!others_are_faster || age < config.silence_ticks() || state.leading->transfer.has_value()) return;
  if (const NodeId successor = transfer::best_successor(state); !successor.is_zero())
    transfer::start(state, successor);
}

}  // namespace rallypoint::raft::leader_disk
