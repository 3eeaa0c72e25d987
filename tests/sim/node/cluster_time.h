// ClusterTime: checks that the cluster time never runs faster than the fastest clock of a member. Clients
// notice a jump only if a lease is close to its end at that moment. This check needs no lease.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <utility>

#include "server/state/state_machine.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

class ClusterTime {
 public:
  explicit ClusterTime(const World& world) : world_(world) {}

  /// The leader is the first to write an entry, and does so in the turn that stamps it.
  void written(const raft::Write& write) {
    for (const raft::Entry& entry : write.entries)
      if (entry.kind == raft::EntryKind::kCommand && checked_ < entry.index)
        stamped_at_.try_emplace({entry.index, entry.term}, world_.now());
  }

  void applied(const server::StateMachine& machine) {
    const raft::SnapshotMeta& applied = machine.applied();
    if (applied.index <= checked_) return;
    checked_ = applied.index;
    if (const auto entry = stamped_at_.find({applied.index, applied.term}); entry != stamped_at_.end())
      check(machine.cluster_time(), entry->second);
    stamped_at_.erase(stamped_at_.begin(), stamped_at_.lower_bound({checked_ + 1, Term()}));
  }

 private:
  static constexpr Duration kRounding = Duration::micros(100);

  void check(Instant cluster_time, Instant real_time) {
    const Instant fastest{real_time.us + real_time.us * world_.profile.drift_ppm / 1'000'000};
    const Duration lead = cluster_time - fastest;
    if (!least_lead_ || lead < *least_lead_) least_lead_ = lead;
    const Duration jump = Duration::micros(lead.us - least_lead_->us);
    NODE_REQUIRE(jump <= kRounding, property::kClusterTime, "it has gained", jump, "at index", checked_);
  }

  const World& world_;
  std::map<std::pair<Index, Term>, Instant> stamped_at_;  ///< of the command entries after checked_
  Index checked_;
  std::optional<Duration> least_lead_;
};

}  // namespace rallypoint::node_sim
