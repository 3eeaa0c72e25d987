// Counters: how often the things happened that the simulation is for. One that stays 0 over many runs means that the simulation
// checks nothing there, so a long run fails for it.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "raft/base/check.h"

namespace rallypoint::node_sim {

class Counters {
 public:
  /// So many seeds reach everything.
  static constexpr uint64_t kSeedsForAll = 400;

  /// Has the counters of the list below.
  Counters() = default;
  /// Has only these. The names must outlive all copies.
  explicit Counters(const std::vector<std::string_view>& names) : counts_() {
    for (const std::string_view name : names) counts_[name] = 0;
  }

  void add(std::string_view what, uint64_t n = 1) {
    const auto it = counts_.find(what);
    RALLY_CHECK(it != counts_.end(), "no counter is called", what);
    it->second += n;
  }
  void merge(const Counters& other) {
    for (const auto& [what, n] : other.counts_) counts_[what] += n;
  }
  [[nodiscard]] std::map<std::string, uint64_t> all() const { return {counts_.begin(), counts_.end()}; }
  /// The names of those that are 0, with commas; empty = none.
  [[nodiscard]] std::string never_reached() const {
    std::string names;
    for (const auto& [what, n] : all())
      if (n == 0) names += (names.empty() ? "" : ", ") + what;
    return names;
  }

 private:
  std::unordered_map<std::string_view, uint64_t> counts_{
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
      {"answers joined by workers", 0},
      {"snapshots installed", 0},
      {"snapshots received as dumps", 0},
      {"snapshots received as files", 0},
      {"snapshots refused", 0},
      {"entries read from the log on disk", 0},
      // keys
      {"answers forgotten", 0},
      {"calls", 0},
      {"calls held to the end", 0},
      {"clients vanished in a call", 0},
      {"compactions", 0},
      {"linearizable reads", 0},
      {"ranges cut by a limit", 0},
      {"ranges deleted", 0},
      {"revisions", 0},
      {"serializable reads", 0},
      {"transactions lost", 0},
      {"transactions nested", 0},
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
      {"watchers canceled by their client", 0},
      // leases
      {"leases expired", 0},
      {"leases found gone", 0},
      {"leases of more than 6 s expired", 0},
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
      // runs, jobs and stores with models
      {"calls to runs, jobs and stores repeated", 0},
      {"job barriers passed", 0},
      {"job calls", 0},
      {"job ends awaited", 0},
      {"job parameters set", 0},
      {"nodes seen as spares", 0},
      {"nodes seen parked as unhealthy", 0},
      {"nodes seen parked for flapping", 0},
      {"run calls", 0},
      {"runs seen waiting for a checkpoint", 0},
      {"runs seen with a spent budget", 0},
      {"worker store attempts ended", 0},
      {"worker store barriers passed", 0},
      {"worker store cache leases", 0},
      {"worker store calls", 0},
      {"worker store items popped", 0},
      {"worker store ports detached", 0},
      // v2
      {"v2 calls", 0},
      {"v2 conditions failed", 0},
      {"v2 expiries watched", 0},
      {"v2 writes watched", 0},
      // maintenance
      {"alarm calls", 0},
      {"alarms listed", 0},
      {"puts refused for lack of space", 0},
      {"quota alarms raised and ended", 0},
      {"snapshot streams abandoned", 0},
      {"snapshot streams saved", 0},
  };
};

}  // namespace rallypoint::node_sim
