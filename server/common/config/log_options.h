// Finds the format of the log without parse_options().
#pragma once

#include <string>
#include <vector>

namespace rallypoint::server {

/// Looks for --log-format=json in options that could not be parsed, so that the error has that format too.
bool asks_for_json_log(const std::vector<std::string>& arguments,
                       const std::vector<std::string>& environment);

}  // namespace rallypoint::server
