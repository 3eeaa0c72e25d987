#include "server/common/config/variables.h"

#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <format>
#include <functional>
#include <optional>

#include "raft/base/option_text.h"
#include "raft/base/spelling.h"
#include "server/common/config/doubtful_texts.h"
#include "server/common/config/options_table.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kExitWithParent = "RALLYPOINT_EXIT_WITH_PARENT";
constexpr std::string_view kVariablePrefixes[] = {"RALLYPOINT_", "ETCD_"};
constexpr std::string_view kRootPassword = "ROOT_PASSWORD";
/// Clients and Bitnami's scripts read these, after one of the prefixes. A member often shares its environment
/// with them, and only these of their names resemble an option.
constexpr std::string_view kOthersVariables[] = {
    "AUTH_JWT_TOKEN", "CA",        "CACERT",      "CACERT_FILE",  "CA_CERT",
    "CA_CERT_FILE",   "CERT",      "CLIENT_CERT", "CLIENT_KEY",   "CLIENT_URL",
    "CLIENT_URLS",    "CONF_FILE", "KEY",         "PASSWORD_FILE"};

std::string variable_name(std::string_view prefix, std::string_view option) {
  std::string name(prefix);
  for (const char c : option)
    name += c == '-' ? '_' : static_cast<char>(std::toupper(static_cast<unsigned char>(c)));
  return name;
}

const OptionRow* option_of_variable(std::string_view prefix, const std::string& name) {
  if (!name.starts_with(prefix)) return nullptr;
  for (const OptionRow& row : option_table())
    if (variable_name(prefix, row.name) == name) return &row;
  return nullptr;
}

/// Each pod gets NAME_SERVICE_HOST, NAME_SERVICE_PORT[_PORTNAME], NAME_PORT and NAME_PORT_2379_TCP[_...] for
/// each service of its namespace, such as etcd or rallypoint-client.
bool is_service_variable(const std::string& name, const std::string& value) {
  if (name.ends_with("_SERVICE_HOST") || (name + "_").find("_SERVICE_PORT_") != std::string::npos)
    return true;
  if (name.ends_with("_PORT") && value.find("://") != std::string::npos) return true;
  for (size_t at = name.find("_PORT_"); at != std::string::npos; at = name.find("_PORT_", at + 1)) {
    const size_t number = at + 6, end = name.find_first_not_of("0123456789", number);
    if (end == number || end == std::string::npos) continue;
    for (const std::string_view protocol : {"_TCP", "_UDP", "_SCTP"})
      if (name.compare(end, protocol.size(), protocol) == 0) return true;
  }
  return false;
}

/// Returns what a name with a byte order mark, spaces, "export", dashes or small letters was meant to be.
std::string intended_name(std::string_view name) {
  if (name.starts_with("\xef\xbb\xbf")) name.remove_prefix(3);
  name = option_text::trim(name);
  if (name.starts_with("export ")) name = option_text::trim(name.substr(7));
  return variable_name("", name);
}

std::string without_padding(std::string_view value) {
  constexpr std::pair<std::string_view, std::string_view> kQuotes[] = {
      {"\"", "\""}, {"'", "'"}, {"\u201c", "\u201d"}, {"\u2018", "\u2019"}};
  value = option_text::trim(value);
  for (const auto& [open, close] : kQuotes)
    if (value.size() >= open.size() + close.size() && value.starts_with(open) && value.ends_with(close))
      value = option_text::trim(value.substr(open.size(), value.size() - open.size() - close.size()));
  return std::string(value);
}

/// True if the value has syntax that only a shell would have resolved.
bool has_shell_syntax(const std::string& value) {
  return value.starts_with("~/") || value.find(" #") != std::string::npos ||
         value.find_first_of("$`\"'\r\n\t") != std::string::npos;
}

/// Returns why the padding of this value must stay, or null. Earlier releases took it as a part of the value.
const char* reason_to_keep_padding(const std::string& option, const std::string& value,
                                   const OptionValues& values) {
  const auto has_data = [](const std::string& path) {
    return ::access((path + "/identity").c_str(), F_OK) == 0 ||
           ::access((path + "/way-back").c_str(), F_OK) == 0;
  };
  if (option == "initial-cluster-token") return "the ids of a cluster are derived from it";
  if (option == "data-dir" && has_data(value))
    return "that directory has a member's data; stop the member and rename the directory";
  if (option == "name" && !values.contains("data-dir") && has_data(default_data_dir(value)))
    return "the default data directory of that name has a member's data; set --data-dir to it";
  return nullptr;
}

class VariableReader {
 public:
  VariableReader(OptionUse use, OptionValues& values, OptionFindings& findings)
      : use_(use), values_(values), findings_(findings) {}

  void read(std::string_view prefix, const std::string& name, const std::string& value) {
    const OptionRow* row = option_of_variable(prefix, name);
    if (row == nullptr) return;
    if (row->is_security && without_padding(value).empty()) warn(name, "is empty and is ignored");
    if (value.empty()) return;
    const std::string option(row->name);
    const auto [present, is_new] = values_.emplace(option, value);
    if (is_new) return void(variables_[option] = name);
    const bool has_flag = !variables_.contains(option);
    if (has_flag && use_ == OptionUse::kCommand) return;
    if (!is_same_value(option, without_padding(present->second), without_padding(value)))
      findings_.refused.set((has_flag ? "--" + option : variables_[option]) + " and " +
                            (!has_flag && variables_[option] == name ? "its form ETCD_CFG_*" : name) +
                            " have different values; remove one of them");
  }

  /// The map has data-dir before name, whose rule depends on it.
  OptionVariables finish() {
    for (const auto& [option, name] : OptionVariables(variables_)) {
      std::string& value = values_[option];
      const std::string clean = without_padding(value);
      if (clean == value) {
        if (has_shell_syntax(value) && doubt_about_option(option, value).empty())
          warn(name, "is used as it is written, although it has a quote, a comment, a line break, ~ or $");
      } else if (const char* reason = reason_to_keep_padding(option, value, values_)) {
        warn(name, std::string("keeps the quotes, spaces or line break around its value, because ") + reason);
      } else {
        warn(name, "is used without the quotes, spaces or line break around its value");
        value = clean;
      }
      if (!value.empty()) continue;
      values_.erase(option);
      variables_.erase(option);
    }
    return variables_;
  }

 private:
  void warn(const std::string& name, const std::string& text) {
    findings_.warnings.push_back("the environment variable " + name + " " + text);
  }

  const OptionUse use_;
  OptionValues& values_;
  OptionFindings& findings_;
  OptionVariables variables_;
};

void check_unknown_variable(std::string_view prefix, const std::string& name, const std::string& value,
                            const OptionValues& values, OptionFindings& findings) {
  if (option_of_variable(prefix, name) != nullptr || name == std::string(prefix).append(kRootPassword))
    return;
  // The Python package finds its programs with the last two, and the servers that it starts inherit them.
  if (name == kExitWithParent || name == "RALLYPOINT_BINARY" || name == "RALLYPOINT_C_LIBRARY") return;
  if (value.empty() || is_service_variable(name, value)) return;
  const std::string intended = intended_name(name);
  const std::string head = intended.substr(0, intended.find('_') + 1);  // It is empty without an underscore.
  const std::string rest = intended.substr(head.size());
  // Only one of the two parts may be wrong. A prefix with a number, such as ETCD2_, is meant as it is.
  const bool is_known =
      rest == kRootPassword || option_of_variable(prefix, std::string(prefix) + rest) != nullptr;
  if (head != prefix && (!is_known || head.find_first_of("0123456789") != std::string::npos ||
                         spelling::edit_distance(head, prefix) > 1))
    return;
  // Docker's links copy the variables of another container to NAME_ENV_*.
  if (rest.starts_with("ENV_") || std::ranges::contains(kOthersVariables, rest)) return;
  std::string as_option = option_text::to_lower(rest);
  std::ranges::replace(as_option, '_', '-');
  const std::string option = is_experiment_of_etcd(as_option) ? "" : resembled_option(as_option);
  if (option.empty())
    return findings.warnings.push_back("the environment variable " + name +
                                       " names no option and is ignored");
  if (is_same_value(option, without_padding(value), text_value(values, option))) return;
  const std::string meant = option == "root-password-file" && !rest.contains("FIL")
                                ? std::string(prefix).append(kRootPassword)
                                : variable_name(prefix, option);
  findings.refused.set("the environment variable \"" + name + "\" names no option; write " + meant +
                       ", or remove it");
}

/// Calls `visit` with a prefix, a name and a value, for each of the two prefixes and each entry.
template <typename Visit>
void for_each_variable(const std::vector<std::string>& environment, Visit visit) {
  for (const std::string_view prefix : kVariablePrefixes)
    for (const std::string& entry : environment)
      if (const size_t equals = entry.find('='); equals != std::string::npos)
        visit(prefix, entry.substr(0, equals), entry.substr(equals + 1));
}

}  // namespace

OptionVariables read_variables(const std::vector<std::string>& environment, OptionUse use,
                               OptionValues& values, OptionFindings& findings) {
  VariableReader reader(use, values, findings);
  for_each_variable(environment, std::bind_front(&VariableReader::read, &reader));
  return reader.finish();
}

void check_unknown_variables(const std::vector<std::string>& environment, const OptionValues& values,
                             OptionFindings& findings) {
  for_each_variable(environment,
                    [&](std::string_view prefix, const std::string& name, const std::string& value) {
                      check_unknown_variable(prefix, name, value, values, findings);
                    });
}

void check_empty_data_dir(const std::vector<std::string>& environment, const OptionValues& values,
                          const std::string& chosen, OptionFindings& findings) {
  if (!text_value(values, "data-dir").empty() || ::access(chosen.c_str(), F_OK) == 0) return;
  for_each_variable(environment, [&](std::string_view prefix, const std::string& name, const std::string&) {
    if (name == variable_name(prefix, "data-dir"))
      findings.dropped.set(std::format(
          "{} is empty, so a new store would begin in {}; give it a directory, or remove it", name, chosen));
  });
}

void read_root_password(const std::vector<std::string>& environment, Options& options,
                        OptionFindings& findings) {
  for (const std::string_view prefix : kVariablePrefixes) {
    const std::string name = std::string(prefix).append(kRootPassword);
    const auto entry = std::ranges::find_if(
        environment, [&](const std::string& any) { return any.starts_with(name + "="); });
    if (entry == environment.end()) continue;
    const auto warn = [&](const std::string& text) {
      findings.warnings.push_back(std::format("the environment variable {} {}", name, text));
    };
    std::string password = entry->substr(name.size() + 1);
    password.erase(password.find_last_not_of("\r\n") + 1);  // Env files and Kubernetes Secrets leave these.
    if (options.requires_authentication()) {
      if (!password.empty() && password != options.founding_root_password)
        findings.dropped.set(
            (options.root_password_file.empty() ? options.root_password_variable : "--root-password-file") +
            " and " + name + " both give root a password; remove one of them");
    } else if (password.empty()) {
      // Bitnami's image and its charts set ETCD_ROOT_PASSWORD to an empty text for a cluster without users.
      if (prefix == "RALLYPOINT_") findings.dropped.set(name + " is empty; give it a password, or remove it");
      warn("is empty, so it does not enable authentication");
    } else {
      if (without_padding(password) != password)
        warn("has quotes or spaces around its value; they are a part of the password");
      options.root_password_variable = name;
      options.founding_root_password = std::move(password);
    }
  }
}

bool read_exit_with_parent(const std::vector<std::string>& environment, OptionFindings& findings) {
  const std::string name(kExitWithParent);
  for (const std::string& entry : environment) {
    if (!entry.starts_with(name + "=")) continue;
    const std::string value = without_padding(std::string_view(entry).substr(name.size() + 1));
    const std::optional<bool> flag = option_text::parse_bool(value);
    if (!flag && !value.empty())
      findings.dropped.set("the environment variable " + name + " is neither 1 nor 0");
    return flag.value_or(false);
  }
  return false;
}

std::string name_variables_in(const std::string& error, const OptionVariables& variables) {
  std::string text;
  for (const auto& [option, name] : variables)
    if (error.starts_with("--" + option + ":") || error.find("--" + option + " ") != std::string::npos)
      text.append(" (").append(name).append(" sets --").append(option).append(")");
  return text;
}

}  // namespace rallypoint::server
