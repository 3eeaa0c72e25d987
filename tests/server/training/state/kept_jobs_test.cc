// The limits of cluster version 5: ended jobs are bounded in bytes, and queued jobs expire.
#include <gmock/gmock.h>

#include "server/training/state/rally_state.h"
#include "tests/server/training/state/rally_history.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::server {
namespace {

/// A member's state with small limits.
class KeptJobsReplica {
 public:
  using Kind = rendezvous::Kind;
  using Limits = rendezvous::JobBook::Limits;

  KeptJobsReplica(const Limits& limits, ClusterVersion version) : limits_(limits), version_(version) {
    restart();
  }

  rendezvous::Answer apply_bytes(Kind kind, const std::string& request) {
    pass({});
    pb::RallyWrite write;
    write.set_kind(static_cast<uint32_t>(kind));
    write.set_request(request);
    rendezvous::Touched touched;
    return state->apply(write, {now, now.us, 1, version_}, touched);
  }
  void apply(Kind kind, const google::protobuf::Message& request) {
    const Status status = apply_bytes(kind, request.SerializeAsString()).status;
    ASSERT_TRUE(status.is_ok()) << status;
  }
  /// One entry without commands.
  void pass(Duration time) {
    now = now + time;
    rendezvous::Touched touched;
    state->advance({now, now.us, 1, version_}, touched);
  }
  /// Applies entries while a deadline is due, as a leader does. Returns their number.
  int catch_up() {
    int entries = 0;
    for (; state->next_deadline() && *state->next_deadline() <= now && entries < 1000; ++entries) pass({});
    return entries;
  }
  void write_rows() {
    storage::WriteBatch batch;
    if (state != nullptr) state->collect_changes(batch);
    ASSERT_TRUE(engine.write(batch).is_ok());
  }
  void change_version(ClusterVersion to) {
    write_rows();
    state->set_version(version_ = to);
    ASSERT_TRUE(state->load(engine).is_ok());
  }
  void restart() {
    write_rows();
    state = std::make_unique<RallyState>(limits_);
    change_version(version_);
  }

  void submit(const std::string& job) {
    v1::SubmitRequest request;
    request.set_job(job);
    apply(Kind::kSubmit, request);
  }
  void set_param(const std::string& job, size_t bytes) {
    v1::SetParamRequest request;
    request.set_job(job);
    request.set_name("p");
    request.set_value(std::string(bytes, 'x'));
    apply(Kind::kSetParam, request);
  }
  void join(const std::string& run, uint32_t nodes, size_t data_bytes = 0) {
    for (uint32_t i = 0; i < nodes; ++i) {
      v1::JoinRequest request;
      request.set_run(run);
      request.mutable_node()->set_name(std::to_string(i));
      request.mutable_node()->set_incarnation(1);
      request.mutable_node()->set_local_world_size(1);
      request.mutable_node()->set_data(std::string(data_bytes, 'x'));
      request.mutable_config()->set_min_nodes(nodes);
      apply(Kind::kJoin, request);
    }
  }
  void close(const std::string& run, const std::string& reason = {}) {
    pass(Duration::seconds(1));
    v1::CloseRequest request;
    request.set_run(run);
    request.set_reason(reason);
    apply(Kind::kClose, request);
  }
  [[nodiscard]] bool knows(const std::string& job) const { return state->jobs().find(job) != nullptr; }
  [[nodiscard]] const v1::Job& job(const std::string& id) const { return state->jobs().find(id)->row(); }
  uint64_t row_bytes() {
    write_rows();
    uint64_t bytes = 0;
    for (const auto& [key, value] : engine.rows()) bytes += key.size() + value.size();
    return bytes;
  }

  std::unique_ptr<RallyState> state;
  storage::MemoryEngine engine;
  Instant now{1'000'000};

 private:
  Limits limits_;
  ClusterVersion version_;
};

constexpr uint64_t kKeptBytes = 200'000;
constexpr KeptJobsReplica::Limits kKeptLimits{.ended_bytes_max = kKeptBytes};

Duration kept_days(int64_t days) {
  return Duration::seconds(days * 24 * 3600);
}

TEST(KeptJobs, EveryKindOfDataCountsAndTheOldestJobsGo) {
  using Kind = rendezvous::Kind;
  const std::string data(30'000, 'x');
  const std::vector<std::function<void(KeptJobsReplica&, const std::string&)>> ways = {
      [&](auto& replica, const auto& id) { replica.join(id, 1, data.size()), replica.close(id); },
      [&](auto& replica, const auto& id) {
        replica.join(id, 1);
        replica.close(id);
        replica.set_param(id, data.size());
      },
      [&](auto& replica, const auto& id) {
        v1::SubmitRequest request;
        request.set_job(id);
        request.set_data(data);
        replica.apply(Kind::kSubmit, request);
        replica.join(id, 1);
        replica.close(id);
      },
      [&](auto& replica, const auto& id) {
        replica.join(id, 1);
        v1::ReportRequest request;
        request.set_job(id);
        request.set_attempt(replica.job(id).attempt());
        request.mutable_worker()->set_data(data);
        replica.apply(Kind::kReport, request);
        replica.close(id);
      },
      [&](auto& replica, const auto& id) {
        replica.join(id, 1);
        replica.close(id);
        v1::HealthRequest request;
        request.set_run(id);
        request.set_reason(data.substr(0, 4000));
        for (int i = 0; i < 8; ++i)
          request.set_node(std::to_string(i)), replica.apply(Kind::kHealth, request);
      },
  };
  for (size_t way = 0; way < ways.size(); ++way) {
    SCOPED_TRACE(way);
    KeptJobsReplica replica(kKeptLimits, ClusterVersion::k5);
    replica.join("open", 1);
    for (int i = 10; i < 30; ++i) {
      ways[way](replica, std::to_string(i));
      replica.catch_up();
      EXPECT_LE(replica.row_bytes(), kKeptBytes);
    }
    EXPECT_TRUE(replica.knows("open") && replica.knows("28") && replica.knows("29"));
    EXPECT_FALSE(replica.knows("10"));
    EXPECT_EQ(replica.state->runs().size(), replica.state->jobs().size());
  }
}

TEST(KeptJobs, NoMoreJobsGoThanNecessary) {
  KeptJobsReplica replica(kKeptLimits, ClusterVersion::k5);
  uint64_t job_bytes = 0;
  for (int i = 10; i < 40; ++i) {
    replica.join(std::to_string(i), 16);
    replica.close(std::to_string(i));
    replica.catch_up();
    if (job_bytes == 0) job_bytes = replica.state->jobs().ended_bytes();
  }
  EXPECT_EQ(replica.state->jobs().size(), kKeptBytes / job_bytes);
}

TEST(KeptJobs, TheJobThatEndedLastStaysHoweverLargeItIs) {
  KeptJobsReplica replica(kKeptLimits, ClusterVersion::k5);
  replica.join("large", 1);
  replica.set_param("large", 2 * kKeptBytes);
  replica.close("large");
  EXPECT_EQ(replica.catch_up(), 0);
  EXPECT_TRUE(replica.knows("large"));
}

TEST(KeptJobs, TheWordingOfACauseDoesNotCount) {
  const auto bytes_with = [](const std::string& reason) {
    KeptJobsReplica replica(kKeptLimits, ClusterVersion::k5);
    replica.join("job", 2);
    replica.close("job", reason);
    return replica.state->jobs().ended_bytes();
  };
  EXPECT_EQ(bytes_with("short"), bytes_with(std::string(300, 'x')));
}

TEST(KeptJobs, AnUpgradeForgetsTheSurplusInSlices) {
  KeptJobsReplica replica(kKeptLimits, ClusterVersion::k4);
  for (int i = 100; i < 200; ++i) {
    replica.join(std::to_string(i), 32);
    replica.close(std::to_string(i));
  }
  EXPECT_EQ(replica.catch_up(), 0);
  ASSERT_EQ(replica.state->jobs().size(), 100U) << "older members keep them all";
  const rendezvous::Run* newest = replica.state->runs().find("199");
  replica.write_rows();
  replica.state->set_version(ClusterVersion::k5);
  ASSERT_TRUE(replica.state->load(storage::MemoryEngine()).is_ok());
  ASSERT_EQ(replica.state->runs().find("199"), newest) << "the upgrade reads no rows of runs";

  replica.change_version(ClusterVersion::k4);
  replica.change_version(ClusterVersion::k5);
  replica.pass({});
  EXPECT_THAT(replica.state->jobs().size(), testing::AllOf(testing::Gt(70U), testing::Lt(100U)));
  replica.restart();
  EXPECT_LT(replica.catch_up(), 10);
  EXPECT_LE(replica.state->jobs().ended_bytes(), kKeptBytes);
  EXPECT_TRUE(replica.knows("199"));
}

TEST(KeptJobs, AClosedRunThatFoundNoRoomForAJobIsForgottenToo) {
  KeptJobsReplica replica({.jobs_max = 1}, ClusterVersion::k4);
  replica.join("open", 1);
  replica.join("before", 1);
  replica.close("before");
  replica.pass(kept_days(8));
  ASSERT_NE(replica.state->runs().find("before"), nullptr);
  replica.change_version(ClusterVersion::k5);
  replica.join("after", 1);
  replica.close("after");
  replica.pass(kept_days(8));
  EXPECT_EQ(replica.state->runs().size(), 1U);
}

TEST(KeptJobs, AQueuedJobFailsThirtyDaysAfterItsLastUse) {
  KeptJobsReplica replica({}, ClusterVersion::k5);
  for (const char* id : {"unused", "submitted again", "written", "joined"}) replica.submit(id);
  replica.pass(kept_days(30));
  EXPECT_EQ(replica.job("unused").state(), v1::JOB_QUEUED);
  replica.submit("submitted again");
  replica.set_param("written", 1);
  replica.join("joined", 1);
  replica.restart();
  replica.now = replica.now + Duration::seconds(3600);
  EXPECT_EQ(replica.catch_up(), 1) << "a deadline makes the leader write an entry";
  EXPECT_EQ(replica.job("unused").state(), v1::JOB_FAILED);
  EXPECT_THAT(replica.job("unused").cause(), testing::HasSubstr("no agent joined it"));
  v1::SubmitRequest again;
  again.set_job("unused");
  EXPECT_THAT(replica.apply_bytes(rendezvous::Kind::kSubmit, again.SerializeAsString()).status.message(),
              testing::HasSubstr("start its agents, or choose another id"));
  replica.pass(kept_days(29));
  EXPECT_FALSE(replica.knows("unused"));
  EXPECT_EQ(replica.job("written").state(), v1::JOB_QUEUED);
  EXPECT_EQ(replica.job("submitted again").state(), v1::JOB_QUEUED);
  replica.pass(kept_days(2));
  EXPECT_EQ(replica.job("written").state(), v1::JOB_FAILED);
  EXPECT_EQ(replica.job("joined").state(), v1::JOB_RUNNING);
  replica.join("written", 1);
  EXPECT_EQ(replica.job("written").state(), v1::JOB_RUNNING) << "a late launch still works";
}

TEST(KeptJobs, JobsThatWereQueuedBeforeTheUpgradeGetTheWholeTime) {
  KeptJobsReplica replica({}, ClusterVersion::k4);
  for (int i = 0; i < 600; ++i) replica.submit(std::to_string(i));
  replica.pass(kept_days(100));
  replica.write_rows();
  const auto rows_of_version_4 = replica.engine.rows();
  replica.change_version(ClusterVersion::k5);
  EXPECT_EQ(replica.catch_up(), 3) << "in slices";
  replica.pass(kept_days(29));
  replica.change_version(ClusterVersion::k4);
  replica.pass(kept_days(100));
  replica.write_rows();
  EXPECT_EQ(replica.engine.rows(), rows_of_version_4) << "a downgrade restores the rows";
  replica.change_version(ClusterVersion::k5);
  replica.catch_up();
  replica.pass(kept_days(31));
  replica.catch_up();
  for (int i = 0; i < 600; ++i) ASSERT_EQ(replica.job(std::to_string(i)).state(), v1::JOB_FAILED);
}

TEST(KeptJobs, ARestartedReplicaForgetsTheSameJobsOverUpgradesAndDowngrades) {
  for (uint64_t seed = 1; seed <= 30 && !HasFailure(); ++seed) {
    SCOPED_TRACE(seed);
    Random random(seed);
    RallyHistory history(seed);
    const KeptJobsReplica::Limits limits{.jobs_max = random.between(1, 4), .ended_bytes_max = 10'000};
    KeptJobsReplica steady(limits, ClusterVersion::k4), restarted(limits, ClusterVersion::k4);
    for (int i = 0; i < 300 && !HasFailure(); ++i) {
      const Duration pause = random.chance(1, 60) ? kept_days(20) : Duration::micros(history.pause_us());
      steady.now = restarted.now = steady.now + pause;
      const RallyHistory::Command command = history.next();
      const rendezvous::Answer answer = steady.apply_bytes(command.kind, command.request);
      EXPECT_EQ(restarted.apply_bytes(command.kind, command.request).response, answer.response);
      if (answer.what == rendezvous::Answer::What::kDone && answer.status.is_ok())
        history.answered(command.kind, answer.response);
      if (random.chance(1, 25)) {
        const auto to = random.chance(2, 3) ? ClusterVersion::k5 : ClusterVersion(random.between(2, 4));
        steady.change_version(to);
        restarted.change_version(to);
      }
      if (random.chance(1, 5)) restarted.restart();
      steady.state->runs().check_invariants();
      EXPECT_EQ(steady.state->digest(), restarted.state->digest());
      EXPECT_EQ(steady.state->next_deadline(), restarted.state->next_deadline());
      EXPECT_EQ(steady.state->jobs().ended_bytes(), restarted.state->jobs().ended_bytes());
    }
  }
}

}  // namespace
}  // namespace rallypoint::server
