// rallypoint_node_sim: simulates whole members and their clients over many seeds. A failure prints one line that replays it.
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <atomic>
#include <cinttypes>
#include <csignal>
#include <cstdio>
#include <ctime>
#include <map>
#include <mutex>
#include <thread>
#include <vector>

#include "server/common/obs/logging.h"
#include "tests/sim/node/cluster.h"
#include "tests/sim/node/planted.h"
#include "tests/sim/seeds.h"

namespace rallypoint::node_sim {
namespace {

const std::map<std::string, Mode> kModes{{"mixed", Mode::kMixed}, {"steady", Mode::kSteady}, {"power-losses", Mode::kPowerLosses},
                                         {"operators", Mode::kOperators}, {"small-disks", Mode::kSmallDisks}};
/// A steady seed is an hour.
constexpr uint64_t kSeedsPerDay = 24;

thread_local uint64_t current_seed = 0;

/// A crash of the process must not hide which seed did it.
void on_fatal_signal(int number) {
  char text[96];
  const int n = std::snprintf(text, sizeof text, "\nfatal signal %d in --seed %llu\n", number, static_cast<unsigned long long>(current_seed));
  if (n > 0) (void)!::write(2, text, static_cast<size_t>(n));
  std::signal(number, SIG_DFL);
  std::raise(number);
}

void print_failure(uint64_t seed, Mode mode, const RunResult& result) {
  const auto named = std::find_if(kModes.begin(), kModes.end(), [&](const auto& entry) { return entry.second == mode; });
  std::printf("FAILED seed %llu after %.3f s simulated: %s\n  replay: rallypoint_node_sim --mode %s --seed %llu --verbose\n",
              static_cast<unsigned long long>(seed), static_cast<double>(result.simulated_us) / 1e6, result.message.c_str(),
              named->first.c_str(), static_cast<unsigned long long>(seed));
  std::fflush(stdout);
}

/// Twice: the runs must be equal, or nothing can be replayed.
int run_one(uint64_t seed, const RunOptions& options) {
  current_seed = seed;
  const RunResult first = run_seed(seed, options);
  const RunResult second = run_seed(seed, {options.mode});
  if (!first.passed) print_failure(seed, options.mode, first);
  std::printf("seed %llu: %s, %llu steps, %.3f s simulated, trace %016llx\n", static_cast<unsigned long long>(seed), first.passed ? "passed" : "failed",
              static_cast<unsigned long long>(first.steps), static_cast<double>(first.simulated_us) / 1e6, static_cast<unsigned long long>(first.hash));
  for (const auto& [what, n] : first.counters.all()) std::printf("  %8llu %s\n", static_cast<unsigned long long>(n), what.c_str());
  if (first.hash != second.hash || first.steps != second.steps) {
    std::printf("NOT DETERMINISTIC: the second run has trace %016llx after %llu steps\n", static_cast<unsigned long long>(second.hash),
                static_cast<unsigned long long>(second.steps));
    return 1;
  }
  return first.passed ? 0 : 1;
}

/// The sum of the seeds that have ended.
struct Totals {
  uint64_t seeds = 0, failed = 0, steps = 0;
  int64_t simulated_us = 0;
  Counters counters{std::vector<std::string_view>()};
  std::map<std::string, std::vector<uint64_t>> failures;  ///< by property

  void add(uint64_t seed, const RunResult& result) {
    ++seeds;
    steps += result.steps;
    simulated_us += result.simulated_us;
    counters.merge(result.counters);
    if (!result.passed) ++failed, failures[result.property].push_back(seed);
  }
  void print_line() const {
    const double cpu_s = static_cast<double>(std::clock()) / CLOCKS_PER_SEC, simulated_s = static_cast<double>(simulated_us) / 1e6;
    std::printf("%" PRIu64 " seeds, %" PRIu64 " failed; %.2f days, %" PRIu64 " calls, %" PRIu64 " faults, %" PRIu64
                " steps in %.1f s of CPU time: %.0f times real time\n",
                seeds, failed, simulated_s / 86'400, counters.all().at("calls"), counters.all().at("faults"), steps, cpu_s, simulated_s / cpu_s);
    std::fflush(stdout);
  }
};

int run_many(uint64_t from, uint64_t count, Mode mode, unsigned jobs) {
  const uint64_t seeds_per_line = mode == Mode::kSteady ? kSeedsPerDay : mode == Mode::kPowerLosses ? 100 : 1000;
  std::mutex mutex;
  std::atomic<uint64_t> next{from};
  Totals totals;
  const auto work = [&] {
    for (uint64_t seed = next++; seed < from + count; seed = next++) {
      current_seed = seed;
      const RunResult result = run_seed(seed, {mode});
      const std::lock_guard lock(mutex);
      totals.add(seed, result);
      if (!result.passed) print_failure(seed, mode, result);
      if (totals.seeds % seeds_per_line == 0 || totals.seeds == count) totals.print_line();
    }
  };
  std::vector<std::thread> threads;
  for (unsigned i = 1; i < jobs; ++i) threads.emplace_back(work);
  work();
  for (std::thread& thread : threads) thread.join();
  const bool reaches_all = mode == Mode::kMixed || mode == Mode::kOperators;
  for (const auto& [what, n] : totals.counters.all())
    if (n != 0 || reaches_all) std::printf("  %10llu %s\n", static_cast<unsigned long long>(n), what.c_str());
  for (const auto& [property, seeds] : totals.failures)
    std::printf("  %zu times: %s, first by seed %llu\n", seeds.size(), property.c_str(), static_cast<unsigned long long>(seeds.front()));
  const std::string missed = !reaches_all || count < Counters::kSeedsForAll ? "" : totals.counters.never_reached();
  if (!missed.empty()) std::printf("FAILED: never reached: %s\n", missed.c_str());
  return totals.failed == 0 && missed.empty() ? 0 : 1;
}

}  // namespace
}  // namespace rallypoint::node_sim

int main(int argc, char** argv) {
  using namespace rallypoint;
  CLI::App app{"Deterministic simulation of whole Rallypoint members: loops, keyspace, watches, leases, rendezvous."};
  uint64_t seed = 0;
  std::string seeds = "1:20", mode = "mixed";
  unsigned jobs = 1;
  std::string bug, bugs;
  uint64_t seeds_max = 50;
  node_sim::RunOptions options;
  auto* one = app.add_option("--seed", seed, "run this seed, twice, and compare the traces");
  app.add_option("--seeds", seeds, "run a range of seeds, FROM:COUNT; RALLY_SIM_SCALE is the percentage of them that is run");
  app.add_option("--mode", mode, "what a seed is: 20 s of mixed faults, a steady hour with a fault a minute, 100 power losses, an operator's mistakes, or small disks")
      ->check(CLI::IsMember(node_sim::kModes));
  auto* days = app.add_option("--days", seeds, "run these days, FROM:COUNT; day D is the 24 steady seeds from 24 * D on")
                   ->excludes("--seed", "--seeds", "--mode");
  app.add_option("--jobs", jobs, "seeds at a time")->check(CLI::Range(1, 64));
  app.add_flag("--verbose", options.story, "tell what happens; with --seed");
  app.add_option("--bug", bug, "with this planted bug");
  app.add_option("--bugs", bugs, "find these planted bugs, by name, or all");
  app.add_option("--seeds-max", seeds_max, "give a bug up after so many seeds");
  CLI11_PARSE(app, argc, argv);
  options.mode = days->count() != 0 ? node_sim::Mode::kSteady : node_sim::kModes.at(mode);
  for (int number : {SIGSEGV, SIGABRT, SIGBUS, SIGFPE, SIGILL}) std::signal(number, node_sim::on_fatal_signal);
  if (!server::init_logging(options.story ? "debug" : "error", {options.story ? "stdout" : "/dev/null"}, "").is_ok()) return 2;
  if (!bugs.empty()) return node_sim::find_planted_bugs(bugs, seeds_max, jobs);
  if (!bug.empty() && !node_sim::plant(bug)) return 2;
  if (one->count() != 0) return node_sim::run_one(seed, options);
  const auto range = sim::parse_seeds(seeds);
  const uint64_t unit = days->count() != 0 ? node_sim::kSeedsPerDay : 1;
  return range ? node_sim::run_many(range->from * unit, range->count * unit, options.mode, jobs) : 2;
}
