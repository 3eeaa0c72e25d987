// server/founding/etcd_choice.h, and what storage/etcd_files/etcd_log.h concludes for it.
#include "server/founding/etcd_choice.h"

#include <gmock/gmock.h>

#include <map>

#include "storage/etcd_files/etcd_log.h"

namespace rallypoint::server {
namespace {

using testing::HasSubstr;

class EtcdChoiceTest : public testing::Test {
 protected:
  /// The members a, b, c and so on have the ids 1, 2, 3.
  pb::EtcdOffer& add(const std::string& name, uint64_t applied, uint64_t last_write = 0) {
    pb::EtcdOffer& offer = offers_[name] = {};
    offer.set_cluster_id(7);
    offer.set_member_id(static_cast<uint64_t>(name[0] - 'a' + 1));
    offer.set_applied(applied);
    offer.set_last_write(last_write);
    offer.set_last_index(std::max(applied, last_write));
    for (uint64_t id = 1; id <= voters_; ++id) offer.add_voters()->set_id(id);
    return offer;
  }
  /// Returns the name, or why there is none.
  [[nodiscard]] std::string choice() const {
    std::vector<OfferedEtcdData> all;
    for (const auto& [name, offer] : offers_) all.insert(all.begin(), {name, &offer});
    const Result<OfferedEtcdData> best = choose_etcd_data(all);
    return best.is_ok() ? best->by : best.status().message();
  }

  uint64_t voters_ = 3;
  std::map<std::string, pb::EtcdOffer> offers_;
};

TEST_F(EtcdChoiceTest, TheHighestAppliedIndexWinsAndThenTheFirstName) {
  add("a", 9);
  add("b", 10);
  add("c", 10);
  EXPECT_EQ(choice(), "b");
  add("c", 11);
  EXPECT_EQ(choice(), "c");
}

TEST_F(EtcdChoiceTest, AnotherClusterIsNoticedByItsIdOrItsRevision) {
  add("a", 10).set_revision(5);
  add("b", 9).set_cluster_id(8);
  EXPECT_THAT(choice(), HasSubstr("different etcd clusters"));
  add("b", 9).set_revision(6);
  EXPECT_THAT(choice(), HasSubstr("different etcd clusters"));
}

TEST_F(EtcdChoiceTest, AMajorityOfTheVotersMustBePresent) {
  add("a", 10);
  add("b", 10).set_member_id(1);  // a copy
  add("d", 10);                   // a learner, or a member that was removed
  EXPECT_THAT(choice(), HasSubstr("only 1 of etcd's 3 voting members"));
  add("c", 2);
  EXPECT_EQ(choice(), "a");
  voters_ = 2;
  offers_.clear();
  add("a", 10);
  EXPECT_THAT(choice(), HasSubstr("only 1 of etcd's 2 voting members"));
}

TEST_F(EtcdChoiceTest, AKilledMemberStopsTheImportOnlyIfItMayHaveConfirmedMore) {
  add("a", 10, 12).set_was_killed(true);
  add("b", 10, 12);
  add("c", 10);
  EXPECT_THAT(choice(), HasSubstr("etcd was killed on a"));
  add("b", 12);
  EXPECT_EQ(choice(), "b");
  add("b", 10);  // No majority has the writes.
  EXPECT_EQ(choice(), "a");
}

TEST_F(EtcdChoiceTest, WritesThatNobodyHasAppliedCountOnlyIfAVoterIsAbsent) {
  add("a", 10, 12);
  add("b", 10, 12);
  EXPECT_THAT(choice(), HasSubstr("may have confirmed them"));
  add("c", 10, 12);
  EXPECT_EQ(choice(), "a");
}

TEST_F(EtcdChoiceTest, TheMostRecentLogSaysWhetherThereAreV2Keys) {
  add("a", 9).set_v2_keys(1);
  add("b", 10);
  EXPECT_EQ(choice(), "b");
  offers_["a"].set_last_term(2);
  EXPECT_THAT(choice(), HasSubstr("etcd has 1 v2 key,"));
}

TEST_F(EtcdChoiceTest, DataThatIsNewerThanTheImportDoesNotJoin) {
  pb::ClusterInfo cluster;
  EXPECT_TRUE(check_not_newer_than_import(add("b", 11), cluster).is_ok());
  *cluster.add_origins() = origin_of(add("a", 10));
  EXPECT_TRUE(check_not_newer_than_import(add("b", 10), cluster).is_ok());
  EXPECT_THAT(check_not_newer_than_import(add("b", 11), cluster).message(), HasSubstr("run again"));
}

TEST(EtcdProgress, AStoppedEtcdHasAppliedAllThatIsCommitted) {
  storage::EtcdLog log;
  log.commit = 12;
  log.writes = {{11, false}, {13, true}};
  const auto applied = [&](const storage::EtcdSavedIndex& saved) {
    return storage::progress_of_etcd(log, saved).applied;
  };
  EXPECT_EQ(applied({10}), 12U);
  EXPECT_EQ(storage::progress_of_etcd(log, {10}).last_write, 13U);
  EXPECT_EQ(applied({.index = 10, .counts_all_entries = true}), 10U);
  log.writes[0].is_plain_put = true;
  EXPECT_EQ(applied({10}), 10U);
  EXPECT_EQ(applied({.index = 10, .has_auth = true}), 12U);
  EXPECT_EQ(applied({11}), 12U);
  log.has_spare_segment = true;
  EXPECT_EQ(applied({11}), 11U);
}

TEST(EtcdProgress, ADatabaseThatIsBehindTheSnapshotLacksWrites) {
  storage::EtcdLog log;
  log.commit = log.snapshot.index = 50;
  EXPECT_EQ(storage::progress_of_etcd(log, {10}).applied, 10U);
  EXPECT_EQ(storage::progress_of_etcd(log, {10}).last_write, 50U);
}

}  // namespace
}  // namespace rallypoint::server
