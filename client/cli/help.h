// Prints the help texts. No line is longer than 80 columns.
#pragma once

#include <ostream>
#include <string>

namespace rallypoint::client::cli {

/// `name` is a command, a group such as "lease", or empty for the list of all commands.
void print_help(std::ostream& out, const std::string& name);

}  // namespace rallypoint::client::cli
