#include "server/common/config/doubtful_texts.h"

#include <unistd.h>

#include <format>

#include "raft/base/option_text.h"
#include "raft/base/typed_text.h"
#include "server/common/config/file_options.h"
#include "server/common/config/options_table.h"

namespace rallypoint::server {

std::string doubt_about_option(const std::string& name, std::string_view value) {
  const OptionRow* row = find_option(name);
  if (row == nullptr || row->kind != OptionRow::Kind::kTaken) return "";
  std::vector<std::string> paths;
  if (name == "log-outputs") paths = option_text::split_list(value);
  // All other paths lose the white space around them.
  if (row->value_name == "PATH" || row->value_name == "FILE")
    paths.emplace_back(name == "data-dir" ? value : option_text::trim(value));
  for (const std::string& path : paths)
    if (const std::string doubt = doubt_about_path(path); !doubt.empty())
      return std::format("--{}: \"{}\" {}", name, path, doubt);
  // Other values are not repeated, because tokens are among them.
  const std::string doubt = doubt_about_text(value);
  return doubt.empty() ? "" : "--" + name + " " + doubt;
}

void check_doubtful_texts(const OptionValues& values, const OptionVariables& variables,
                          std::vector<std::string>& warnings, OptionError& dropped) {
  for (const auto& [name, value] : values) {
    if (name == "config-file") continue;  // It was either read, or it is "false".
    std::string doubt = doubt_about_option(name, value);
    if (doubt.empty()) continue;
    if (name == "data-dir" ? ::access(value.c_str(), F_OK) != 0 : value.starts_with("--")) dropped.set(doubt);
    if (name == "data-dir" && has_member_data(value)) {
      if (value != option_text::trim(value)) continue;  // read_variables() warns of that.
      doubt += "; that directory has a member's data, so stop the member and move it too";
    }
    warnings.push_back(doubt + name_variables_in(doubt, variables));
  }
}

}  // namespace rallypoint::server
