// Which of the backups that the waiting members offer is the newest. These functions are pure.
//
// Revisions prove nothing, because a restore lowers or raises them. Within one cluster, the log index orders
// the backups. Across clusters only the lineage does: `recover` and a restore note in the membership from
// which cluster they took the data and up to which index, and each backup carries its membership. A cluster
// is known by the id in the name of a scheduled backup, or by the random ids of its members' directories.
//
// A backup is newer than one of an ancestor unless that has entries which it did not take.
#pragma once

#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/snapshot/snapshot_file.h"

namespace rallypoint::server {

/// Fills in the lineage from the head of a backup. `cluster_id` is 0 if the file's name does not tell it.
void describe_lineage(const storage::SnapshotPoint& point, uint64_t cluster_id, pb::BackupOffer& offer);
/// What a cluster notes that begins with this backup.
google::protobuf::RepeatedPtrField<pb::Origin> origins_after(const pb::BackupOffer& offer);

struct OfferedBackup {
  const pb::ClusterAnswer* by = nullptr;
  const pb::BackupOffer* offer = nullptr;
};
/// `members` are the answers of all waiting processes; of equal backups, the earlier one's is chosen. If a
/// backup lists one of their peer URLs, those of unrelated clusters do not count.
/// NotFound: there is no offer. FailedPrecondition: only the operator can tell; it names the candidates.
Result<OfferedBackup> choose_backup(const std::vector<const pb::ClusterAnswer*>& members);

}  // namespace rallypoint::server
