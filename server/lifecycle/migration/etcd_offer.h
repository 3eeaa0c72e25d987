// Reads from etcd's folder member/ what the founders need to choose among their folders
// (server/lifecycle/founding/etcd_choice.h). It blocks, and reads the whole database once.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/etcd_files/etcd_hashes.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

struct EtcdData {
  pb::EtcdOffer offer;  ///< without hashes
  std::shared_ptr<const storage::EtcdHashes> hashes;
  std::string first_v2_keys;  ///< This is clients' text, which other members must not see.
};

/// etcd must not run. FailedPrecondition: `log_path` has no log. DataLoss: a file is damaged.
Result<EtcdData> read_etcd_data(storage::FileSystem& fs, const std::string& member,
                                const std::string& log_path, int64_t now_unix_s);

/// Parses etcd's {"name":"a","peerURLs":["http://10.0.0.1:2380"]}. A member that never ran has no name.
std::optional<pb::ClusterInfo::Member> parse_etcds_member(std::string_view text);

}  // namespace rallypoint::server
