// The evidence that a member without data is meant to have some: it was told to import, or its backups lie
// beside it. Then its volume is more likely missing or mistyped than new, so it founds no empty cluster. It
// still joins a running one, and founders that have data.
#pragma once

#include <string>

#include "server/common/config/options.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// For a member that has found no data, neither its own nor etcd's. Returns the evidence and the remedies, or
/// nothing. --restore-from has its own rules, which never lead to an empty cluster. It blocks.
std::string evidence_of_data(const Options& options, storage::FileSystem& fs);

}  // namespace rallypoint::server
