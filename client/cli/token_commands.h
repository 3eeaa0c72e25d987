// The commands `token list` and `token revoke`, with which root manages the tokens of jobs.
#pragma once

#include <vector>

#include "client/cli/command.h"

namespace rallypoint::client::cli {

std::vector<Command> token_commands();

}  // namespace rallypoint::client::cli
