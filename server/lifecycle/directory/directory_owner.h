// Lets root work in the data directory of another user, such as that of a service. The process takes that
// user's effective ids, so each new file belongs to that user from its first moment, also after a crash.
// systemd would not mend the owners, because it looks only at the top of a StateDirectory.
//
// The process keeps capabilities of root, because keys, backups and ports may be open only to root. So it
// first refuses each link through which the owner could lead it to the files of somebody else.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::server {

enum class RootRights : uint8_t {
  kReading,  ///< For a command that writes only into the data directory.
  kAll,
};

/// The first of `directories` that exists has the owner. It also gives that user the member's files that root
/// has left there. It does nothing unless this process has root's capabilities and the owner is another user.
/// Call it before any thread starts, because capabilities belong to a thread.
/// FailedPrecondition names the link or the file that is in the way.
Status act_as_owner_of(const std::vector<std::string>& directories, RootRights kept);

}  // namespace rallypoint::server
