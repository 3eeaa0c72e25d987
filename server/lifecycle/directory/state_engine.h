// Opens the engine of a member's state. It compresses while the state has a cluster version that allows that.
//
// The engine learns the version from the meta row itself. So a member, a restore and the load of a dump
// follow one rule, and none of them can write files that the state's release cannot read.
#pragma once

#include <cstddef>
#include <string_view>

#include "raft/base/cluster_version.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "storage/engine/rocks_engine.h"

namespace rallypoint::server {

inline storage::EngineOpener state_engine_opener(
    size_t cache_bytes = storage::RocksOptions().block_cache_bytes,
    size_t memtable_bytes_max = storage::RocksOptions().memtable_bytes) {
  const auto allows = [](std::string_view row) {
    pb::StateMeta meta;
    return meta.ParseFromArray(row.data(), static_cast<int>(row.size())) &&
           static_cast<ClusterVersion>(meta.version()) >= since::kCompressedBlobs;
  };
  return storage::rocks_engine_opener(cache_bytes, memtable_bytes_max,
                                      storage::CompressionRule{std::string(rows::kMeta), allows});
}

}  // namespace rallypoint::server
