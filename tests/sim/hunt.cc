#include "tests/sim/hunt.h"

#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <fstream>
#include <map>
#include <mutex>
#include <sstream>
#include <thread>

namespace rallypoint::sim {
namespace {

const PlantedBugs::Bug* find(const PlantedBugs& bugs, const std::string& name) {
  for (const PlantedBugs::Bug& bug : bugs.all)
    if (name == bug.name) return &bug;
  std::fprintf(stderr, "no planted bug is called '%s'; they are:\n", name.c_str());
  for (const PlantedBugs::Bug& bug : bugs.all) std::fprintf(stderr, "  %s\n", bug.name.c_str());
  return nullptr;
}

struct Catch {
  uint64_t seed = 0;
  std::string property;
};

/// The lowest seed that fails. Threads look at seeds in order; a find ends the search once all lower ones are done.
std::optional<Catch> hunt(uint64_t seeds_max, unsigned jobs, const std::function<std::optional<std::string>(uint64_t)>& broken_by) {
  std::optional<Catch> best;
  std::mutex mutex;
  std::atomic<uint64_t> next{1};
  const auto work = [&] {
    for (;;) {
      const uint64_t seed = next++;
      {
        const std::lock_guard lock(mutex);
        if (seed > seeds_max || (best && seed > best->seed)) return;
      }
      auto property = broken_by(seed);
      const std::lock_guard lock(mutex);
      if (property && (!best || seed < best->seed)) best = Catch{seed, std::move(*property)};
    }
  };
  std::vector<std::thread> threads;
  for (unsigned i = 1; i < jobs; ++i) threads.emplace_back(work);
  work();
  for (std::thread& thread : threads) thread.join();
  return best;
}

using KnownSeeds = std::map<std::string, uint64_t>;

KnownSeeds read_known_seeds(const PlantedBugs& bugs) {
  KnownSeeds seeds;
  std::ifstream file(bugs.seeds_file);
  for (std::string name; file >> name;) file >> seeds[name];
  return seeds;
}

bool write_known_seeds(const PlantedBugs& bugs, const KnownSeeds& seeds) {
  std::ofstream file(bugs.seeds_file);
  for (const PlantedBugs::Bug& bug : bugs.all)
    if (seeds.contains(bug.name)) file << bug.name << ' ' << seeds.at(bug.name) << '\n';
  if (!file.flush()) std::fprintf(stderr, "%s cannot be written; run this in the top folder\n", bugs.seeds_file.c_str());
  return file.good();
}

}  // namespace

bool plant(const PlantedBugs& bugs, const std::string& name) {
  if (!bugs.compiled_in) return std::fprintf(stderr, "a build with sanitizers has no planted bugs; use the preset dev or release\n"), false;
  if (find(bugs, name) == nullptr) return false;
  bugs.activate(name);
  return true;
}

int find_planted_bugs(const PlantedBugs& bugs, const std::string& names, uint64_t seeds_max, unsigned jobs,
                      const std::function<std::optional<std::string>(uint64_t seed)>& broken_by) {
  std::vector<PlantedBugs::Bug> wanted;
  if (names == "all") {
    wanted = bugs.all;
  } else {
    std::stringstream list(names);
    for (std::string name; std::getline(list, name, ',');) {
      const PlantedBugs::Bug* bug = find(bugs, name);
      if (bug == nullptr) return 2;
      wanted.push_back(*bug);
    }
  }
  std::printf("| bug | what the code does wrong | caught by | seed |\n|---|---|---|---|\n");
  KnownSeeds seeds = read_known_seeds(bugs);
  size_t missed = 0, outdated = 0;
  for (const PlantedBugs::Bug& bug : wanted) {
    if (!plant(bugs, bug.name)) return 2;
    const auto known = seeds.contains(bug.name) ? broken_by(seeds.at(bug.name)) : std::nullopt;
    const auto found = known ? Catch{seeds.at(bug.name), *known} : hunt(seeds_max, jobs, broken_by);
    if (found && !known) ++outdated, seeds[bug.name] = found->seed;
    if (!found) ++missed;
    std::printf("| %s | %s | %s | %s |\n", bug.name.c_str(), bug.description.c_str(), found ? found->property.c_str() : "NOT FOUND",
                found ? std::to_string(found->seed).c_str() : ("> " + std::to_string(seeds_max)).c_str());
    std::fflush(stdout);
  }
  bugs.activate("");
  std::printf("\n%zu of %zu planted bugs found\n", wanted.size() - missed, wanted.size());
  if (std::getenv("RALLY_RECORD_SEEDS") != nullptr) {
    if (!write_known_seeds(bugs, seeds)) return 2;
  } else if (outdated != 0) {
    std::printf("%zu recorded seeds are outdated or missing, which costs time; renew them with: RALLY_RECORD_SEEDS=1 tests/run sim\n", outdated);
  }
  return missed == 0 ? 0 : 1;
}

}  // namespace rallypoint::sim
