// Reads the options that open or close a part of a member's API. None that closes something is ignored.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "server/config/options.h"

namespace rallypoint::server {

/// The URLs and the data directory of `options` must be set.
void take_service_options(const OptionValues& values, Options& options, OptionError& mistake,
                          std::vector<std::string>& warnings);

/// True if this value of the option closes something that is open by default.
bool closes_service(std::string_view option, std::string_view value);

}  // namespace rallypoint::server
