// Reads etcd's configuration file (--config-file), in YAML or JSON, into the texts that the same options
// would have on the command line. parse_options() validates them.
//
// The rules are etcd's: keys are the names of flags in any case, TLS settings are in sections, an empty value
// means the default, and a duration without a unit counts nanoseconds. In addition, lines may be indented
// with tabs, and any comma-separated value may be a list. The limits of size and depth are checked first.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::server {

struct ConfigSetting {
  std::string option;      ///< The name of the flag, which may be unknown.
  std::string value;       ///< It is empty if the file asks for the default, or the key is unknown.
  size_t line = 0;         ///< It is 0 if the line is not known.
  bool is_merged = false;  ///< It comes from <<.
  bool is_anchor = false;  ///< The key is unknown, but an alias uses its value elsewhere.
};

/// Returns the settings in the order of the text. InvalidArgument names the line and the cause.
Result<std::vector<ConfigSetting>> parse_config(std::string_view text);
/// Reads and parses a file. Errors do not repeat its path.
Result<std::vector<ConfigSetting>> read_config_file(const std::string& path);

}  // namespace rallypoint::server
