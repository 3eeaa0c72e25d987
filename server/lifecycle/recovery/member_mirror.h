// Opens a view of a data directory in a temporary folder, for commands that must not change it. The member
// may run, but if that replaces files meanwhile, the view looks damaged. It blocks, and needs the memory of a
// start.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "server/lifecycle/directory/bootstrap.h"

namespace rallypoint::server {

/// Where a command may put a temporary file, the best first.
std::vector<std::string> temporary_folders();

/// Calls `look` with the node, which has only a state if the directory is restored, or not at all without an
/// identity. Unavailable: the view can't be made. The other errors are those of `look` and of a start.
Status look_at_member(const std::string& data_dir, const std::function<Status(Bootstrapped&)>& look);

}  // namespace rallypoint::server
