#include "server/lifecycle/founding/etcd_choice.h"

#include <algorithm>
#include <utility>

#include "raft/base/cluster_id.h"
#include "raft/base/shell_word.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/founding/etcd_damage.h"
#include "server/lifecycle/founding/survey.h"

namespace rallypoint::server {
namespace {

using EtcdOffers = std::vector<OfferedEtcdData>;

std::string restore_in_spite(const OfferedEtcdData& best) {
  return "run `rallypoint snapshot restore " + shell_word(best.offer->folder() + "/snap/db") +
         " --data-dir NEW` on " + best.by +
         ", rename the folder member/ on all members, and start them with --data-dir NEW";
}

Status check_one_history(const EtcdOffers& offers, const OfferedEtcdData& best) {
  const auto is_foreign = [&](const OfferedEtcdData& one) {
    return one.offer->cluster_id() != best.offer->cluster_id() ||
           one.offer->revision() > best.offer->revision();
  };
  if (std::ranges::none_of(offers, is_foreign)) return Status::ok();
  std::vector<std::string> texts;
  texts.reserve(offers.size());
  for (const auto& [by, offer] : offers)
    texts.push_back(by + " has cluster " + id_text(offer->cluster_id()) + " at index " +
                    std::to_string(offer->applied()) + " with revision " + std::to_string(offer->revision()));
  return Status::failed_precondition(
      "the founders have data of different etcd clusters: " + list_in_words(texts) +
      ". A restore keeps the revision, but begins the index anew. Move the folder member/ away where it is "
      "the wrong one, and restart that member");
}

Status check_has_confirmed_writes(const EtcdOffers& offers, const OfferedEtcdData& best) {
  const auto has_more = [&](const OfferedEtcdData& one) {
    return one.offer->last_write() > best.offer->applied();
  };
  const auto& voters = best.offer->voters();
  google::protobuf::RepeatedPtrField<pb::ClusterInfo::Member> absent;
  int with_more = 0;
  for (const pb::ClusterInfo::Member& voter : voters) {
    const auto is_its = [&](const OfferedEtcdData& one) { return one.offer->member_id() == voter.id(); };
    if (std::ranges::none_of(offers, is_its)) *absent.Add() = voter;
    if (std::ranges::any_of(offers, [&](const auto& one) { return is_its(one) && has_more(one); }))
      ++with_more;
  }
  if (2 * absent.size() >= voters.size())
    return Status::failed_precondition(
        "the founders have the data of only " + std::to_string(voters.size() - absent.size()) +
        " of etcd's " + std::to_string(voters.size()) +
        " voting members, and the others may have later writes: " + members_in_words(absent) +
        ". Start those with --import-etcd-data and the --data-dir of etcd, and give all the same "
        "--initial-cluster. If their data is lost, " +
        restore_in_spite(best));
  if (2 * (with_more + absent.size()) <= voters.size()) return Status::ok();
  const auto killed =
      std::ranges::find_if(offers, [&](const auto& one) { return one.offer->was_killed() && has_more(one); });
  if (killed == offers.end() && absent.empty()) return Status::ok();
  const std::string cause =
      killed != offers.end()
          ? "etcd was killed on " + killed->by + ", and its last writes are only in its log"
          : "etcd's last writes are only in its log, and no founder has the data of " +
                members_in_words(absent) + ", which may have confirmed them";
  return Status::failed_precondition(
      cause +
      ". Start etcd once more on all members, without clients, and stop it with "
      "SIGTERM when it is healthy");
}

/// The v2 keys are in the log, and the most recent log has all committed entries (Raft thesis 3.6.1).
Status check_no_v2_keys(const EtcdOffers& offers, const OfferedEtcdData& best) {
  const OfferedEtcdData& newest = *std::ranges::max_element(offers, {}, [](const OfferedEtcdData& one) {
    return std::pair(one.offer->last_term(), one.offer->last_index());
  });
  const uint64_t count = newest.offer->v2_keys();
  if (count == 0) return Status::ok();
  return Status::failed_precondition("etcd has " + std::to_string(count) +
                                     (count == 1 ? " v2 key" : " v2 keys") +
                                     ", which an import would lose; the log of " + newest.by +
                                     " names the first. Start etcd with --enable-v2, save and delete its v2 "
                                     "keys, and stop it again. To go on "
                                     "without them, " +
                                     restore_in_spite(best));
}

Status ask_for_trusted_data(const std::string& cause) {
  return Status::failed_precondition(
      cause +
      ". Choose the member whose data you trust, and run `rallypoint snapshot restore "
      "DATA-DIR/member/snap/db --data-dir NEW` there. Then start all members with --data-dir NEW, the same "
      "--initial-cluster, and without --import-etcd-data");
}

/// etcdutl keeps the id of the cluster and the revision, but begins the index anew.
Status check_not_restored_later(const pb::EtcdOffer& offer, const pb::ClusterInfo& cluster) {
  const int64_t imported = cluster.etcd_members().revision();
  if (imported == 0 || offer.revision() <= imported) return Status::ok();
  return Status::failed_precondition(
      "etcd has run again after the import: the cluster has imported its data up to revision " +
      std::to_string(imported) + ", but " + offer.folder() + " is at revision " +
      std::to_string(offer.revision()) +
      ". To join the cluster without etcd's later writes, move that folder away. To import it, stop all "
      "members, and move the data directories away that still have data of Rallypoint");
}

}  // namespace

Result<EtcdChoice> choose_etcd_data(std::vector<OfferedEtcdData> offers) {
  std::ranges::sort(offers, {}, &OfferedEtcdData::by);
  const auto damaged = find_damaged_etcd_data(offers);
  if (damaged.status().code() == Code::kUnavailable) return damaged.status();
  if (!damaged.is_ok()) return ask_for_trusted_data(damaged.status().message());
  std::string warning;
  for (const auto& [by, evidence] : *damaged)
    warning.append(warning.empty() ? "" : "; ")
        .append("the data of etcd at ")
        .append(by)
        .append(" is damaged and is left out: ")
        .append(evidence);
  std::erase_if(offers, [&](const OfferedEtcdData& one) { return damaged->contains(one.by); });
  if (offers.empty()) return ask_for_trusted_data(warning);
  const OfferedEtcdData& best =
      *std::ranges::max_element(offers, {}, [](const OfferedEtcdData& one) { return one.offer->applied(); });
  for (const auto check : {check_one_history, check_has_confirmed_writes, check_no_v2_keys})
    if (const Status status = check(offers, best); !status.is_ok())
      return warning.empty() ? status : Status(status.code(), warning + ". Without it, " + status.message());
  return EtcdChoice{best.by, warning};
}

pb::Origin origin_of(const pb::EtcdOffer& offer) {
  pb::Origin origin;
  origin.set_cluster_id(offer.cluster_id());
  origin.set_index(offer.applied());
  return origin;
}

Status check_not_newer_than_import(const pb::EtcdOffer& offer, const pb::ClusterInfo& cluster) {
  const auto origin = std::ranges::find(cluster.origins(), offer.cluster_id(), &pb::Origin::cluster_id);
  if (origin == cluster.origins().end()) return Status::ok();
  // The last members of etcd to stop may hold an election, which adds an entry but no write.
  if (offer.last_applied_write() <= origin->index()) return check_not_restored_later(offer, cluster);
  return Status::failed_precondition(
      "etcd has run again after the import: the cluster has imported its data up to index " +
      std::to_string(origin->index()) + ", but " + offer.folder() + " is at index " +
      std::to_string(offer.applied()) +
      ". To join the cluster without etcd's later writes, move that folder away. To import again without the "
      "cluster's writes, stop all members, and run 'rallypoint undo-import' on the others");
}

bool is_awaited_after_import(const pb::ClusterInfo::Member& process, const pb::ClusterInfo& cluster,
                             int64_t now_unix_s) {
  // A member that the operator has removed since must not return.
  if (!cluster.removed().empty() || now_unix_s > cluster.etcd_members().awaited_until_unix_s()) return false;
  return std::ranges::any_of(cluster.etcd_members().awaited(), [&](const pb::ClusterInfo::Member& awaited) {
    return awaited.name() == process.name() && awaited.peer_urls_size() == process.peer_urls_size() &&
           share_a_url(awaited.peer_urls(), process.peer_urls());
  });
}

}  // namespace rallypoint::server
