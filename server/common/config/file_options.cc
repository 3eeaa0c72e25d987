#include "server/common/config/file_options.h"

#include <unistd.h>

#include <format>
#include <set>
#include <utility>

#include "server/common/config/config_file.h"
#include "server/common/config/options_table.h"

#include "raft/base/quantity.h"

namespace rallypoint::server {
namespace {

constexpr uint64_t kPlausibleNanosecondsMin = 1'000'000;

/// In etcd's file, a plain number for a time counts nanoseconds. Returns the value as a flag would have it.
/// The author of "grpc-keepalive-timeout: 20" did not mean those, so the parser gets no unit and refuses it.
std::string flag_value_of(const std::string& text, const OptionRow& row) {
  const bool is_negative = text.starts_with('-');
  const auto number = quantity::parse_count(std::string_view(text).substr(is_negative ? 1 : 0));
  if (row.value_name != "TIME" || !number) return text;
  if (is_negative || *number == 0 || *number >= kPlausibleNanosecondsMin)
    return (is_negative ? "-" : "") + std::to_string(*number) + "ns";
  return text;
}

/// An empty value asks for the default, so the result leaves it out.
Result<OptionValues> values_of_settings(const std::vector<ConfigSetting>& settings,
                                        std::vector<std::string>& warnings) {
  OptionValues values;
  std::set<std::string> written;  // A key from << is there to be replaced.
  for (const ConfigSetting& setting : settings) {
    const std::string& name = setting.option;
    const auto refuse = [&](const std::string& why) {
      return Status::invalid_argument(
          setting.line == 0 ? name + why : std::format("line {}: {}{}", setting.line, name, why));
    };
    const OptionRow* row = find_option(name);
    if (row == nullptr) {
      if (is_experiment_of_etcd(name))
        warnings.push_back("--" + name + " has no effect here");
      else if (!setting.is_anchor || name.contains("security") || !resembled_option(name).empty())
        return refuse(" is not an option, so correct or remove the key" + suggest_options(name, ""));
      continue;
    }
    if (name == "root-password-file" && setting.value.empty())
      return refuse(" is empty, so everybody would be served; give a path, or remove the key");
    const std::string value = flag_value_of(setting.value, *row);
    if (written.contains(name) && !is_same_value(name, values[name], value))
      return refuse(" has another value in an earlier key; remove one of them");
    values[name] = value;
    if (!setting.is_merged) written.insert(name);
  }
  std::erase_if(values, [](const auto& entry) { return entry.second.empty(); });
  return values;
}

}  // namespace

bool has_member_data(const std::string& directory) {
  return ::access((directory + "/identity").c_str(), F_OK) == 0;
}

Status apply_config_file(const std::string& path, const OptionVariables& variables, OptionValues& values,
                         OptionFindings& findings) {
  const auto settings = read_config_file(path);
  if (!settings.is_ok()) return settings.status();
  Result<OptionValues> file = values_of_settings(*settings, findings.warnings);
  if (!file.is_ok()) return file.status();
  for (const auto& [name, value] : values) {
    const bool is_in_file = file->contains(name);
    const std::string given = variables.contains(name) ? variables.at(name) : "--" + name;
    if (!is_in_file && !find_option(name)->has(OptionRow::kNotBesideFile))
      file->emplace(name, value);
    else if (value.empty() || !is_same_value(name, value, text_value(*file, name)))
      findings.refused.set(
          is_in_file
              ? std::format("{} and the key {} in {} have different values; remove one of them", given, name,
                            path)
              : std::format(
                    "{} does not apply beside --config-file; move it into {} as {}, or remove it if the "
                    "member has run without it",
                    given, path, name));
  }
  values = std::move(*file);
  return Status::ok();
}

}  // namespace rallypoint::server
