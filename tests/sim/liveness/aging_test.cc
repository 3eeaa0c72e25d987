// A cluster grows a year old under a steady load. Its memory, its rows, its log and the work of a leader
// change must level off.
#include <array>
#include <cstdio>
#include <cstdlib>
#include <map>
#include <set>

#include "server/training/state/training_state.h"
#include "tests/sim/liveness/aging_workload.h"
#include "tests/sim/liveness/heap_meter.h"
#include "tests/support/training_limits.h"

namespace rallypoint::sim::live {
namespace {

constexpr Duration kQuarter = Duration::seconds(int64_t{365} * 6 * 3600);
/// The schedule of faults repeats after this many jobs. A quarter must have at least as many.
constexpr int64_t kFaultPeriod = 420;
constexpr int64_t kLongestTickMinutes = 240;
#ifdef __OPTIMIZE__
constexpr int64_t kTickMinutes = 30;
#else
constexpr int64_t kTickMinutes = kLongestTickMinutes;
#endif

/// The highest value of each measure in each quarter of the year.
class Curves {
 public:
  void note(const std::string& measure, size_t quarter, int64_t value) {
    int64_t& peak = peaks_[measure].at(quarter);
    peak = std::max(peak, value);
  }
  /// The first quarter does not count, because a queued job is kept for more than a month.
  [[nodiscard]] std::set<std::string> growing() const {
    std::set<std::string> measures;
    for (const auto& [measure, peaks] : peaks_)
      if (peaks[3] > peaks[1] + peaks[1] / 10 + 100) measures.insert(measure);
    return measures;
  }
  void print() const {
    for (const auto& [measure, peaks] : peaks_) {
      std::printf("%-32s", measure.c_str());
      for (const int64_t peak : peaks) std::printf(" %11s", std::to_string(peak).c_str());
      std::printf("\n");
    }
  }

 private:
  std::map<std::string, std::array<int64_t, 4>> peaks_;
};

/// Each table has its own curve, so that a large one does not hide the growth of a small one. The first byte
/// of a key names the table (server/state/rows.h).
void measure_storage(server::TestNode& node, size_t quarter, Curves& curves) {
  std::map<char, int64_t> tables;
  for (const auto& [key, value] : node.engine->rows())
    tables[key.front()] += static_cast<int64_t>(key.size() + value.size());
  for (const auto& [table, bytes] : tables)
    curves.note(std::string("bytes of table ") + table, quarter, bytes);
  int64_t log_bytes = 0;
  for (const raft::Entry& entry : node.durable_log().entries)
    log_bytes += static_cast<int64_t>(entry.payload.size());
  curves.note("bytes of the log", quarter, log_bytes);
}

/// The first member is never restarted, because a restart would hide what it leaks.
Curves age_by_a_year(AgingCluster& cluster) {
  AgingWorkload workload(cluster);
  Curves curves;
  const int64_t heap_before = heap_bytes();
  int64_t jobs = 0;
  for (; !testing::Test::HasFailure(); ++jobs) {
    const auto quarter = static_cast<size_t>(cluster.state().cluster_time().us / kQuarter.us);
    if (quarter == 4) break;
    workload.begin();
    if (jobs % 7 == 0) curves.note("allocations of a leader change", quarter, cluster.move_leader());
    workload.work_for_a_tick();
    if (jobs % 3 == 0) {
      measure_storage(cluster.member(0), quarter, curves);
      curves.note("bytes of the heap", quarter, heap_bytes() - heap_before);
    }
    workload.end();
    if (jobs % kFaultPeriod == 0) {
      cluster.make_leader(cluster.member(1));
      cluster.crash_and_restart(cluster.member(1));
    } else if (jobs % kFaultPeriod == kFaultPeriod / 2) {
      cluster.make_leader(cluster.member(0));
      cluster.crash_and_restart(cluster.member(2));
    }
  }
  std::printf("%s jobs; peaks of the four quarters:\n", std::to_string(jobs).c_str());
  curves.print();
  return curves;
}

/// These limits are reached within the first quarter.
server::StateSettings with_small_limits(ClusterVersion version) {
  server::StateSettings settings;
  settings.newest = version;
  settings.make_service = server::training_with({.ended_bytes_max = 1 << 20});
  settings.v3.keyspace.cache_bytes_max = 16 << 10;
  return settings;
}

TEST(Aging, EverythingLevelsOffWithinAYear) {
  const char* knob = std::getenv("RALLY_TICK_MINUTES");
  const int64_t minutes = knob == nullptr ? kTickMinutes : std::stoll(knob);
  ASSERT_TRUE(minutes >= 1 && minutes <= kLongestTickMinutes) << "RALLY_TICK_MINUTES must be 1 to 240";
  AgingCluster cluster(Duration::seconds(60 * minutes), with_small_limits(kNewestClusterVersion));
  EXPECT_EQ(age_by_a_year(cluster).growing(), std::set<std::string>());

  // This finds leaks that are too small for the curve of the whole heap.
  server::TestNode& oldest = cluster.member(0);
  cluster.make_leader(oldest);
  ASSERT_TRUE(oldest.engine->flush().is_ok());
  const int64_t heap_before = heap_bytes();
  oldest.restart();
  const int64_t freed = heap_before - heap_bytes();
  std::printf("a restart of the oldest member frees %s bytes\n", std::to_string(freed).c_str());
  // The member's own time series have 1,038 points of 352 bytes, and those of the last day's jobs come on
  // top.
  constexpr int64_t kSeriesBytes = 512 << 10;
  EXPECT_LT(freed, (512 << 10) + kSeriesBytes);
}

TEST(Aging, TheCurvesShowTheGrowthOfClusterVersion4) {
  AgingCluster cluster(Duration::seconds(60 * kLongestTickMinutes), with_small_limits(ClusterVersion::k4));
  const std::set<std::string> growing = age_by_a_year(cluster).growing();
  for (const char* measure : {"bytes of table j", "bytes of table r", "bytes of table w"})
    EXPECT_TRUE(growing.contains(measure)) << measure;
  EXPECT_EQ(growing.contains("bytes of the heap"), heap_bytes() != 0);
}

TEST(Aging, FinishedRunsAddNothingToALeaderChange) {
  if (heap_allocations() == 0) GTEST_SKIP() << "allocations are not counted under a sanitizer";
  AgingCluster cluster(Duration::seconds(60), {});
  AgingWorkload workload(cluster);
  const auto work_after = [&](int runs) {
    for (int i = 0; i < runs; ++i) workload.finish_run(32);
    cluster.pass_tick();
    return cluster.move_leader();
  };
  const int64_t few = work_after(1);
  const int64_t many = work_after(100);
  ASSERT_EQ(rally_of(cluster.state()).runs().size(), 101U);
  EXPECT_LT(many, 2 * few);
}

}  // namespace
}  // namespace rallypoint::sim::live
