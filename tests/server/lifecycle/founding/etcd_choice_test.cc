// server/lifecycle/founding/etcd_choice.h, and what storage/etcd_files/etcd_log.h concludes for it.
#include "server/lifecycle/founding/etcd_choice.h"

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
    offer.set_last_applied_write(applied);
    offer.set_last_write(last_write);
    offer.set_last_index(std::max(applied, last_write));
    for (uint64_t id = 1; id <= voters_; ++id) offer.add_voters()->set_id(id);
    return offer;
  }
  /// Each letter of `writes` is what one revision has written.
  pb::EtcdOffer& add_with_history(const std::string& name, const std::string& writes, size_t compacted = 0) {
    pb::EtcdOffer& offer = add(name, writes.size());
    offer.set_revision(std::ssize(writes));
    offer.set_compacted(static_cast<int64_t>(compacted));
    for (size_t revision = compacted; revision <= writes.size(); ++revision) {
      pb::EtcdOffer::Hashes& hashes = *offer.add_hashes();
      hashes.set_revision(static_cast<int64_t>(revision));
      hashes.set_pairs(std::hash<std::string>()(writes.substr(0, revision)));
      hashes.set_history(hashes.pairs() + compacted);
    }
    return offer;
  }
  /// Returns the name, or why there is none.
  [[nodiscard]] std::string choice() const {
    std::vector<OfferedEtcdData> all;
    for (const auto& [name, offer] : offers_) all.insert(all.begin(), {name, &offer});
    const Result<EtcdChoice> best = choose_etcd_data(all);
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
  offers_["b"].set_last_applied_write(10);
  EXPECT_TRUE(check_not_newer_than_import(offers_["b"], cluster).is_ok());
}

TEST_F(EtcdChoiceTest, AMajorityAtACommonRevisionExcludesAFounder) {
  add_with_history("a", "xXxx", 2);
  add_with_history("b", "xx");
  add_with_history("c", "xxxx", 1);
  EXPECT_EQ(choice(), "c");
  offers_["c"].set_last_write(5);
  EXPECT_THAT(choice(), HasSubstr("may have confirmed them"));
  add_with_history("b", "x");  // It is too old to say who is right.
  EXPECT_THAT(choice(), HasSubstr("differs between a and c at revision 4"));
}

TEST_F(EtcdChoiceTest, TheAlarmExcludesAFounderThatNobodyConfirms) {
  add_with_history("a", "xX").add_corrupt_members(1);
  add_with_history("b", "xx");
  add_with_history("c", "x");
  EXPECT_EQ(choice(), "b");
  // The damaged member was the leader, and has blamed another.
  add_with_history("a", "xX").add_corrupt_members(2);
  add_with_history("c", "xx");
  EXPECT_EQ(choice(), "b");
  // The alarm was cleared.
  add_with_history("a", "xxx");
  offers_["c"].add_corrupt_members(1);
  EXPECT_EQ(choice(), "a");
}

TEST_F(EtcdChoiceTest, WhatCannotBeComparedIsImported) {
  add_with_history("a", "Xxxx", 3);
  add_with_history("b", "xx");
  add_with_history("c", "xx");
  EXPECT_EQ(choice(), "a");
  add_with_history("a", "Xxxx").mutable_hashes()->DeleteSubrange(1, 3);
  EXPECT_THAT(choice(), HasSubstr("have not compared"));
  add("c", 2);  // release 0.3.0
  EXPECT_EQ(choice(), "a");
}

TEST(EtcdMembers, OnlyTheAbsentOnesMayJoinAndOnlyForAWhile) {
  pb::ClusterInfo cluster;
  pb::ClusterInfo::Member late;
  late.set_name("c");
  late.add_peer_urls("http://c:2380");
  *cluster.mutable_etcd_members()->add_awaited() = late;
  cluster.mutable_etcd_members()->set_awaited_until_unix_s(100);
  EXPECT_TRUE(is_awaited_after_import(late, cluster, 100));
  EXPECT_FALSE(is_awaited_after_import(late, cluster, 101));
  pb::ClusterInfo::Member stranger = late;
  stranger.add_peer_urls("http://x:2380");
  EXPECT_FALSE(is_awaited_after_import(stranger, cluster, 100));
  cluster.add_removed(3);
  EXPECT_FALSE(is_awaited_after_import(late, cluster, 100));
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
