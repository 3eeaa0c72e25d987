// Shell completion. The scripts that `rallypoint completion` prints pass the typed line to
// `rallypoint __complete`, so they stay valid when commands and options change. No member is contacted.
#pragma once

#include <ostream>
#include <string>

#include "client/cli/cli.h"

namespace rallypoint::client::cli {

/// Prints "candidate<TAB>description" for each completion of the last word of `line`, which starts with
/// the name of the program. If it prints nothing, the shell completes file names.
void print_completions(const std::string& line, const ProgramInfo& program, std::ostream& out);

}  // namespace rallypoint::client::cli
