// What the binary does under the name etcdutl: the commands that work on a backup file. The server runs
// `snapshot restore`, and `snapshot status` and `version` are rows of the common table.
#pragma once

#include <ostream>
#include <string>

#include "client/cli/command.h"

namespace rallypoint::client::cli {

/// Returns null if etcdutl has no such command here.
const Command* find_etcdutl_command(const std::string& name);
/// Says what to use instead of the command `name`.
Outcome refuse_etcdutl_command(const std::string& name);
void print_etcdutl_help(std::ostream& out);

}  // namespace rallypoint::client::cli
