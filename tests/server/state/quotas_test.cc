// The counted use of quotas equals a recount, whenever a member restarts or deletes compacted rows.
#include <map>

#include "raft/base/random.h"
#include "server/training/state/training_state.h"
#include "storage/mvcc/row.h"
#include "storage/v2/v2_node.h"
#include "tests/server/state/quota_support.h"
#include "tests/support/training_limits.h"

namespace rallypoint::server::quota_test {
namespace {

const std::vector<std::string> kPrefixes = {"",
                                            "/",
                                            "/a",
                                            "/a/",
                                            "/a/b",
                                            "/a/b/",
                                            "/b/",
                                            "b",
                                            "/rallypoint/",
                                            "/rallypoint/jobs/a",
                                            "/rallypoint/jobs/ab"};
const std::vector<std::string> kPaths = {"/a", "/a/b", "/a/b/c", "/a/bc/d", "/a-", "/ab/c", "/b/x", "/b/_y"};
const std::vector<std::string> kRuns = {"a", "ab", "abc", "b"};

class RandomWrites {
 public:
  RandomWrites(uint64_t seed, const StateReplica& replica) : random_(seed), replica_(replica) {}

  pb::Command next() {
    const uint64_t kind = random_.below(20);
    if (kind < 2) return quota_change();
    return kind < 8 ? key_write() : kind < 12 ? path_write() : kind < 17 ? job_write() : store_write();
  }

 private:
  std::string pick(const std::vector<std::string>& from) { return from[random_.below(from.size())]; }
  std::string number(uint64_t bound) { return std::to_string(random_.below(bound)); }
  size_t size() { return random_.below(600); }
  std::string value() { return text_of_size(size()); }

  pb::Command quota_change() {
    const std::string& prefix = pick(kPrefixes);
    const uint64_t kind = random_.below(6);
    if (kind < 2) return set_quota(prefix, kind == 0 ? "remove: true" : "bytes: -1 keys: -1 jobs: -1");
    if (kind == 2) return set_quota(prefix, "keys: " + number(60));
    if (kind == 3) return set_quota(prefix, "jobs: " + number(6));
    return set_quota(prefix, "bytes: " + number(90'000));
  }
  pb::Command key_write() {
    const std::string key = random_.chance(1, 8) ? "b" : pick(kPaths);
    const std::string put_again = "success {request_put {key: '" + key + "' value: " + value() + "}} ";
    const size_t bytes = size();
    switch (random_.below(10)) {
      case 0:
        return erase(key, random_.chance(1, 2) ? "/b" : "");
      case 1:
        return compact(replica_.revision() - static_cast<int64_t>(random_.below(5)));
      case 2:
        return grant(1 + random_.below(2), 3);
      case 3:
        return revoke(1 + random_.below(2));
      case 4:
        return put(key, bytes, " lease: " + number(3));
      case 5:
        return put(key, 0, " ignore_value: true");
      case 6:  // It changes one key three times in one revision.
        return txn(put_again + "success {request_delete_range {key: '/a' range_end: '\\0'}} " + put_again);
      default:
        return put(key, bytes);
    }
  }
  pb::Command path_write() {
    const std::string& path = pick(kPaths);
    switch (random_.below(7)) {
      case 0:
        return v2_erase(path);
      case 1:
        return v2_post(path);
      case 2:
        return v2_write({.path = path, .dir = true, .ttl_s = 5});
      case 3:
        return v2_write({.path = path, .refresh = true, .ttl_s = 3});
      default:
        return v2_put(path, size());
    }
  }
  pb::Command job_write() {
    const std::string& run = pick(kRuns);
    const std::string name = "n" + number(3), named = "run: '" + run + "' ";
    const size_t bytes = size();
    const std::string attempt = "job: '" + run + "' attempt: " + std::to_string(replica_.attempt(run));
    switch (random_.below(16)) {
      case 0:
        return rally<v1::SubmitRequest>(Kind::kSubmit, "job: '" + run + "' keep_ms: 9000 data: " + value());
      case 1:
        return move_job(run, pick({"CANCELLED", "CHECKPOINTING", "RUNNING"}));
      case 2:
        return set_param(run, name, "erase: true");
      case 3:
      case 4:
        return set_param(run, name, "value: " + value());
      case 5:
        return arrive(run, replica_.attempt(run), name);
      case 6:
      case 7:
        return report(run, replica_.attempt(run), random_.below(3), bytes);
      case 8:
        return rally<v1::LeaveRequest>(Kind::kLeave, named + "node: '" + name + "' finished: " + number(2));
      case 9:
        return rally<v1::FailRequest>(
            Kind::kFail, named + "node: '" + name + "' round: " + std::to_string(replica_.round(run)));
      case 10:
        return rally<v1::ReopenRequest>(Kind::kReopen, named);
      case 11:
        return rally<v1::EvidenceRequest>(
            Kind::kEvidence,
            attempt + " node: '" + name + "' " + pick({"suspects: true", "inquiry: 1 evidence {}"}));
      default:
        return join(run, name, random_.chance(1, 2) ? replica_.round(run) : 0, bytes);
    }
  }
  pb::Command store_write() {
    const std::string& run = pick(kRuns);
    const std::string attempt =
        "attempt: " + std::to_string(random_.chance(1, 2) ? replica_.attempt(run) : 0);
    const std::string key = attempt + " keys: 'k" + number(3) + "'";
    if (random_.chance(1, 12)) return store(run, "CLEAR", attempt);
    if (random_.chance(1, 3)) return store(run, pick({"DELETE", "QUEUE_POP", "CACHE"}), key);
    const std::string operation = pick({"SET", "APPEND", "QUEUE_PUSH", "ATTACH", "DETACH"});
    return store(run, operation, key + " values: " + value());
  }

  Random random_;
  const StateReplica& replica_;
};

/// Counts the v3 keys from the rows of the engine, and the v2 keys by a walk over the whole tree.
SpaceUse recount_keys(const StateReplica& replica, const std::string& prefix) {
  const int64_t compacted = replica.machine->v3().keyspace().compacted();
  SpaceUse use;
  std::map<std::string, int64_t> replaced_at;
  for (auto row = replica.engine->rows().rbegin(); row != replica.engine->rows().rend(); ++row) {
    const auto name = mvcc::parse_row_key(row->first);
    const std::string key(name ? mvcc::parse_pair(row->second)->key : "");
    if (!name || !key.starts_with(prefix)) continue;
    const auto bytes = static_cast<int64_t>(row->first.size() + row->second.size());
    const int64_t next = std::exchange(replaced_at[key], name->revision.main);
    if (name->is_delete ? name->revision.main >= compacted : next == 0 || next > compacted)
      use.bytes += bytes;
    if (!name->is_delete && next == 0) use += {.bytes = Quotas::tombstone_bytes_max(key), .keys = 1};
  }
  replica.machine->tree().walk("/", [&](const v2::Node& node) {
    if ((node.path + "/").starts_with(prefix)) use += v2::Tree::use_of(node);
    return v2::Tree::Step::kNext;
  });
  return use;
}

void expect_same_use(const StateReplica& steady, const StateReplica& restarted) {
  for (const auto& [prefix, quota] : steady.machine->quotas().all()) {
    const SpaceUse other = restarted.use(prefix);
    for (const QuotaResource& resource : kQuotaResources)
      ASSERT_EQ(quota.use.*resource.amount, other.*resource.amount) << resource.name << " of " << prefix;
    ASSERT_EQ(quota.use, other) << "the ended jobs of " << prefix;
    ASSERT_EQ(quota.old_bytes(), restarted.machine->quotas().all().at(prefix).old_bytes()) << prefix;
    const bool covers_runs = prefix.size() < 2 ? prefix != "b" : prefix.starts_with("/r");
    if (covers_runs) continue;
    ASSERT_EQ(quota.use.bytes, recount_keys(restarted, prefix).bytes) << prefix;
    ASSERT_EQ(quota.use.keys, recount_keys(restarted, prefix).keys) << prefix;
  }
  ASSERT_EQ(steady.machine->tree().bytes(), restarted.machine->tree().bytes());
  ASSERT_EQ(steady.machine->tree().history().bytes(), restarted.machine->tree().history().bytes());
  ASSERT_EQ(rally_of(*steady.machine).jobs().open_bytes(), rally_of(*restarted.machine).jobs().open_bytes());
  ASSERT_EQ(rally_of(*steady.machine).store().use(), rally_of(*restarted.machine).store().use());
  ASSERT_EQ(steady.machine->digest(), restarted.machine->digest());
}

TEST(Quotas, TheCountedUseEqualsARecountAndAllMembersDecideAlike) {
  int refusals = 0;
  for (uint64_t seed = 1; seed <= 12; ++seed) {
    StateSettings settings;
    if (seed % 2 == 0) settings.make_service = training_with({.ended_max = 2, .ended_bytes_max = 20'000});
    // The first never restarts and keeps its compacted rows.
    StateReplica steady(settings), restarted(settings);
    steady.bytes_max = restarted.bytes_max = seed % 3 == 0 ? 6000 : 0;
    RandomWrites writes(seed, steady);
    Random random(seed + 1000);
    for (int step = 0; step < 500; ++step) {
      SCOPED_TRACE("seed " + std::to_string(seed) + ", step " + std::to_string(step));
      const pb::Command command = writes.next();
      std::map<std::string, int64_t> allowed;
      for (const auto& [prefix, quota] : steady.machine->quotas().all())
        allowed[prefix] = std::max(quota.use.bytes, quota.limit.bytes);
      const Status status = steady.write(command);
      ASSERT_EQ(restarted.write(command), status);
      refusals += status.code() == Code::kResourceExhausted ? 1 : 0;
      for (const auto& [prefix, bytes] : allowed)
        ASSERT_TRUE(command.has_rally_write() || steady.use(prefix).bytes <= bytes) << prefix;
      if (random.chance(1, 10)) {
        const Duration time = Duration::seconds(random.chance(1, 10) ? 1000 : 2);
        steady.now = restarted.now = steady.now + time;
        steady.apply({});
        restarted.apply({});
      }
      if (random.chance(1, 4)) {
        ASSERT_TRUE(restarted.machine->compact_slice(random.between(1, 4)).is_ok());
      }
      if (!random.chance(1, 10)) continue;
      restarted.reopen();
      ASSERT_NO_FATAL_FAILURE(expect_same_use(steady, restarted));
    }
  }
  EXPECT_GT(refusals, 200);
  EXPECT_LT(refusals, 3000);
}

TEST(Quotas, TheyAreInTheDigestAndADowngradeFromVersion5RemovesThem) {
  StateReplica with, without;
  ASSERT_EQ(with.write(set_quota("/a/", "keys: 0")), Status::ok());
  ASSERT_EQ(without.write(set_quota("/a/", "remove: true")).code(), Code::kNotFound);
  EXPECT_NE(with.machine->digest(), without.machine->digest());
  for (StateReplica* replica : {&with, &without}) {
    ASSERT_EQ(replica->write(downgrade_to_4()), Status::ok());
    EXPECT_EQ(replica->write(put("/a/x", 1)), Status::ok());
    EXPECT_EQ(replica->write(set_quota("/a/", "keys: 0")).code(), Code::kUnimplemented);
    replica->reopen();
  }
  EXPECT_EQ(with.engine->rows(), without.engine->rows());
  EXPECT_EQ(with.machine->digest(), without.machine->digest());
}

TEST(Quotas, ALimitThatIsLeftOutStaysAndBadOnesChangeNothing) {
  StateReplica replica;
  ASSERT_EQ(replica.write(set_quota("/a/", "keys: 3 bytes: 100 jobs: 1")), Status::ok());
  ASSERT_EQ(replica.write(set_quota("/a/", "bytes: -1 stores: 0")), Status::ok());
  EXPECT_EQ(replica.write(set_quota("/a/", "keys: 9 jobs: -2")).code(), Code::kInvalidArgument);
  EXPECT_EQ(replica.write(set_quota(std::string(1025, 'p'), "keys: 1")).code(), Code::kInvalidArgument);
  replica.reopen();
  EXPECT_EQ(replica.machine->quotas().all().at("/a/").limit, (SpaceUse{Quota::kNoLimit, 3, 1, 0}));
  EXPECT_EQ(replica.machine->quotas().all().size(), 1U);
}

}  // namespace
}  // namespace rallypoint::server::quota_test
