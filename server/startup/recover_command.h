// `rallypoint recover` leads out of a lost quorum. It runs on a surviving member's machine, asks the others,
// says what may be lost, and leaves the file RECOVER. The member itself makes the change, at once if it runs
// and otherwise at its next start (server/startup/lifecycle.h). So the right to recover is the right to write
// the data directory, and all files keep their owner.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

/// Returns the exit code, or nothing if the arguments are not this command.
std::optional<int> run_recover_command(const std::vector<std::string>& arguments);

}  // namespace rallypoint::server
