// Reads the options that say what is logged, where and in which format.
#pragma once

#include <string>
#include <vector>

#include "server/config/options.h"

namespace rallypoint::server {

void take_log_options(const OptionValues& values, Options& options, OptionError& mistake, std::vector<std::string>& warnings);

}  // namespace rallypoint::server
