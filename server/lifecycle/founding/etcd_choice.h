// Which of the founders imports the data that etcd has left, and whether that loses anything. It is pure.
// Each founder that has such data makes this choice from the same offers, so exactly one chooses itself.
//
// The highest applied index of one cluster wins. A write that etcd has confirmed is in the logs of a majority
// of its voters, and one member has applied it. So a later write may have been confirmed only if the voters
// that have one in their logs and the voters that are absent are a majority, and one of them was killed or
// is absent. A majority must be present in any case, or the others could import into a second cluster.
// A founder whose data is damaged counts as absent (server/lifecycle/founding/etcd_damage.h).
#pragma once

#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/coordination/cluster_info.pb.h"

namespace rallypoint::server {

struct OfferedEtcdData {
  std::string by;  ///< the founder's name
  const pb::EtcdOffer* offer = nullptr;
};

struct EtcdChoice {
  std::string by;
  std::string warning;  ///< about the founders whose data is damaged; it may be empty
};

/// `offers` must not be empty. Of equal ones, that of the first founder by name is chosen.
/// FailedPrecondition: an import could lose data. The message says how to go on.
/// Unavailable: the founders have not exchanged their hashes yet.
Result<EtcdChoice> choose_etcd_data(std::vector<OfferedEtcdData> offers);

/// The note in ClusterInfo.origins of a cluster that has imported this data.
pb::Origin origin_of(const pb::EtcdOffer& offer);
/// For a process that joins. FailedPrecondition: the cluster has imported an earlier state of this data.
Status check_not_newer_than_import(const pb::EtcdOffer& offer, const pb::ClusterInfo& cluster);

/// True if the process is a member of etcd that has missed the import, and may still ask to join.
bool is_awaited_after_import(const pb::ClusterInfo::Member& process, const pb::ClusterInfo& cluster,
                             int64_t now_unix_s);

}  // namespace rallypoint::server
