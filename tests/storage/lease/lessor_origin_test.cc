// From cluster version 5 on, a lease records when and from where it was granted.
#include <gtest/gtest.h>

#include "storage/lease/lease_row.h"
#include "tests/storage/lease/support.h"

namespace rallypoint::lease {
namespace {

struct StoredLessor {
  explicit StoredLessor(ClusterVersion version) { lessor.set_version(version, testing::at(0)); }

  void grant(int64_t id, uint64_t owner, Origin origin) {
    ASSERT_TRUE(lessor.grant(id, 60, testing::at(0), owner, std::move(origin)).is_ok());
  }
  std::string row(int64_t id) {
    storage::WriteBatch batch;
    lessor.collect_changes(batch);
    EXPECT_TRUE(engine.write(batch).is_ok());
    return **engine.get(row_key(id));
  }

  storage::MemoryEngine engine;
  Lessor lessor{{}};
};

TEST(LeaseOrigin, SurvivesRenewalAndRestart) {
  StoredLessor stored(ClusterVersion::k5);
  stored.grant(1, 0, {123, "10.0.0.7"});
  stored.grant(2, 17, {456, ""});
  stored.lessor.prolong(1, testing::at(5));
  stored.row(1);
  StoredLessor restarted(ClusterVersion::k5);
  ASSERT_TRUE(restarted.lessor.load(stored.engine).is_ok());
  EXPECT_EQ(restarted.lessor.digest(), stored.lessor.digest());
  EXPECT_EQ(restarted.lessor.find(1)->origin->address, "10.0.0.7");
  EXPECT_EQ(restarted.lessor.find(1)->origin->unix_us, 123);
  EXPECT_EQ(restarted.lessor.find(1)->owner, 0);
  EXPECT_EQ(restarted.lessor.find(2)->origin->unix_us, 456);
  EXPECT_EQ(restarted.lessor.find(2)->owner, 17);
}

TEST(LeaseOrigin, IsPartOfTheDigest) {
  std::set<uint64_t> digests;
  for (const Origin& origin : {Origin{}, Origin{1, "a"}, Origin{2, "a"}, Origin{1, "b"}}) {
    StoredLessor stored(ClusterVersion::k5);
    stored.grant(1, 0, origin);
    EXPECT_TRUE(digests.insert(stored.lessor.digest()).second);
  }
}

TEST(LeaseOrigin, LeavesNoTraceAtVersion4OrAfterADowngrade) {
  for (const uint64_t owner : {0, 17}) {
    StoredLessor without(ClusterVersion::k4), ignored(ClusterVersion::k4), downgraded(ClusterVersion::k5);
    without.grant(1, owner, {});
    ignored.grant(1, owner, {123, "10.0.0.7"});
    downgraded.grant(1, owner, {123, "10.0.0.7"});
    EXPECT_NE(downgraded.row(1), without.row(1));
    downgraded.lessor.set_version(ClusterVersion::k4, testing::at(1));
    EXPECT_EQ(without.row(1).size(), owner == 0 ? 24 : 32);
    for (StoredLessor* stored : {&ignored, &downgraded}) {
      EXPECT_EQ(stored->row(1), without.row(1));
      EXPECT_EQ(stored->lessor.digest(), without.lessor.digest());
      stored->lessor.set_version(ClusterVersion::k5, testing::at(2));
      EXPECT_EQ(stored->lessor.find(1)->origin, nullptr);
    }
  }
}

}  // namespace
}  // namespace rallypoint::lease
