// `rallypoint leave-out ENTRY.STEP`: the only way in which a member comes to leave out a committed step of
// the log. It runs on the data directory of a stopped member that has crashed in that step
// (server/lifecycle/directory/crash_guard.h).
//
// It first asks the other members at their peer ports. It refuses if one of them has applied the step,
// because that member may have acknowledged the write, or if one runs but does not say.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

/// Returns the exit code, or nothing if the arguments are not this command.
std::optional<int> run_leave_out_command(const std::vector<std::string>& arguments);

}  // namespace rallypoint::server
