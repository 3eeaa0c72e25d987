// Ties the life of this process to that of its parent. Schedulers signal every process of a job, and the
// workers still need an embedded member for their last checkpoint. So only SIGKILL, a crash or the end of the
// parent ends it.
#pragma once

#include <filesystem>

#include "raft/base/status.h"

namespace rallypoint::server {

/// Blocks all signals but those of a crash. When the parent has ended, a thread removes `folder` and ends the
/// process. Call it before any other thread starts.
///
/// If the standard input is a pipe, the parent must keep it open. That shows an end before this call.
Status live_as_long_as_parent(std::filesystem::path folder);

}  // namespace rallypoint::server
