// The command line of `rallypoint snapshot restore FILE`; server/lifecycle/recovery/restore.h does the work.
//
// The command takes the options of the member that will serve the data, and those of etcdutl. They may stand
// before, between and after its words.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

/// Runs the command and returns its exit code, or returns nothing if `arguments` are not this command.
/// They must include neither the program's name nor the global options of the client commands.
std::optional<int> run_restore_command(const std::vector<std::string>& arguments, bool is_etcdutl);

}  // namespace rallypoint::server
