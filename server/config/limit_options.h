// Reads the options for timing, limits and compaction.
#pragma once

#include <string>
#include <vector>

#include "server/config/options.h"

namespace rallypoint::server {

void take_limit_options(const OptionValues& values, Options& options, OptionError& mistake,
                        std::vector<std::string>& warnings);

}  // namespace rallypoint::server
