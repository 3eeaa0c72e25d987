// The rules between options: defaults that follow from other options, and combinations that are wrong or
// doubtful.
#pragma once

#include "server/common/config/options.h"

namespace rallypoint::server {

/// Requires that all rows were read without an error.
void apply_option_rules(const OptionReading& reading);

}  // namespace rallypoint::server
