// What a restore and a recovery do to training's rows, without opening the state. Layer explains when
// (server/common/layer.h).
#pragma once

#include <functional>
#include <string_view>

#include "raft/base/cluster_version.h"
#include "storage/engine/engine.h"

namespace rallypoint::server {

/// The lost history may have used further quorum ids.
void mark_lighthouses_as_restored(ClusterVersion version, storage::WriteBatch& batch);
/// Raises the number of the next attempt, so that the workers of a lost attempt cannot write into a new one.
Status add_attempt_jump(const storage::Engine& engine, const std::function<uint64_t(uint64_t)>& jump,
                        storage::WriteBatch& batch);
/// Workers get a new token only with a new round, so their runs must start one.
Status mark_runs_with_tokens(ClusterVersion version, storage::Engine& engine);
/// True for a value or a queue's item.
bool is_data_of_worker_store(std::string_view row);

}  // namespace rallypoint::server
