// The modes of all files and directories with data or backups that this process creates. They hold password
// hashes and the keys that sign tokens, so only their owner may read them, unless --group-access is set.
//
// main() decides before it creates a file. Any thread may read the modes.
#pragma once

#include <atomic>

namespace rallypoint::file_modes {

inline std::atomic<bool> g_has_group_access = false;

inline unsigned for_file() {
  return g_has_group_access ? 0640 : 0600;
}

inline unsigned for_directory() {
  return g_has_group_access ? 0750 : 0700;
}

}  // namespace rallypoint::file_modes
