// Which writes fit into quotas and into the limits of the cluster.
#include "server/state/space_rules.h"

#include <functional>

#include "server/training/state/training_state.h"
#include "tests/server/node/requests/requests_fixture.h"
#include "tests/server/state/quota_support.h"
#include "tests/support/training_limits.h"

namespace rallypoint::server::quota_test {
namespace {

using testing::HasSubstr;

class SpaceRulesTest : public testing::Test, protected StateReplica {
 protected:
  void must(const pb::Command& command) { ASSERT_EQ(write(command), Status::ok()); }
  std::string refusal(const pb::Command& command) {
    const Status status = write(command);
    EXPECT_EQ(status.code(), Code::kResourceExhausted) << status;
    return status.message();
  }
  /// Repeats the write with new names until it is refused, and returns the refusal.
  std::string fill(const std::function<pb::Command(const std::string&)>& make, int writes_max = 500) {
    for (int i = 0; i < writes_max; ++i) {
      const Status status = write(make(std::to_string(i)));
      if (!status.is_ok()) return status.message();
    }
    return "nothing was refused";
  }
};

TEST_F(SpaceRulesTest, AFullQuotaAllowsDeletesAndACompactionFreesItsOldRevisions) {
  must(grant(1));
  must(put("/a/leased", 1, " lease: 1"));
  must(set_quota("/a/", "bytes: 10000"));
  EXPECT_THAT(fill([](auto) { return put("/a/x", 1000); }),
              testing::ContainsRegex("quota of the prefix '/a/' is exceeded.*next compaction frees"));
  must(put("/b/x", 100'000));
  must(set_quota("/a/", "bytes: 100"));
  must(revoke(1));
  must(erase("/a/x"));
  refusal(put("/a/x", 1));
  must(put("/b/x", 1));
  must(compact(revision()));
  EXPECT_EQ(use("/a/"), SpaceUse());
  EXPECT_TRUE(machine->v3().keyspace().has_rows_to_delete());
}

TEST_F(SpaceRulesTest, OnlyTheTakenBranchesOfATransactionCountAndAllOrNothingIsWritten) {
  must(set_quota("/a/", "keys: 2"));
  must(put("/a/1", 1));
  const std::string two_puts = "{request_txn {success {request_put {key: '/a/2'}}}} ";
  refusal(
      txn("success {request_put {key: '/b'}} success " + two_puts + "success {request_put {key: '/a/3'}}"));
  EXPECT_EQ(revision(), 2);
  must(put("/a/2", 1));
  must(put("/a/2", 2));
  must(txn("success {request_delete_range {key: '/a/1'}} failure {request_put {key: '/a/4'}}"));
}

TEST_F(SpaceRulesTest, APutThatKeepsItsValueCountsThatValue) {
  must(put("/a/x", 6000));
  must(put("/b/x", 6000));
  must(set_quota("/a/", "bytes: 10000"));
  refusal(put("/a/x", 0, " ignore_value: true"));
  bytes_max = 15'000;
  EXPECT_EQ(refusal(put("/b/x", 0, " ignore_value: true")), "etcdserver: mvcc: database space exceeded");
}

TEST_F(SpaceRulesTest, AWriteMustFitIntoEachOfNestedQuotas) {
  must(set_quota("/a/", "keys: 3"));
  must(set_quota("/a/b/", "keys: 1"));
  must(set_quota("/a/c/", "keys: 100"));
  EXPECT_THAT(fill([](auto name) { return put("/a/b/" + name, 1); }),
              HasSubstr("'/a/b/' is exceeded: 1 of 1 keys"));
  EXPECT_THAT(fill([](auto name) { return put("/a/c/" + name, 1); }),
              HasSubstr("'/a/' is exceeded: 3 of 3 keys"));
  EXPECT_THAT(refusal(put("/a/d", 1)), HasSubstr("'/a/'"));
}

TEST_F(SpaceRulesTest, V2DirectoriesCountAndSmallerValuesAlwaysFit) {
  must(set_quota("/a/", "keys: 3"));
  refusal(v2_put("/a/b/c/d", 1));
  must(v2_put("/a/b/c", 1000));
  refusal(v2_post("/a/b"));
  must(set_quota("/a/", "bytes: 1"));
  refusal(v2_put("/a/b/c", 1001));
  EXPECT_EQ(write(v2_write({.path = "/a/missing", .prev_exist = true})).code(), Code::kUnknown)
      << "its own error";
  must(v2_put("/a/b/c", 999));
  must(v2_erase("/a"));
  EXPECT_EQ(use("/a/"), SpaceUse());
}

TEST_F(SpaceRulesTest, TheV2HistoryKeepsAtMost64MiB) {
  for (int i = 0; i < 5; ++i) must(v2_put("/x", 10 << 20));
  EXPECT_EQ(machine->tree().history().events().size(), 3U);
}

using Filler = std::function<pb::Command(const std::string&)>;

std::vector<Filler> job_fillers() {
  return {[](auto name) { return set_param("a", name, "value: " + text_of_size(2000)); },
          [](auto name) { return report("a", 1, std::stoul(name), 2000); },
          [](auto name) { return arrive("a", 1, name + std::string(2000, 'p')); },
          [](auto name) { return join("a", "node" + name, 0, 2000); },
          [](auto name) { return join("a" + name, "n", 0, 2000); },
          [](auto name) { return submit("a" + name, 2000); },
          [](auto name) { return move_job("a", std::stoi(name) % 2 == 0 ? "CHECKPOINTING" : "RUNNING"); }};
}

TEST_F(SpaceRulesTest, EveryWriteOfJobsAndStoresMeetsTheQuota) {
  std::vector<Filler> fillers = job_fillers();
  const std::string value = "keys: 'k' values: " + text_of_size(2000);
  fillers.emplace_back([](auto name) { return store_set("a" + name, "k", 1); });
  fillers.emplace_back(
      [](auto name) { return store("a", "ADD", "attempt: 1 amount: 1 keys: '" + name + "'"); });
  fillers.emplace_back([&](auto) { return store("a", "APPEND", value); });
  fillers.emplace_back([&](auto) { return store("a", "QUEUE_PUSH", value); });
  fillers.emplace_back([&](auto name) { return store("a" + name, "ATTACH", "keys: 'p' values: 'q'"); });
  fillers.emplace_back([](auto name) {
    return store("a", "CACHE", "attempt: 1 keys: '" + std::string(std::stoul(name) + 1, 'z') + "'");
  });
  for (size_t i = 0; i < fillers.size(); ++i) {
    SCOPED_TRACE(i);
    StateReplica::operator=(StateReplica());
    must(set_quota("/rallypoint/jobs/a", "bytes: 40000"));
    must(join("a", "n"));
    EXPECT_THAT(fill(fillers[i]), HasSubstr("the quota of the prefix '/rallypoint/jobs/a' is exceeded"));
    EXPECT_LT(use("/rallypoint/jobs/a").bytes, 60'000);
    must(join("b", "n"));
    must(store("a", "CLEAR"));
    must(move_job("a", "CANCELLED"));
  }
}

TEST_F(SpaceRulesTest, WithoutAQuotaJobsAndV2KeysMeetTheLimitOfTheMember) {
  for (const Filler& filler : job_fillers()) {
    StateReplica::operator=(StateReplica());
    bytes_max = 40'000;
    must(join("a", "n"));
    EXPECT_THAT(fill(filler), HasSubstr("out of space: the jobs that have not ended"));
  }
  EXPECT_THAT(fill([](auto name) { return v2_put("/" + name, 2000); }), HasSubstr("the v2 keys take"));
  must(put("k", 2000));
}

TEST_F(SpaceRulesTest, AJobAtItsQuotaGoesOnAndItsEndFreesEverything) {
  const std::string prefix = "/rallypoint/jobs/a";
  must(join("a", "n"));
  must(report("a", 1, 0, 100));
  must(set_param("a", "p", "value: " + text_of_size(50'000)));
  must(set_quota(prefix, "jobs: 1"));
  must(set_quota(prefix, "bytes: " + std::to_string(use(prefix).bytes)));
  must(report("a", 1, 0, 100));
  must(join("a", "n", 1));
  must(set_quota(prefix, "bytes: -1"));
  EXPECT_THAT(refusal(submit("a2")), HasSubstr("1 of 1 jobs"));
  must(move_job("a", "CANCELLED"));
  EXPECT_EQ(use(prefix), (SpaceUse{.ended_jobs = 1, .ended_bytes = use(prefix).ended_bytes}));
  must(set_quota(prefix, "bytes: 50000"));
  refusal(set_param("a", "q", "value: 'x'"));
  refusal(rally<v1::ReopenRequest>(Kind::kReopen, "run: 'a'"));
}

/// Adds a field that no release knows to the config of a request.
template <class Request>
pb::Command with_large_config(pb::Command command) {
  Request request;
  EXPECT_TRUE(request.ParseFromString(command.rally_write().request()));
  EXPECT_TRUE(request.mutable_config()->MergeFromString("\xa2\x06\xa0\x1f" + std::string(4000, 'x')));
  command.mutable_rally_write()->set_request(request.SerializeAsString());
  return command;
}
pb::Command enlarge_config() {
  return with_large_config<v1::ConfigureRequest>(rally<v1::ConfigureRequest>(Kind::kConfigure, "run: 'a'"));
}
pb::Command second_agent(size_t address_bytes, const std::string& more = "") {
  return rally<v1::JoinRequest>(Kind::kJoin,
                                "run: 'a' node {name: 'n' incarnation: 8 local_world_size: 1 address: " +
                                    text_of_size(address_bytes) + "} " + more);
}

TEST_F(SpaceRulesTest, AllThatAClientAddsToANodeCounts) {
  must(set_quota("", "jobs: 1"));
  must(join("a", "n"));
  for (const pb::Command& command :
       {second_agent(4000), with_large_config<v1::JoinRequest>(second_agent(4000)),
        rally<v1::PromiseRequest>(Kind::kPromise,
                                  "run: 'a' node: 'n' for_ms: 9 reason: " + text_of_size(4000))}) {
    const int64_t before = use("").bytes;
    must(command);
    EXPECT_GE(use("").bytes, before + 4000);
  }
}

TEST_F(SpaceRulesTest, AClosedRunCannotOutgrowItsQuota) {
  const Filler add_node = [](auto name) {
    return rally<v1::HealthRequest>(Kind::kHealth, "run: 'a' node: '" + name + "'");
  };
  for (const Filler& filler : {add_node, Filler([](auto) { return enlarge_config(); })}) {
    StateReplica::operator=(StateReplica());
    must(set_quota("/rallypoint/jobs/a", "bytes: 40000"));
    must(join("a", "n"));
    must(move_job("a", "CANCELLED"));
    EXPECT_THAT(fill(filler), HasSubstr("is exceeded"));
  }
}

TEST_F(SpaceRulesTest, CausesAndKeptErrorsQuoteLittleOfARequest) {
  must(join("a", "n"));
  must(second_agent(100'000, "take_over: true"));
  EXPECT_LT(rally_of(*machine).jobs().find("a")->history({}).ByteSizeLong(), 5000U);
  pb::Command leave = rally<v1::LeaveRequest>(Kind::kLeave, "run: 'a' node: " + text_of_size(100'000));
  leave.mutable_rally_write()->set_idempotency_key("k");
  EXPECT_EQ(write(leave).code(), Code::kNotFound);
  const Status kept = write(leave);
  EXPECT_EQ(kept.code(), Code::kNotFound);
  EXPECT_LT(kept.message().size(), 5000U);
}

TEST_F(SpaceRulesTest, LongCausesTakeNoMoreThanTheyCount) {
  const std::string text = text_of_size(4096);
  const Filler checkpoint = [&](auto number) {
    return move_job("a", (std::stoi(number) % 2 == 0 ? "CHECKPOINTING cause: " : "RUNNING cause: ") + text);
  };
  const Filler fail = [&](auto number) {
    if (std::stoi(number) % 2 == 1) return join("a", "n", round("a"));
    return rally<v1::FailRequest>(
        Kind::kFail, "run: 'a' node: 'n' round: " + std::to_string(round("a")) + " reason: " + text);
  };
  const Filler leave = [&](auto number) {
    const std::string node = std::to_string(std::stoi(number) / 2);
    if (std::stoi(number) % 2 == 0) return join("a", node);
    return rally<v1::LeaveRequest>(Kind::kLeave,
                                   "run: 'a' incarnation: 7 node: '" + node + "' reason: " + text);
  };
  for (const Filler& filler : {checkpoint, fail, leave}) {
    StateReplica::operator=(StateReplica());
    must(set_quota("", "bytes: 100000"));
    must(join("a", "n"));
    EXPECT_THAT(fill(filler), HasSubstr("is exceeded"));
    const SpaceUse counted = use("");
    reopen();
    EXPECT_EQ(use(""), counted);
    int64_t stored = 0;
    for (const auto& [key, value] : engine->rows()) stored += std::ssize(key) + std::ssize(value);
    EXPECT_LE(stored, counted.bytes);
  }
}

TEST_F(SpaceRulesTest, TheLighthousesOfATeamDisplaceOnlyItsOwn) {
  must(set_quota("/rallypoint/jobs/a", "jobs: 1"));
  const auto record = [&](const std::string& job) {
    now = now + Duration::millis(1);
    must(rally<v1::QuorumRecord>(Kind::kQuorumRecord,
                                 "job: '" + job + "' term: 1 replica_ids: " + text_of_size(1 << 20)));
  };
  record("b");
  for (int i = 0; i < 17; ++i) record("a" + std::to_string(i));
  const rendezvous::LighthouseBook& book = rally_of(*machine).lighthouses();
  EXPECT_NE(book.find("b"), nullptr);
  EXPECT_EQ(book.find("a13"), nullptr);
  EXPECT_NE(book.find("a14"), nullptr);
}

TEST_F(SpaceRulesTest, AKeptAnswerCountsTheRunThatItShows) {
  must(join("a", "n"));
  for (int i = 0; i < 250; ++i) must(enlarge_config());
  pb::Command close = rally<v1::CloseRequest>(Kind::kClose, "run: 'a'");
  for (int i = 0; i < 80; ++i) {
    close.mutable_rally_write()->set_idempotency_key(std::to_string(i));
    must(close);
  }
  EXPECT_LT(machine->v3().kept_answers().size(), 70U) << "each has 1 MB";
}

TEST_F(SpaceRulesTest, TheQuotaWithTheMostEndedJobsLosesItsOwn) {
  using Limits = rendezvous::JobBook::Limits;
  for (const Limits& limits : {Limits{.ended_max = 10}, Limits{.ended_bytes_max = 90'000}}) {
    StateSettings settings;
    settings.make_service = training_with(limits);
    StateReplica::operator=(StateReplica(settings));
    for (const char* prefix : {"/rallypoint/jobs/a", "/rallypoint/jobs/ab", "/rallypoint/jobs/b"})
      must(set_quota(prefix, "jobs: 1"));
    const auto run_job = [&](const std::string& id) {
      must(join(id, "n"));
      must(move_job(id, "CANCELLED"));
    };
    const std::vector<std::string> others = {"ab1", "b1", "b2", "c1"};
    for (const std::string& id : others) run_job(id);
    for (int i = 10; i < 50; ++i) {
      run_job("ax" + std::to_string(i));
      if (i == 30) reopen();
    }
    const rendezvous::JobBook& jobs = rally_of(*machine).jobs();
    for (const std::string& id : others) EXPECT_NE(jobs.find(id), nullptr) << id;
    EXPECT_EQ(jobs.find("ax35"), nullptr);
    EXPECT_NE(jobs.find("ax49"), nullptr);
  }
}

TEST_F(SpaceRulesTest, OnlyRootSetsQuotas) {
  add_teams();
  log_in("vision");
  EXPECT_EQ(write(set_quota("vision-", "keys: 1")).code(), Code::kPermissionDenied);
  log_in("root");
  must(set_quota("/vision/", "keys: 1"));
}

TEST_F(SpaceRulesTest, TheLastThousandStoresAreForUsersWhoHoldFew) {
  add_teams();
  log_in("vision");
  EXPECT_THAT(fill([](auto name) { return store_set("vision-" + name, "k", 1); }, 20'000),
              HasSubstr("has 19000 of at most 20000 worker stores, and the last 1000 are kept"));
  must(store_set("vision-0", "other", 1));
  must(join("vision-job", "n"));
  log_in("speech");
  EXPECT_THAT(fill([](auto name) { return store_set("speech-" + name, "k", 1); }), HasSubstr("has 19100 of"));
  log_in("root");
  must(store_set("other", "k", 1));
}

TEST_F(SpaceRulesTest, AUserGetsHalfOfTheLeasesAndTheLastAreForThoseWhoHoldFew) {
  StateSettings settings;
  settings.v3.leases_max = 400;
  StateReplica::operator=(StateReplica(settings));
  add_teams();
  log_in("vision");
  EXPECT_THAT(fill([](auto id) { return grant(1000 + std::stoul(id)); }),
              HasSubstr("the user 'vision' has 200 leases"));
  reopen();
  refusal(grant(1));
  log_in("root");
  for (uint64_t id = 1; id <= 180; ++id) must(grant(id));
  log_in("speech");
  EXPECT_THAT(fill([](auto id) { return grant(2000 + std::stoul(id)); }),
              HasSubstr("has 382 of at most 400"));
  must(revoke(2000));
  must(grant(2000));
  log_in("root");
  EXPECT_THAT(fill([](auto id) { return grant(3000 + std::stoul(id)); }),
              HasSubstr("400 leases, which is the most"));
}

/// The keyspace has room for one put of 2000 bytes.
class FullKeyspaceTest : public RequestsTest {
 protected:
  FullKeyspaceTest() { small.set_incarnation(kIncarnation); }
  static Requests::Limits small_limits() {
    Requests::Limits limits;
    limits.v3.quota_bytes = 2100;
    return limits;
  }
  void apply_proposals(ClusterVersion raise_to = ClusterVersion::k1) {
    Effects effects;
    const raft::Entry entry{Term(1), machine->applied().index + 1, raft::EntryKind::kCommand,
                            encode_entry({now, 0}, small.take_proposals(now), raise_to)};
    ASSERT_EQ(machine->apply(entry, effects), Status::ok());
    small.applied(effects, *machine, now, at());
    small.flush();
  }
  /// Returns the error, after all that follows from the request has been applied.
  std::string send(Request request) {
    std::vector<Request> batch;
    batch.push_back(std::move(request));
    now = now + Duration::seconds(2);
    small.take(std::move(batch), *machine, now, {}, at());
    apply_proposals();
    apply_proposals();
    const auto* status = std::get_if<Status>(&sink.replies.back().body);
    return status == nullptr ? "" : status->message();
  }
  std::string send_put(const std::string& idempotency_key, Duration first_sent) {
    V3Write write = v3_write(sink, V3WriteKind::kPut, etcdserverpb::PutRequest());
    write.message = Bytes::copy_of(put("/a/x", 2000).v3_write().request());
    write.idempotency_key = idempotency_key;
    write.session.first_sent = first_sent;
    return send(std::move(write));
  }
  void expect_only_a_true_retry_to_pass() {
    EXPECT_EQ(send_put("first", {}), "");
    EXPECT_EQ(send_put("new", Duration::millis(1)), "etcdserver: mvcc: database space exceeded");
    EXPECT_TRUE(machine->v3().has_alarm(etcdserverpb::NOSPACE));
    EXPECT_EQ(send_put("", Duration::millis(1)), "etcdserver: mvcc: database space exceeded");
    EXPECT_EQ(send_put("first", Duration::millis(1)), "");
    EXPECT_EQ(machine->v3().keyspace().revision(), 2);
  }

  Requests small{kSelf, small_limits()};
};

TEST_F(FullKeyspaceTest, AWriteThatCallsItselfARetryIsRefused) {
  apply_proposals(ClusterVersion::k5);
  expect_only_a_true_retry_to_pass();
}

TEST_F(FullKeyspaceTest, AWriteThatCallsItselfARetryIsRefusedBelowVersion5) {
  apply_proposals(ClusterVersion::k4);
  expect_only_a_true_retry_to_pass();
}

TEST_F(FullKeyspaceTest, APutThatItsQuotaRefusesRaisesNoAlarm) {
  apply_proposals(ClusterVersion::k5);
  EXPECT_EQ(send_put("", {}), "");
  RallyCall call;
  call.call = {&sink, ++token};
  call.kind = Kind::kSetQuota;
  call.message = Bytes::copy_of(set_quota("/a/", "bytes: 2100").rally_write().request());
  call.logged = true;
  EXPECT_EQ(send(std::move(call)), "");
  EXPECT_THAT(send_put("", {}), HasSubstr("the quota of the prefix '/a/'"));
  EXPECT_FALSE(machine->v3().has_alarm(etcdserverpb::NOSPACE));
}

}  // namespace
}  // namespace rallypoint::server::quota_test
