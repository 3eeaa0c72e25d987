// `rallypoint mark-directory` gives the directory of an earlier release the marker that stops etcd, and
// `rallypoint undo-import` gives etcd its old files back (server/lifecycle/migration/etcd_marker.h). They run
// on the member's machine, delete no data, and can be repeated after a crash.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

/// Returns the exit code, or nothing if the arguments are neither of these commands.
std::optional<int> run_marker_command(const std::vector<std::string>& arguments);

}  // namespace rallypoint::server
