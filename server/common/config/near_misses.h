// Finds the option that an unknown name was meant to be. A member ignores most unknown keys and variables, as
// etcd does. But it must not start without a security option whose name is only a little wrong.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "server/common/config/option_values.h"

namespace rallypoint::server {

size_t edit_distance(std::string_view a, std::string_view b);

/// A name that is no option, but resembles a security option, with a value that asks for something.
struct NearMiss {
  std::string name;    ///< as it was written, without the prefix of a variable
  std::string option;  ///< what was probably meant
  std::string error;

  /// True if that option is set too, as with etcd's former ETCD_CA_FILE beside ETCD_TRUSTED_CA_FILE.
  [[nodiscard]] bool is_covered_by(const OptionValues& values) const;
};

/// What reading the options has found, apart from their values.
struct OptionFindings {
  std::vector<std::string> warnings;
  std::vector<NearMiss> near_misses;
  OptionError dropped;  ///< a security option that would have no effect
};

/// Other programs set variables too, so these must resemble an option more closely than keys and flags.
enum class NameSource : uint8_t { kOnlyOurs, kShared };

/// Returns the security option that `name` resembles. Case and separators do not count.
std::optional<std::string> resembled_security_option(std::string_view name, NameSource source);

/// False for the values that switch a security option off, such as an empty one, false, or * for cors.
bool asks_for_security(std::string_view option, std::string_view value);

}  // namespace rallypoint::server
