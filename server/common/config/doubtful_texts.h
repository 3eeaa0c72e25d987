// Handles the texts of options that a script or a template has left unfinished.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "server/common/config/option_values.h"
#include "server/common/config/variables.h"

namespace rallypoint::server {

/// Returns a sentence on what is probably wrong with the value (raft/base/typed_text.h), or an empty text.
std::string doubt_about_option(const std::string& name, std::string_view value);

/// Adds a warning for each value that has such a doubt. It also sets `dropped` if the value has swallowed
/// another option, or if a new store would begin under that name.
void check_doubtful_texts(const OptionValues& values, const OptionVariables& variables,
                          std::vector<std::string>& warnings, OptionError& dropped);

}  // namespace rallypoint::server
