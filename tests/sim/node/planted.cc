#include "tests/sim/node/planted.h"

#include "raft/base/server_bug.h"
#include "tests/sim/hunt.h"
#include "tests/sim/node/cluster.h"

namespace rallypoint::node_sim {
namespace {

constexpr bool kBugsAreCompiledIn =
#if defined(RALLY_SERVER_BUGS) && RALLY_SERVER_BUGS
    true;
#else
    false;
#endif

sim::PlantedBugs bugs_of_server() {
  sim::PlantedBugs bugs{kBugsAreCompiledIn, {}, [](const std::string& name) {
                          active_server_bug = ServerBug::kNone;
                          for (const ServerBugInfo& info : server_bugs())
                            if (name == info.name) active_server_bug = info.bug;
                        }};
  for (const ServerBugInfo& info : server_bugs()) bugs.all.push_back({info.name, info.description});
  bugs.seeds_file = "tests/sim/node/known_seeds.txt";
  return bugs;
}

/// The search for a rare bug skips the seeds that lack its clients or faults.
bool may_show_active_bug(uint64_t seed) {
  Random random(seed);
  const Profile profile = Profile::draw(random);
  switch (active_server_bug) {
    case ServerBug::kCheckpointsComeLate:
    case ServerBug::kQuestionIdsRepeat:
      return profile.old_leases;
    case ServerBug::kSnapshotKeepsClock:
    case ServerBug::kOldMarkCounts:
    case ServerBug::kSnapshotRetriedLate:
      return profile.lagging_leaders;
    case ServerBug::kExpiryOfAnyTerm:
      return !profile.is_newest_version();
    case ServerBug::kHeldCallsSkipSnapshot:
    case ServerBug::kRepeatedPopOnlyReads:
    case ServerBug::kCacheLeaseIgnored:
      return profile.stores;
    default:
      return true;
  }
}

Mode mode_for_active_bug() {
  if (active_server_bug >= ServerBug::kFoundsWithoutPeers) return Mode::kOperators;
  return active_server_bug >= ServerBug::kDeleteCostByPrefix ? Mode::kSmallDisks : Mode::kMixed;
}

}  // namespace

bool plant(const std::string& name) { return sim::plant(bugs_of_server(), name); }

int find_planted_bugs(const std::string& names, uint64_t seeds_max, unsigned jobs) {
  return sim::find_planted_bugs(bugs_of_server(), names, seeds_max, jobs, [](uint64_t seed) -> std::optional<std::string> {
    if (!may_show_active_bug(seed)) return std::nullopt;
    const RunResult result = run_seed(seed, {mode_for_active_bug()});
    return result.passed ? std::nullopt : std::optional(result.property);
  });
}

}  // namespace rallypoint::node_sim
