// Reads the options that say what is logged, where and in which format.
#pragma once

#include <string>
#include <vector>

#include "server/config/options.h"

namespace rallypoint::server {

void take_log_options(const OptionValues& values, Options& options, OptionError& mistake,
                      std::vector<std::string>& warnings);

/// Looks for --log-format=json in options that could not be parsed, so that the error has that format too.
bool asks_for_json_log(const std::vector<std::string>& arguments,
                       const std::vector<std::string>& environment);

}  // namespace rallypoint::server
