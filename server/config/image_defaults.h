// The defaults of a member that runs in the container image.
#pragma once

#include <string>
#include <vector>

#include "server/config/options.h"

namespace rallypoint::server {

/// Adds what the container image sets where no flag or variable does.
void add_image_defaults(OptionValues& values, OptionError& dropped);

}  // namespace rallypoint::server
