// `rallypoint retire` makes a member leave its cluster for another one, and `rallypoint revive` makes a
// member vote again that was retired or that waits for a recovered cluster
// (server/lifecycle/founding/hold.h). Neither deletes anything. They run on the member's machine
// (server/lifecycle/recovery/operator_request.h).
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

/// Returns the exit code, or nothing if the arguments are neither of these commands.
std::optional<int> run_retire_or_revive_command(const std::vector<std::string>& arguments);

}  // namespace rallypoint::server
