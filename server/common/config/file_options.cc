#include "server/common/config/file_options.h"

#include <unistd.h>

#include <algorithm>
#include <set>
#include <utility>

#include "server/common/config/config_file.h"
#include "server/common/config/option_rules.h"
#include "server/common/config/options_table.h"

#include "raft/base/option_text.h"
#include "raft/base/quantity.h"

namespace rallypoint::server {
namespace {

constexpr size_t kMisspelledCharactersMax = 5;
constexpr uint64_t kPlausibleNanosecondsMin = 1'000'000;

bool has_tls_url(const std::string& urls) {
  const std::string text = option_text::to_lower(urls);
  return std::ranges::any_of(std::initializer_list<const char*>{"https:", "unixs:", "tls:"},
                             [&](const char* scheme) { return text.find(scheme) != std::string::npos; });
}

std::string place_of(const ConfigSetting& setting) {
  return (setting.line == 0 ? "" : "line " + std::to_string(setting.line) + ": ") + setting.option;
}

void note_unknown_key(const std::string& path, const ConfigSetting& setting, OptionFindings& findings) {
  const std::string& name = setting.option;
  const size_t dot = name.rfind('.');
  const std::string last = name.substr(dot + 1);
  if (dot == std::string::npos)
    findings.warnings.push_back(path + ", " + place_of(setting) +
                                (name.starts_with("experimental-")
                                     ? " has no effect here"
                                     : " is not an option and is ignored" + suggest_options(name)));
  // etcd's discovery has credentials of its own, under names like those of our options.
  if (name.starts_with("discovery-") && name.find("-file") == std::string::npos) return;
  // With this key misspelled, the member would serve everybody, so its value makes no difference.
  if (edit_distance(name, "root-password-file") <= kMisspelledCharactersMax)
    findings.dropped.set("--config-file " + path + ": " + place_of(setting) +
                         " is not an option; write root-password-file");
  auto option = resembled_security_option(name, NameSource::kOnlyOurs);
  if (!option) option = resembled_security_option(last, NameSource::kOnlyOurs);
  if (!option || !asks_for_security(*option, setting.value)) return;
  findings.near_misses.push_back({name, *option,
                                  "--config-file " + path + ": " + place_of(setting) +
                                      " is not an option; write " + *option +
                                      " without indentation, or remove the key"});
}

/// In etcd's file, a plain number for a time counts nanoseconds. Returns the value as a flag would have it.
std::string flag_value_of(const std::string& path, const ConfigSetting& setting, const OptionRow& row,
                          std::vector<std::string>& warnings) {
  const std::string& text = setting.value;
  const bool is_negative = text.starts_with('-');
  const auto number = quantity::parse_count(std::string_view(text).substr(is_negative ? 1 : 0));
  if (row.value_name != "TIME" || !number) return text;
  if (is_negative || *number == 0 || *number >= kPlausibleNanosecondsMin)
    return (is_negative ? "-" : "") + std::to_string(*number) + "ns";
  if (row.name == "backup-interval") return text;  // etcd has no such option, so it can be refused.
  // The author of "grpc-keepalive-timeout: 20" did not mean nanoseconds, which would close every connection.
  warnings.push_back(path + ", " + place_of(setting) + " is ignored, because " + text +
                     " would count nanoseconds; add a unit, as in " + std::to_string(*number) + "s");
  return "";
}

OptionValues values_of_settings(const std::string& path, const std::vector<ConfigSetting>& settings,
                                OptionFindings& findings) {
  OptionValues values;
  std::set<std::string> written;  // A key from << is there to be replaced.
  for (const ConfigSetting& setting : settings) {
    const std::string& name = setting.option;
    const OptionRow* row = find_option(name);
    if (row == nullptr) {
      note_unknown_key(path, setting, findings);
      continue;
    }
    const std::string subject = "--config-file " + path + ": " + place_of(setting);
    if (row->is_security && written.contains(name) && setting.value != "*" &&
        asks_for_security(name, text_value(values, name)) && !asks_for_security(name, setting.value))
      findings.dropped.set(subject + " switches off what an earlier key asks for; remove one of them");
    if (name == "root-password-file" && setting.value.empty())
      findings.dropped.set(subject +
                           " is empty, so everybody would be served; give a path, or remove the key");
    if (values.erase(name) != 0)
      findings.warnings.push_back(path + ", " + place_of(setting) + " replaces an earlier value");
    if (std::string value = flag_value_of(path, setting, *row, findings.warnings); !value.empty())
      values[name] = std::move(value);
    if (!setting.is_merged) written.insert(name);
  }
  return values;
}

/// Handles one option of the command line or the environment. `variable` is empty for a flag.
void replace_outer_option(const std::string& path, const std::string& name, const std::string& value,
                          const std::string& variable, OptionValues& file, OptionFindings& findings) {
  // Our systemd unit sets this variable as a default, so it must not stop a member that has a file.
  const bool is_units_default = variable == "RALLYPOINT_CORS" && value == "none";
  if (is_units_default && file.emplace(name, value).second) {
    findings.warnings.push_back("RALLYPOINT_CORS=none applies, because " + path + " does not set cors");
    return;
  }
  // The file of an import is still etcd's, so it does not have that option.
  if ((closes_service(name, value) || name == "import-etcd-data") && file.emplace(name, value).second) {
    findings.warnings.push_back("--" + name + "=" + value + " applies, because " + path + " does not set it");
    return;
  }
  const std::string in_file = text_value(file, name);
  const bool loses_tls = name.starts_with("listen-") && has_tls_url(value) && !has_tls_url(in_file);
  const bool loses_option = find_option(name)->is_security && asks_for_security(name, value) &&
                            !is_units_default && in_file != option_text::trim(value) &&
                            !(find_option(name)->is_flag && asks_for_security(name, in_file));
  if (loses_tls || loses_option)
    findings.dropped.set(
        (variable.empty() ? "--" + name : variable) +
        " asks for security, but --config-file replaces all flags and variables; move it into " + path +
        " as " + name);
  findings.warnings.push_back("--" + name +
                              " from the command line or the environment is ignored; set it in " + path +
                              (variable.empty() ? "" : ", and remove " + variable));
}

}  // namespace

bool has_member_data(const std::string& directory) {
  return ::access((directory + "/identity").c_str(), F_OK) == 0;
}

std::string suggest_options(std::string_view unknown) {
  std::vector<std::pair<size_t, std::string_view>> near;
  for (const OptionRow& row : option_table()) {
    const size_t distance = edit_distance(unknown, row.name);
    if (distance <= 2 + unknown.size() / 5 ||
        (unknown.size() >= 4 && row.name.find(unknown) != std::string_view::npos))
      near.emplace_back(distance, row.name);
  }
  std::sort(near.begin(), near.end());
  std::string out;
  for (size_t i = 0; i < std::min<size_t>(near.size(), 3); ++i) {
    out += (i == 0 ? "; did you mean --" : " or --");
    out += near[i].second;
  }
  return out + (out.empty() ? "" : "?");
}

Status apply_config_file(const std::string& path, const OptionVariables& variables, OptionValues& values,
                         OptionFindings& findings) {
  const auto settings = read_config_file(path);
  if (!settings.is_ok()) return settings.status();
  OptionValues file = values_of_settings(path, *settings, findings);
  if (file.empty()) findings.warnings.push_back(path + " sets no option, so all have their defaults");
  for (const auto& [name, value] : values)
    if (name != "config-file")
      replace_outer_option(path, name, value, variables.contains(name) ? variables.at(name) : "", file,
                           findings);
  // The member would start empty in the default directory, and its clients would see their keys disappear.
  const std::string& ignored_directory = values["data-dir"];
  if (!file.contains("data-dir") && !ignored_directory.empty() && has_member_data(ignored_directory))
    return Status::invalid_argument(
        "the file replaces --data-dir, which holds a member's data; add \"data-dir: " + ignored_directory +
        "\" to the file");
  values = std::move(file);
  return Status::ok();
}

}  // namespace rallypoint::server
