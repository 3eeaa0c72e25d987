// server/lifecycle/founding/backup_choice.h, with lineages that take real clusters long to make.
#include "server/lifecycle/founding/backup_choice.h"

#include <gmock/gmock.h>

#include <deque>

#include "server/coordination/cluster_info.h"

namespace rallypoint::server {
namespace {

class BackupChoice : public testing::Test {
 protected:
  /// The cluster's only member has the directory 100 + `cluster`.
  static pb::BackupOffer backup(uint64_t cluster, uint64_t index, pb::ClusterInfo info = {},
                                const std::string& url = "http://a:2380") {
    info.add_members()->add_peer_urls(url);
    raft::Membership membership;
    membership.voters = {{NodeId(1), DirectoryId(100 + cluster)}};
    membership.context = encode(info);
    pb::BackupOffer offer;
    offer.set_file(std::to_string(cluster) + "-" + std::to_string(index));
    describe_lineage({Term(1), Index(index), raft::encode_membership(membership).to_string()}, cluster,
                     offer);
    return offer;
  }
  static pb::ClusterInfo after(const pb::BackupOffer& restored) {
    pb::ClusterInfo info;
    *info.mutable_origins() = origins_after(restored);
    return info;
  }
  /// Each offer is that of another member, in both orders. Returns the file, or why there is none.
  static std::string choice(std::vector<pb::BackupOffer> offers) {
    const std::string first = choice_in_order(offers);
    std::ranges::reverse(offers);
    const std::string second = choice_in_order(offers);
    return first == second ? first : first + " / " + second;
  }

 private:
  static std::string choice_in_order(const std::vector<pb::BackupOffer>& offers) {
    std::deque<pb::ClusterAnswer> answers;
    std::vector<const pb::ClusterAnswer*> members;
    for (const pb::BackupOffer& offer : offers) {
      members.push_back(&answers.emplace_back());
      answers.back().mutable_self()->add_peer_urls("http://a:2380");
      *answers.back().mutable_plan()->add_offers() = offer;
    }
    const Result<OfferedBackup> chosen = choose_backup(members);
    return chosen.is_ok() ? chosen->offer->file() : "doubt";
  }
};

TEST_F(BackupChoice, WithinAClusterTheLogIndexCountsAlsoForAFileThatWasRenamed) {
  pb::BackupOffer renamed = backup(1, 30);
  renamed.mutable_own()->clear_cluster_id();
  EXPECT_EQ(choice({backup(1, 10), backup(1, 20)}), "1-20");
  EXPECT_EQ(choice({backup(1, 20), renamed}), "1-30");
}

TEST_F(BackupChoice, ADescendantWinsOverWhatItHasTaken) {
  const pb::BackupOffer child = backup(2, 25, after(backup(1, 20)));
  const pb::BackupOffer grandchild = backup(3, 26, after(child));
  EXPECT_EQ(choice({backup(1, 20), child, grandchild}), "3-26");
  EXPECT_EQ(choice({backup(1, 20), grandchild}), "3-26");
  EXPECT_EQ(choice({backup(1, 21), grandchild}), "doubt");
  EXPECT_EQ(choice({child, backup(4, 99, after(backup(1, 20)))}), "doubt");
}

TEST_F(BackupChoice, ARecoveryByAnOlderReleaseIsKnownByItsPredecessor) {
  pb::ClusterInfo recovered;
  recovered.add_predecessors(1);
  recovered.set_recovered_index(20);
  EXPECT_EQ(choice({backup(1, 20), backup(2, 21, recovered)}), "2-21");
  EXPECT_EQ(choice({backup(1, 22), backup(2, 30, recovered)}), "doubt");
}

TEST_F(BackupChoice, AnEmptyClusterThatWasFoundedAfterTheLossDoesNotWin) {
  EXPECT_EQ(choice({backup(1, 20), backup(2, 500)}), "doubt");
}

TEST_F(BackupChoice, OtherPeerUrlsMeanAForeignClusterOrADrill) {
  const std::string elsewhere = "http://x:2380";
  pb::BackupOffer foreign = backup(2, 99, {}, elsewhere);
  EXPECT_EQ(choice({backup(1, 20), foreign}), "1-20");
  EXPECT_EQ(choice({backup(1, 20), backup(1, 30, {}, elsewhere)}), "1-30");
  EXPECT_EQ(choice({backup(1, 20), backup(2, 30, after(backup(1, 20)), elsewhere)}), "doubt");
  EXPECT_EQ(choice({foreign}), "2-99");
  foreign.set_is_in_backup_dir(true);
  EXPECT_EQ(choice({foreign}), "doubt");
}

TEST_F(BackupChoice, FilesWithoutALineageMustHaveOneSize) {
  pb::BackupOffer one;
  one.set_file("backup.gz");
  one.set_bytes(100);
  pb::BackupOffer other = one;
  EXPECT_EQ(choice({one, other}), "backup.gz");
  other.set_bytes(101);
  EXPECT_EQ(choice({one, other}), "doubt");
}

}  // namespace
}  // namespace rallypoint::server
