#include "server/config/log_options.h"

#include <algorithm>

#include "raft/base/option_text.h"

namespace rallypoint::server {

void take_log_options(const OptionValues& values, Options& options, OptionError& mistake, std::vector<std::string>& /*warnings*/) {
  if (values.contains("log-level")) options.log_level = text_value(values, "log-level");
  options.log_level = option_text::to_lower(options.log_level);
  if (options.log_level == "warning") options.log_level = "warn";
  if (options.log_level == "panic" || options.log_level == "fatal" || options.log_level == "dpanic") options.log_level = "error";
  const std::vector<std::string> levels = {"debug", "info", "warn", "error"};
  if (std::find(levels.begin(), levels.end(), options.log_level) == levels.end())
    mistake.set("--log-level: \"" + options.log_level + "\" is not one of debug, info, warn, error");
  if (const auto found = values.find("log-outputs"); found != values.end()) {
    options.log_outputs = option_text::split_list(found->second);
    if (options.log_outputs.empty())
      mistake.set("--log-outputs: nothing given; write stderr, stdout or a file's path, several with commas");
  }
}

}  // namespace rallypoint::server
