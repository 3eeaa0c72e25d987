#include "tests/sim/planted.h"

#include "raft/planted_bug.h"
#include "tests/sim/hunt.h"

namespace rallypoint::sim {
namespace {

constexpr bool kBugsAreCompiledIn =
#if defined(RALLY_PLANTED_BUGS) && RALLY_PLANTED_BUGS
    true;
#else
    false;
#endif

PlantedBugs bugs_of_raft() {
  PlantedBugs bugs{kBugsAreCompiledIn, {}, [](const std::string& name) {
                     raft::active_planted_bug = raft::PlantedBug::kNone;
                     for (const raft::PlantedBugInfo& info : raft::planted_bugs())
                       if (name == info.name) raft::active_planted_bug = info.bug;
                   }};
  for (const raft::PlantedBugInfo& info : raft::planted_bugs()) bugs.all.push_back({info.name, info.description});
  bugs.seeds_file = "tests/sim/known_seeds.txt";
  return bugs;
}

}  // namespace

bool plant(const std::string& name) { return plant(bugs_of_raft(), name); }

int find_planted_bugs(const std::string& names, uint64_t seeds_max, unsigned jobs, const RunOptions& options) {
  return find_planted_bugs(bugs_of_raft(), names, seeds_max, jobs, [&](uint64_t seed) -> std::optional<std::string> {
    const RunResult result = run_seed(seed, options);
    return result.passed ? std::nullopt : std::optional(result.property);
  });
}

}  // namespace rallypoint::sim
