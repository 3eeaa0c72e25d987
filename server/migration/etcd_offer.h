// Reads from etcd's folder member/ what the founders need to choose among their folders
// (server/founding/etcd_choice.h). It blocks, and reads the whole database once.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// etcd must not run. `first_v2_keys` gets a few names, which other members must not see.
/// FailedPrecondition: the folder has no log. DataLoss: a file is damaged.
Result<pb::EtcdOffer> read_etcd_offer(storage::FileSystem& fs, const std::string& member, int64_t now_unix_s,
                                      std::string& first_v2_keys);

/// Parses etcd's {"name":"a","peerURLs":["http://10.0.0.1:2380"]}. A member that never ran has no name.
std::optional<pb::ClusterInfo::Member> parse_etcds_member(std::string_view text);

}  // namespace rallypoint::server
