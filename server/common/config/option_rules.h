// The rules between options: defaults that follow from other options, and combinations that are wrong or
// doubtful.
#pragma once

#include <string_view>

#include "server/common/config/options.h"

namespace rallypoint::server {

/// Requires that all rows were read without an error.
void apply_option_rules(const OptionReading& reading);

/// True if this value of the option closes something that is open by default. Such a value is never ignored.
bool closes_service(std::string_view option, std::string_view value);

}  // namespace rallypoint::server
