// The options of a member as they may appear in a bug report.
#pragma once

#include <string>
#include <vector>

#include "server/common/config/option_values.h"

namespace rallypoint::server {

/// Returns "--name=value" for each option. A value that is or may be a secret is replaced with "(hidden)".
std::vector<std::string> shareable_options(const OptionValues& given);

}  // namespace rallypoint::server
