// `rallypoint recover` leads out of a lost quorum. It runs on a surviving member's machine, asks the others,
// says what may be lost, and leaves a request for the member (server/lifecycle/recovery/operator_request.h).
// It also decides for a restore that waits, and makes a copy of a directory the cluster of a drill.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

/// Returns the exit code, or nothing if the arguments are not this command.
std::optional<int> run_recover_command(const std::vector<std::string>& arguments);

}  // namespace rallypoint::server
