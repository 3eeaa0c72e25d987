#include "server/config/log_options.h"

#include <algorithm>
#include <filesystem>

#include "raft/base/option_text.h"
#include "raft/base/quantity.h"
#include "server/config/config_file.h"

namespace rallypoint::server {
namespace {

bool names_json(std::string_view format) {
  return option_text::to_lower(option_text::trim(format)) == "json";
}

/// No value stops the start, because earlier releases have ignored these options. As in etcd, 0 asks for the
/// default.
void take_warning_time(const OptionValues& values, const std::string& name, uint64_t& out_us,
                       std::vector<std::string>& warnings) {
  for (const std::string& option : {"experimental-" + name, name}) {
    const std::string text = text_value(values, option);
    const std::optional<Duration> time = quantity::parse_time(text);
    if (!time && !text.empty())
      warnings.push_back("--" + option + ": \"" + text +
                         "\" is not a time such as 100ms or 1s, and is ignored");
    const bool is_positive = !text.starts_with('-') && text.find_first_of("123456789") != std::string::npos;
    if (time && is_positive) out_us = std::max<int64_t>(time->us, 1);
  }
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

void take_log_options(const OptionValues& values, Options& options, OptionError& mistake,
                      std::vector<std::string>& warnings) {
  if (values.contains("log-level")) options.log_level = text_value(values, "log-level");
  options.log_level = option_text::to_lower(options.log_level);
  if (options.log_level == "warning") options.log_level = "warn";
  if (options.log_level == "panic" || options.log_level == "fatal" || options.log_level == "dpanic")
    options.log_level = "error";
  const std::vector<std::string> levels = {"debug", "info", "warn", "error"};
  if (std::find(levels.begin(), levels.end(), options.log_level) == levels.end())
    mistake.set("--log-level: \"" + options.log_level + "\" is not one of debug, info, warn, error");
  if (const auto found = values.find("log-outputs"); found != values.end()) {
    options.log_outputs = option_text::split_list(found->second);
    if (options.log_outputs.empty())
      mistake.set("--log-outputs: nothing given; write stderr, stdout or a file's path, several with commas");
  }
  const std::string format = text_value(values, "log-format");
  options.logs_json = names_json(format);
  if (!options.logs_json && !format.empty() && option_text::to_lower(format) != "console")
    warnings.push_back("--log-format: \"" + format + "\" is not one of console, json, and is ignored");
  take_warning_time(values, "warning-apply-duration", options.warning_apply_us, warnings);
  take_warning_time(values, "warning-unary-request-duration", options.warning_request_us, warnings);
}

}  // namespace rallypoint::server
