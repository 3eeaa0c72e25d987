#include "server/training/monitoring/series_store.h"

#include <gmock/gmock.h>
#include <google/protobuf/text_format.h>

#include <cmath>
#include <random>
#include <sstream>

#include "rendezvous/series.pb.h"
#include "server/clients/api/v3/json.h"

namespace rallypoint::server {
namespace {

using testing::Each;
using testing::FloatNear;

class SeriesStoreTest : public testing::Test {
 protected:
  static constexpr int64_t kStart = 600'000;  ///< in seconds; a point of each resolution begins then
  static constexpr int64_t kWallUs = 1'700'000'000'000'000;

  [[nodiscard]] Instant now() const { return Instant{} + Duration::seconds(kStart + second_); }

  /// Calls `sample` once a second.
  void pass(int64_t seconds, const std::function<void()>& sample = [] {}) {
    for (int64_t i = 0; i < seconds; ++i) {
      ++second_;
      sample();
    }
  }
  void report(int64_t step, int64_t age_s = 0, const std::string& job = "a") {
    const Duration age = Duration::seconds(age_s);
    store_.add(now(), job, {created_us_, attempt_, {step, step, step}, {age, age, age}});
  }
  v1::SeriesResponse read(const std::string& text) {
    v1::SeriesRequest request;
    EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request));
    v1::SeriesResponse response;
    status_ =
        store_.read(request, now(), kWallUs, [](std::string_view job) { return job != "secret"; }, response);
    return response;
  }
  /// A gap is a dash.
  template <class Column>
  static std::string text_of(const Column& column) {
    std::ostringstream text;
    for (const auto value : column) std::isnan(value) ? text << " -" : text << " " << value;
    return text.str().substr(column.empty() ? 0 : 1);
  }
  std::string rates() { return text_of(read("jobs: 'a'").jobs(0).median_rate()); }

  SeriesStore store_;
  Status status_;
  int64_t second_ = -1;
  int64_t created_us_ = 1;
  uint64_t attempt_ = 1;
};

TEST_F(SeriesStoreTest, AYoungJobHasShortPointsThatEndWithItsNewestSample) {
  pass(5, [&] { store_.add(now(), "a", {.steps = {second_, 2 * second_, 3 * second_}}); });
  const v1::SeriesResponse response = read("jobs: 'a' window_s: 86400");
  EXPECT_EQ(response.interval_s(), 2);
  EXPECT_EQ(response.points(), 3);
  EXPECT_EQ(response.start_wall_us(), kWallUs - 4'000'000);
  const v1::JobSeries& job = response.jobs(0);
  EXPECT_EQ(text_of(job.lowest_step()), "1 3 4");
  EXPECT_EQ(text_of(job.median_step()), "2 6 8");
  EXPECT_EQ(text_of(job.highest_step()), "3 9 12");
  EXPECT_EQ(text_of(job.lowest_rate()), "1 1 -");
  EXPECT_EQ(text_of(job.median_rate()), "2 2 -");
  EXPECT_EQ(text_of(job.highest_rate()), "3 3 -");
}

TEST_F(SeriesStoreTest, RareReportsGiveASteadyRate) {
  pass(30, [&] { report(second_ / 8 * 100, second_ % 8); });
  EXPECT_EQ(rates(), "12.5 12.5 12.5 12.5 12.5 12.5 12.5 12.5 12.5 12.5 12.5 12.5 - - -");
}

TEST_F(SeriesStoreTest, AnOverdueStepIsARateOfZeroAlsoAfterTheRestart) {
  pass(5, [&] { report(second_); });
  pass(4, [&] { report(4, second_ - 4); });
  EXPECT_EQ(rates(), "1 1 - - -");
  pass(3, [&] { report(4, second_ - 4); });
  EXPECT_EQ(rates(), "1 1 0 0 0 0");
  pass(4);
  ++attempt_;
  pass(4, [&] { report(1000 + second_); });
  EXPECT_EQ(rates(), "1 1 0 0 0 0 - - 1 1");
}

TEST_F(SeriesStoreTest, AStepThatFallsGivesNoNegativeRate) {
  pass(4, [&] { report(100 + second_); });
  pass(4, [&] { report(second_); });
  EXPECT_EQ(rates(), "1 1 1 1");
}

TEST_F(SeriesStoreTest, TheTimeBeforeTheFirstSampleAddsNoSteps) {
  pass(2);
  pass(1, [&] { report(0, 10); });
  pass(2, [&] { report(11, second_ - 3); });
  EXPECT_EQ(rates(), "1 -");
}

TEST_F(SeriesStoreTest, ANewJobDoesNotInheritTheSeriesOfItsId) {
  pass(10, [&] { report(second_); });
  ++created_us_;
  pass(1, [&] { report(7); });
  EXPECT_EQ(text_of(read("jobs: 'a'").jobs(0).median_step()), "7");
}

TEST_F(SeriesStoreTest, AJobThatMayNotBeReadLooksLikeOneThatDoesNotExist) {
  pass(100, [&] { report(second_, 0, "secret"); });
  pass(4, [&] { report(second_); });
  EXPECT_EQ(read("jobs: 'secret' jobs: 'a'").DebugString(), read("jobs: 'none' jobs: 'a'").DebugString());
  EXPECT_EQ(read("jobs: 'secret' jobs: 'a'").jobs(1).median_step_size(), 2);
}

TEST_F(SeriesStoreTest, LongerWindowsHaveLongerPointsAndTheMemoryStopsGrowing) {
  for (int i = 0; i < 9000; ++i) {
    pass(10);
    report(2 * second_);
  }
  EXPECT_EQ(store_.job_points(), 1038);
  for (const auto& [window_s, interval_s, points] :
       {std::tuple(3600, 10, 360), {7200, 60, 120}, {86400, 300, 288}, {999999, 300, 288}}) {
    const v1::SeriesResponse response = read("jobs: 'a' window_s: " + std::to_string(window_s));
    EXPECT_EQ(response.interval_s(), interval_s);
    EXPECT_EQ(response.points(), points);
    EXPECT_THAT(response.jobs(0).median_rate(), Each(FloatNear(2, 1e-3F)));
    EXPECT_EQ(response.jobs(0).median_step(points - 1), 2 * second_);
  }
  const v1::SeriesResponse sparkline = read("jobs: 'a' window_s: 600 points_max: 30 rates_only: true");
  EXPECT_EQ(sparkline.interval_s(), 20);
  EXPECT_EQ(sparkline.jobs(0).median_rate_size(), 30);
  EXPECT_EQ(sparkline.jobs(0).median_step_size(), 0);
}

TEST_F(SeriesStoreTest, AnEndedJobKeepsItsShortPointsForADay) {
  pass(6, [&] { report(second_); });
  pass(7200);
  EXPECT_EQ(read("jobs: 'a'").jobs(0).median_step_size(), 0);
  EXPECT_EQ(text_of(read("jobs: 'a' end_age_s: 7200").jobs(0).median_step()), "1 3 5");
  pass(86400 - 7200);
  store_.add(now(), MemberSample{});
  EXPECT_EQ(store_.jobs(), 1);
  pass(1, [&] { store_.add(now(), MemberSample{}); });
  EXPECT_EQ(store_.jobs(), 0);
}

TEST_F(SeriesStoreTest, ANewJobReplacesOnlyOneThatNoLongerReports) {
  pass(1, [&] { report(1, 0, "ended"); });
  pass(1, [&] {
    for (size_t i = 1; i < SeriesStore::kJobsMax; ++i) report(1, 0, std::to_string(i));
    report(1);
  });
  EXPECT_EQ(rates(), "");
  pass(60);
  report(1);
  report(1, 0, "b");
  const v1::SeriesResponse response = read("jobs: ['a', 'b', 'ended', '1']");
  for (const int i : {0, 1, 2, 3}) EXPECT_EQ(response.jobs(i).median_step().empty(), i == 1 || i == 2) << i;
  EXPECT_EQ(store_.jobs(), SeriesStore::kJobsMax);
}

TEST_F(SeriesStoreTest, APreferredJobOutlastsOthersAndGetsSeriesAtOnce) {
  pass(1, [&] { report(1, 0, "failed"); });
  store_.prefer({"failed", "stalled"});
  pass(70);
  for (size_t i = 0; i < SeriesStore::kJobsMax; ++i) report(1, 0, std::to_string(i));
  report(1, 0, "stalled");
  const v1::SeriesResponse response = read("jobs: ['failed', 'stalled', '0', '499']");
  for (const int i : {0, 1, 2, 3}) EXPECT_EQ(response.jobs(i).median_step().empty(), i >= 2) << i;
  store_.prefer({});
  report(1);
  EXPECT_TRUE(read("jobs: 'failed'").jobs(0).median_step().empty());
}

TEST_F(SeriesStoreTest, PreferredJobsThatNoLongerReportLeaveHalfOfTheRoom) {
  std::set<std::string, std::less<>> failed;
  for (size_t i = 0; i < SeriesStore::kJobsMax; ++i)
    report(1, 0, *failed.insert("f" + std::to_string(i)).first);
  store_.prefer(failed);
  pass(70);
  for (size_t i = 0; i < SeriesStore::kJobsMax; ++i) report(1, 0, std::to_string(i));
  EXPECT_FALSE(read("jobs: '249'").jobs(0).median_step().empty());
  EXPECT_TRUE(read("jobs: '250'").jobs(0).median_step().empty());
}

TEST_F(SeriesStoreTest, AMemberHasRatesQuantilesSizesAndGaps) {
  MemberSample sample{.elections = 1, .old_bytes = 7};
  const auto add = [&] {
    sample.requests = 50 * second_;
    sample.live_bytes = second_;
    store_.add(now(), sample);
  };
  pass(2, add);
  for (int i = 0; i < 98; ++i) sample.writes.add(Duration::micros(150));
  for (int i = 0; i < 2; ++i) sample.writes.add(Duration::micros(1000));
  pass(2, add);
  pass(2);
  sample.elections = 3;
  sample.syncs.add(Duration::seconds(60));
  pass(1, add);
  const v1::MemberSeries member = read("member: true").member();
  EXPECT_EQ(text_of(member.requests_per_s()), "50 50 - 50");
  EXPECT_EQ(text_of(member.latency_p50_ms()), "- 0.15102 - -");
  EXPECT_EQ(text_of(member.latency_p99_ms()), "- 1.2 - -");
  EXPECT_EQ(text_of(member.fsync_p99_ms()), "- - - 6553.6");
  EXPECT_EQ(text_of(member.live_bytes()), "1 3 - 6");
  EXPECT_EQ(text_of(member.old_bytes()), "7 7 - 7");
  EXPECT_EQ(text_of(member.elections()), "1 0 - 2");
}

TEST_F(SeriesStoreTest, EveryAnswerFitsIn100KilobytesOfJson) {
  std::mt19937_64 random(1);
  int64_t step = std::numeric_limits<int64_t>::min() + 1;
  pass(3600, [&] {
    report(step += static_cast<int64_t>(random() >> 14));
    store_.add(now(),
               MemberSample{.requests = static_cast<uint64_t>(second_ * second_), .live_bytes = random()});
  });
  for (const int jobs : {1, 2, 3, 50, 200, 201})
    for (const char* rest :
         {"", "member: true", "rates_only: true", "points_max: 1", "end_age_s: 4294967295"}) {
      std::string request = rest;
      for (int i = 0; i < jobs; ++i) request += " jobs: 'a'";
      const v1::SeriesResponse response = read(request);
      EXPECT_EQ(status_.is_ok(), jobs <= 200);
      EXPECT_EQ(response.points() > 0, jobs <= 200);
      std::string json;
      v3::append_json(json, response);
      EXPECT_LE(json.size(), 100'000) << jobs << " jobs, " << rest;
    }
}

}  // namespace
}  // namespace rallypoint::server
