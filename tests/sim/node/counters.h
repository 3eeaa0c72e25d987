// Counters: how often the things happened that the simulation is for. One that stays 0 over many runs means that the simulation
// checks nothing there, so a long run fails for it.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "raft/base/check.h"

namespace rallypoint::node_sim {

class Counters {
 public:
  /// So many seeds reach everything.
  static constexpr uint64_t kSeedsForAll = 400;

  void add(std::string_view what, uint64_t n = 1) {
    const auto it = counts_.find(what);
    RALLY_CHECK(it != counts_.end(), "no counter is called", what);
    it->second += n;
  }
  void merge(const Counters& other) {
    for (const auto& [what, n] : other.counts_) add(what, n);
  }
  [[nodiscard]] const std::map<std::string, uint64_t, std::less<>>& all() const { return counts_; }
  /// The names of those that are 0, with commas; empty = none.
  [[nodiscard]] std::string never_reached() const {
    std::string names;
    for (const auto& [what, n] : counts_)
      if (n == 0) names += (names.empty() ? "" : ", ") + what;
    return names;
  }

 private:
  std::map<std::string, uint64_t, std::less<>> counts_{
      // what the nemesis does
      {"connections broken", 0},
      {"crashes", 0},
      {"cuts", 0},
      {"disks filled", 0},
      {"disks stalled", 0},
      {"disks wiped", 0},
      {"faults", 0},
      {"freezes", 0},
      {"kills in the middle of a disk's work", 0},
      {"leaders moved", 0},
      {"member changes refused", 0},
      {"member changes unknown", 0},
      {"members added as learners", 0},
      {"members added as voters", 0},
      {"members promoted", 0},
      {"members removed", 0},
      {"members shut down", 0},
      {"members told of their removal", 0},
      {"power losses of members", 0},
      {"power lost after a stop and a restart", 0},
      {"power lost in the middle of a snapshot", 0},
      {"power lost in the middle of a write", 0},
      {"power lost in the middle of recovery", 0},
      {"power outages of a majority", 0},
      {"power outages of all members", 0},
      {"power outages of one member", 0},
      {"snapshots failed", 0},
      {"stops for a failed sync", 0},
      {"stops for a full disk", 0},
      {"stops for an I/O error", 0},
      {"stops for an error of the engine", 0},
      {"torn logs repaired", 0},
      {"wall clock jumps", 0},
      // members
      {"messages taken in the middle of work", 0},
      {"snapshots installed", 0},
      // keys
      {"answers forgotten", 0},
      {"calls", 0},
      {"compactions", 0},
      {"linearizable reads", 0},
      {"revisions", 0},
      {"serializable reads", 0},
      {"transactions lost", 0},
      {"transactions won", 0},
      {"writes answered", 0},
      {"writes refused", 0},
      {"writes repeated", 0},
      {"writes unknown", 0},
      // watches
      {"watch events", 0},
      {"watch fragments", 0},
      {"watch progress notes", 0},
      {"watch streams broken", 0},
      {"watchers canceled by compaction", 0},
      // leases
      {"leases expired", 0},
      {"leases found gone", 0},
      {"leases renewed", 0},
      {"leases revoked", 0},
      // permissions
      {"calls denied", 0},
      {"calls permitted", 0},
      {"permissions changed", 0},
      {"watchers canceled by revocation", 0},
      // rendezvous
      {"agents died", 0},
      {"agents replaced", 0},
      {"causes awaited", 0},
      {"joins refused", 0},
      {"rounds broken", 0},
      {"rounds resized", 0},
      {"seats taken", 0},
      {"worker store counts", 0},
      {"worker store counts repeated", 0},
  };
};

}  // namespace rallypoint::node_sim
