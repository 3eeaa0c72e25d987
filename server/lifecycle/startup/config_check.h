// `rallypoint --check-config`: finds what would stop a start, without starting anything.
//
// It opens no port, contacts no member and leaves no file, so it may run beside the member that it checks. It
// judges permissions for the user who runs it. Only main calls it, in place of a start.
#pragma once

#include <ostream>
#include <string>
#include <vector>

#include "server/common/config/options.h"

namespace rallypoint::server {

/// Prints a line for each error and warning. `warnings` are those of parse_options(). Returns the exit code,
/// which is 1 if there is an error.
int run_config_check(const Options& options, std::vector<std::string> warnings, std::ostream& out);

}  // namespace rallypoint::server
