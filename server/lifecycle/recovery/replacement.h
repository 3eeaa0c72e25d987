// `snapshot restore --replace`: a backup takes the place of a stopped member's data, which is kept.
//
//   restored-data.part/   The backup is restored and checked here. A failure or a crash changes nothing else.
//   restored-data/        This name makes the decision durable. Each start and restore finishes the rest.
//   retired-<n>/          The former data moves here. Then the new files move up, and their identity last.
//
// All functions block.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/status.h"
#include "server/common/config/options.h"
#include "server/lifecycle/recovery/restore.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

struct Replaced {
  Restored restored;
  std::string former_data;  ///< the folder that has it now
};

enum class Founders : uint8_t {
  kListed,        ///< They are those of --initial-cluster.
  kFormerVoters,  ///< They are the voting members of the former data, if that names several.
};

/// FailedPrecondition: the directory has no member, has another one than `options` name, or is in use.
/// It also fails like restore_snapshot().
Result<Replaced> replace_data(Options options, storage::FileSystem& fs, const std::string& snapshot,
                              Founders founders);

/// True if a crash has interrupted replace_data() after its decision.
bool has_unfinished_replacement(storage::FileSystem& fs, const std::string& data_dir);
/// Finishes such a replacement, if there is one. The caller holds the directory's lock.
Status finish_replacement(const Options& options, storage::FileSystem& fs);

}  // namespace rallypoint::server
