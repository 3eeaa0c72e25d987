#include "server/lifecycle/founding/backup_choice.h"

#include <algorithm>

#include "raft/membership.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/founding/survey.h"

namespace rallypoint::server {
namespace {

/// Backups of still older ancestors count as those of an unrelated cluster.
constexpr int kOriginsMax = 16;

bool is_same_cluster(const pb::Origin& one, const pb::Origin& other) {
  return (one.cluster_id() != 0 && one.cluster_id() == other.cluster_id()) ||
         std::ranges::find_first_of(one.directories(), other.directories()) != one.directories().end();
}

/// True if `newer` has all that `older` has.
bool covers(const pb::BackupOffer& newer, const pb::BackupOffer& older) {
  // Of a compressed file, one of etcd and a data directory, only a copy is known to have the same.
  if (!newer.has_own() || !older.has_own())
    return newer.bytes() == older.bytes() && newer.tail() == older.tail();
  const auto has_taken_all = [&](const pb::Origin& origin) {
    return is_same_cluster(origin, older.own()) && origin.index() >= older.own().index();
  };
  return has_taken_all(newer.own()) || std::ranges::any_of(newer.origins(), has_taken_all);
}

bool are_related(const pb::BackupOffer& one, const pb::BackupOffer& other) {
  if (!one.has_own() || !other.has_own()) return true;
  const auto ones = origins_after(one);
  const auto others = origins_after(other);
  return std::ranges::find_first_of(ones, others, is_same_cluster) != ones.end();
}

bool is_of_these(const pb::BackupOffer& offer, const std::vector<const pb::ClusterAnswer*>& members) {
  const auto is_present = [&](const pb::ClusterInfo::Member& listed) {
    return std::ranges::any_of(members, [&](const pb::ClusterAnswer* member) {
      return share_a_url(listed.peer_urls(), member->self().peer_urls());
    });
  };
  return offer.is_named() || !offer.has_own() || std::ranges::any_of(offer.members(), is_present);
}

/// Leaves out each backup that another one covers.
std::vector<OfferedBackup> newest_among(const std::vector<OfferedBackup>& offers) {
  std::vector<OfferedBackup> newest;
  for (const OfferedBackup& one : offers) {
    if (std::ranges::any_of(newest, [&](const auto& other) { return covers(*other.offer, *one.offer); }))
      continue;
    std::erase_if(newest, [&](const OfferedBackup& other) { return covers(*one.offer, *other.offer); });
    newest.push_back(one);
  }
  return newest;
}

Status doubt_about(const std::vector<OfferedBackup>& offers, const std::string& why) {
  std::vector<std::string> texts;
  texts.reserve(offers.size());
  for (const OfferedBackup& one : offers) texts.push_back(one.offer->file() + " at " + one.by->self().name());
  return Status::failed_precondition(why + ": " + list_in_words(texts) +
                                     ". Choose one, and run 'rallypoint recover --from FILE' on its member");
}

}  // namespace

void describe_lineage(const storage::SnapshotPoint& point, uint64_t cluster_id, pb::BackupOffer& offer) {
  const auto membership = raft::decode_membership(Bytes::copy_of(point.membership));
  if (!membership.is_ok() || membership->voters.empty()) return;
  pb::Origin& own = *offer.mutable_own();
  own.set_cluster_id(cluster_id);
  own.set_index(point.index.value());
  for (const raft::Member& voter : membership->voters)
    if (!voter.directory.is_zero()) own.add_directories(voter.directory.value());
  const pb::ClusterInfo info = cluster_info_of(*membership);
  *offer.mutable_members() = info.members();
  *offer.mutable_origins() = info.origins();
  // Older releases have noted no origin for a recovery. Each has taken no more entries than the newest one.
  for (const uint64_t predecessor : info.predecessors()) {
    if (std::ranges::count(info.origins(), predecessor, &pb::Origin::cluster_id) != 0) continue;
    pb::Origin& origin = *offer.add_origins();
    origin.set_cluster_id(predecessor);
    origin.set_index(info.recovered_index());
  }
}

google::protobuf::RepeatedPtrField<pb::Origin> origins_after(const pb::BackupOffer& offer) {
  google::protobuf::RepeatedPtrField<pb::Origin> origins = offer.origins();
  if (offer.has_own()) *origins.Add() = offer.own();
  if (origins.size() > kOriginsMax) origins.DeleteSubrange(0, origins.size() - kOriginsMax);
  return origins;
}

Result<OfferedBackup> choose_backup(const std::vector<const pb::ClusterAnswer*>& members) {
  std::vector<OfferedBackup> all;
  std::vector<OfferedBackup> own;
  for (const pb::ClusterAnswer* member : members) {
    for (const pb::BackupOffer& offer : member->plan().offers()) {
      all.push_back({member, &offer});
      if (is_of_these(offer, members)) own.push_back(all.back());
    }
  }
  if (all.empty()) return Status::not_found("no member has a backup");
  if (own.empty() && std::ranges::any_of(all, &pb::BackupOffer::is_in_backup_dir, &OfferedBackup::offer))
    return doubt_about(newest_among(all),
                       "the backups in --backup-dir are of a cluster with other peer URLs");
  // The operator has named the directory of a cluster that is restored at other addresses.
  if (own.empty()) own = all;
  std::erase_if(all, [&](const OfferedBackup& one) {
    return std::ranges::none_of(own, [&](const auto& any) { return are_related(*one.offer, *any.offer); });
  });
  const std::vector<OfferedBackup> newest = newest_among(all);
  if (newest.size() > 1) return doubt_about(newest, "none of these backups has all the data of the others");
  const OfferedBackup& best = newest.front();
  if (std::ranges::any_of(own, [&](const OfferedBackup& any) {
        return any.offer == best.offer || is_same_cluster(any.offer->own(), best.offer->own());
      }))
    return best;
  // It may be that of a drill which has shared the directory.
  own = newest_among(own);
  own.push_back(best);
  return doubt_about(own, "the last of these backups is of a successor with other peer URLs");
}

}  // namespace rallypoint::server
