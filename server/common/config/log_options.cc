#include "server/common/config/log_options.h"

#include <filesystem>

#include "raft/base/option_text.h"
#include "server/common/config/config_file.h"

namespace rallypoint::server {
namespace {

bool names_json(std::string_view format) {
  return option_text::to_lower(option_text::trim(format)) == "json";
}

/// Returns the value of the last flag with this name, or else that of its variable.
std::string find_raw_option(const std::vector<std::string>& arguments,
                            const std::vector<std::string>& environment, const std::string& name,
                            const std::string& variable) {
  for (size_t i = arguments.size(); i-- > 0;)
    for (const std::string& flag : {"--" + name, "-" + name}) {
      if (arguments[i].starts_with(flag + "=")) return arguments[i].substr(flag.size() + 1);
      if (arguments[i] == flag && i + 1 < arguments.size()) return arguments[i + 1];
    }
  for (const std::string& start : {"RALLYPOINT_" + variable + "=", "ETCD_" + variable + "="})
    for (const std::string& entry : environment)
      if (entry.starts_with(start) && entry != start) return entry.substr(start.size());
  return "";
}

}  // namespace

bool asks_for_json_log(const std::vector<std::string>& arguments,
                       const std::vector<std::string>& environment) {
  std::string format = find_raw_option(arguments, environment, "log-format", "LOG_FORMAT");
  const std::string path = find_raw_option(arguments, environment, "config-file", "CONFIG_FILE");
  // A pipe cannot be read a second time.
  if (std::error_code ignored; !std::filesystem::is_regular_file(path, ignored)) return names_json(format);
  if (const auto settings = read_config_file(path); settings.is_ok())
    for (const ConfigSetting& setting : *settings)
      if (setting.option == "log-format") format = setting.value;
  return names_json(format);
}

}  // namespace rallypoint::server
