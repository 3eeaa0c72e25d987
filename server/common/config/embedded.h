// An embedded member is the child of a torchrun agent, and lives for one launch (docs/training/embedded.md).
// With --embedded, a member differs from others in these ways:
//
//   - It ignores signals. It ends with its parent, and then removes its folder
//     (server/common/system/parent.h).
//   - It takes no answer from an ordinary member, and that takes none from it. So neither joins the other.
//   - It serves only clients with the key or the token of its job (server/clients/auth/tokens.h), and only
//     peers with that key.
//   - It recovers a lost quorum by itself when all members answer, because it has no operator.
//   - Its clients' writes wait for the newest cluster version, so that the first round has all features.
//   - It never syncs its log: a checkpoint may keep the disk busy, and no data outlasts the machine's start.
//   - Its buffers and preallocated files are small, because its folder may be in memory.
//   - Its reserve is small, and it allocates its room at the start (server/lifecycle/member/disk_watcher.h).
//
// The flag sets the cluster token, whose hash every member already tells its peers.
#pragma once

#include <cstdint>
#include <filesystem>
#include <string_view>

#include "server/common/config/options.h"

namespace rallypoint::server {

inline constexpr std::string_view kEmbeddedToken = "embedded in the agents of a training job";
/// The agent passes the key of its job in this variable, because other users can read the arguments.
inline constexpr std::string_view kEmbeddedKeyVariable = "EMBEDDED_JOB_KEY=";
/// Only a folder with such a name is ever removed.
inline constexpr std::string_view kEmbeddedFolderPrefix = "rallypoint-embedded-";
/// The largest memtable, and the largest segment of the log.
inline constexpr uint64_t kEmbeddedFileBytes = 2 << 20;

inline bool is_embedded(const Options& options) {
  return options.initial_cluster_token == kEmbeddedToken;
}

/// The temporary folder around the data directory, or an empty path if there is none.
inline std::filesystem::path embedded_folder(const Options& options) {
  const std::filesystem::path data(options.data_dir);
  const bool is_temporary = data.parent_path().filename().string().starts_with(kEmbeddedFolderPrefix);
  return is_temporary && data.filename() == "data" ? data.parent_path() : std::filesystem::path();
}

}  // namespace rallypoint::server
