// Finds the option that an unknown name was meant to be. Other programs set variables too, so an unknown
// variable stops the start only if it resembles an option. For flags and keys, the result is only advice.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "server/common/config/option_values.h"

namespace rallypoint::server {

/// What reading the options has found, apart from their values.
struct OptionFindings {
  std::vector<std::string> warnings;
  OptionError refused;  ///< A setting would not be obeyed. That also stops a command such as `recover`.
  OptionError dropped;  ///< A member must not serve with these options, but a command may use them.
};

/// Returns the option that `name` resembles, or an empty text. Case and separators do not count, and neither
/// do the options of etcd that have no effect here.
std::string resembled_option(std::string_view name);

/// Returns "; did you mean --data-dir?" or an empty text.
std::string suggest_options(std::string_view unknown, std::string_view dashes = "--");

/// etcd's experiments come and go with its versions, and clients see nothing of them.
bool is_experiment_of_etcd(std::string_view name);

/// True if both texts mean the same for this option. An empty text stands for the default.
bool is_same_value(std::string_view option, std::string_view one, std::string_view other);

/// False for the values that switch a security option off, such as an empty one, false, or * for cors.
bool asks_for_security(std::string_view option, std::string_view value);

}  // namespace rallypoint::server
