#include "client/cli/options.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <variant>

#include "client/cli/text.h"
#include "raft/base/option_text.h"
#include "raft/base/spelling.h"

namespace rallypoint::client::cli {
namespace {

constexpr const char* kGlobalGroup = "Options of all commands";

CLI::Option* add(CLI::App& app, const std::string& name, std::function<void(const std::string&)> take,
                 const std::string& help, const std::string& type) {
  CLI::Option* option = app.add_option_function<std::string>(name, std::move(take), help);
  option->type_name(type)->multi_option_policy(CLI::MultiOptionPolicy::TakeLast);
  return option;
}

struct GlobalRow {
  std::string_view name;
  std::variant<std::string GlobalOptions::*, bool GlobalOptions::*, Duration GlobalOptions::*,
               Words GlobalOptions::*, Compat GlobalOptions::*>
      field;
  std::string_view type;  ///< Empty for a flag.
  const char* help;
};

/// Rows are applied in this order, in which "user" must precede the passwords and tokens.
constexpr std::array<GlobalRow, 17> kGlobals = {{
    {"endpoints", &GlobalOptions::endpoints, "HOST:PORT,...",
     "The members to use. May be repeated. [127.0.0.1:2379]"},
    {"dial-timeout", &GlobalOptions::dial_timeout, "TIME",
     "Time limit for connecting to one member. With 0, only --command-timeout applies. [2s]"},
    {"command-timeout", &GlobalOptions::command_timeout, "TIME",
     "Time limit for a request with all retries. [5s]"},
    {"write-out", &GlobalOptions::write_out, "simple|json|fields|table|protobuf",
     "The output format. [simple]"},
    {"hex", &GlobalOptions::hex, "", "Print keys and values in hexadecimal. With -w fields, and in the JSON of members, print ids that way."},
    {"compat", &GlobalOptions::compat, "0.2|0.3|0.4|none",
     "Print the columns and words of that release, for scripts that read them. [none]"},
    {"cacert", &GlobalOptions::cacert, "FILE", "Verify the members with these CA certificates."},
    {"cert", &GlobalOptions::cert, "FILE", "Present this client certificate."},
    {"key", &GlobalOptions::key, "FILE", "The private key of --cert."},
    {"server-name", &GlobalOptions::server_name, "NAME",
     "Expect this name in the certificates of members instead of the host of the endpoint."},
    {"insecure-transport", &GlobalOptions::insecure_transport, "",
     "With =false, use TLS even without https:// or certificate options. [true]"},
    {"insecure-skip-tls-verify", &GlobalOptions::insecure_skip_tls_verify, "",
     "Accept any server certificate. For tests only."},
    {"user", &GlobalOptions::user, "NAME[:PASSWORD]", "Log in as this user. Asks for a missing password."},
    {"password-file", &GlobalOptions::password_file, "FILE",
     "Read the password from a file."},
    {"password", &GlobalOptions::password, "TEXT",
     "The password. It is visible in the process list, unlike RALLYPOINT_PASSWORD."},
    {"token", &GlobalOptions::token, "TEXT", "Send this token instead of logging in."},
    {"auth-jwt-token", &GlobalOptions::token, "TEXT", "The same as --token."},
}};

/// These options of etcdctl are accepted and have no effect.
constexpr std::array kIgnoredWithValue = {"--keepalive-time", "--keepalive-timeout", "--discovery-srv-name",
                                          "--max-request-bytes", "--max-recv-bytes"};
constexpr std::array kIgnoredFlags = {"--debug", "--insecure-discovery"};

constexpr const char* kNoDiscovery = "DNS discovery is not supported; list the members in --endpoints";

/// RALLYPOINT_* replaces ETCDCTL_*, so it comes last.
constexpr std::array<std::string_view, 2> kClientPrefixes = {"ETCDCTL_", "RALLYPOINT_"};

/// These are the names of etcdctl 2, without separators. With RALLYPOINT_, the first two are a member's.
constexpr std::pair<std::string_view, std::string_view> kFormerVariables[] = {
    {"etcdctlcertfile", "cert"},   {"etcdctlkeyfile", "key"},   {"etcdctlcafile", "cacert"},
    {"etcdctlpeers", "endpoints"}, {"etcdctlusername", "user"}, {"rallypointusername", "user"}};

std::string variable_of_option(std::string_view prefix, std::string_view option) {
  std::string variable = upper(fmt::format("{}{}", prefix, option));
  std::ranges::replace(variable, '-', '_');
  return variable;
}

/// Returns the value, which is empty if the variable is not set.
std::string find_variable(const std::vector<std::string>& environment, const std::string& name) {
  for (const std::string& entry : environment)
    if (entry.starts_with(name + "=")) return entry.substr(name.size() + 1);
  return "";
}

/// Returns the option that a variable names, perhaps with a slip in one of its two parts, or an empty text.
std::string_view option_meant_by(const std::string& variable, std::string_view prefix) {
  const std::string letters = spelling::letters_of(variable), own = spelling::letters_of(prefix);
  for (const auto& [former, option] : kFormerVariables)
    if (letters == former && letters.starts_with(own)) return option;
  const auto is_meant = [&](std::string_view option) {
    const std::string known = spelling::letters_of(option);
    if (letters.starts_with(own)) return spelling::is_slip_for(letters.substr(own.size()), known);
    return letters.ends_with(known) && spelling::is_slip_for(letters.substr(0, letters.size() - known.size()), own);
  };
  for (const GlobalRow& row : kGlobals)
    if (is_meant(row.name)) return row.name;
  return is_meant("discovery-srv") ? "discovery-srv" : "";
}

Status parse_value(const std::string& text, std::string& value) {
  value = text;
  return Status::ok();
}

Status parse_value(const std::string& text, bool& value) {
  const auto parsed = option_text::parse_bool(text);
  if (!parsed) return Status::invalid_argument(go_quoted(text) + " is neither true nor false");
  value = *parsed;
  return Status::ok();
}

Status parse_value(const std::string& text, Duration& value) {
  const auto parsed = to_duration(text);
  if (!parsed)
    return Status::invalid_argument(go_quoted(text) + " is not a duration; write e.g. 5s, 500ms, 1m30s or 7d");
  value = *parsed;
  return Status::ok();
}

Status parse_value(const std::string& text, Words& endpoints) {
  endpoints = option_text::split_list(text);
  return endpoints.empty()
             ? Status::invalid_argument(go_quoted(text) + " names no member; write host:port,host:port")
             : Status::ok();
}

Status parse_value(const std::string& text, Compat& value) {
  const Result<Compat> parsed = parse_compat(text);
  if (!parsed.is_ok()) return parsed.status();
  value = *parsed;
  return Status::ok();
}

Status set_global(GlobalOptions& options, const GlobalRow& row, const std::string& text) {
  RALLY_RETURN_IF_ERROR(std::visit([&](auto field) { return parse_value(text, options.*field); }, row.field));
  if (options.command_timeout.us == 0)
    return Status::invalid_argument("no request can finish in 0s; write e.g. 5s");
  // Credentials on the command line override those of another kind in the environment.
  if (row.name == "password-file" || (row.name == "user" && text.find(':') != std::string::npos))
    options.password.clear();
  if (row.name == "user") options.token.clear();
  return Status::ok();
}

CLI::Option* add_global_option(CLI::App& app, const GlobalRow& row, GlobalOptions& options) {
  const std::string name = fmt::format("--{}", row.name);
  if (const auto* flag = std::get_if<bool GlobalOptions::*>(&row.field))
    return app.add_flag(name, options.**flag, row.help);
  const auto take = [name, &row, &options](const std::string& text) {
    if (Status status = set_global(options, row, text); !status.is_ok())
      throw CLI::ValidationError(name, status.message());
  };
  CLI::Option* option =
      add(app, row.name == "write-out" ? "-w," + name : name, take, row.help, std::string(row.type));
  return row.name == "endpoints" ? option->join(',') : option;
}

/// Splits --name= and -w=json into two words. CLI11 would take the next word as the value of the first, and
/// "=json" of the second.
Words separate_values(const Words& words, const CLI::App& app) {
  Words separated;
  for (const std::string& word : words) {
    const size_t equals = word.find('=');
    const bool is_misread = word.starts_with('-') && (equals == 2 || equals == word.size() - 1);
    const CLI::Option* option = is_misread ? app.get_option_no_throw(word.substr(0, equals)) : nullptr;
    if (option != nullptr && option->get_items_expected_min() > 0)
      separated.insert(separated.end(), {word.substr(0, equals), word.substr(equals + 1)});
    else
      separated.push_back(word);
  }
  return separated;
}

}  // namespace

void parse_words(CLI::App& app, const Words& words) {
  Words reversed = separate_values(words, app);
  std::reverse(reversed.begin(), reversed.end());  // CLI11 expects this order.
  app.parse(reversed);
}

void add_number(CLI::App& app, const std::string& name, int64_t& value, const std::string& help,
                int64_t least) {
  add(
      app, name,
      [name, least, &value](const std::string& text) {
        const auto number = option_text::parse_signed(text);
        if (!number) throw CLI::ValidationError(name, "\"" + text + "\" is not a whole number");
        if (*number < least)
          throw CLI::ValidationError(name, text + " is less than " + std::to_string(least));
        value = *number;
      },
      help, "N");
}

void add_duration(CLI::App& app, const std::string& name, Duration& value, const std::string& help) {
  add(
      app, name,
      [name, &value](const std::string& text) {
        if (Status status = parse_value(text, value); !status.is_ok())
          throw CLI::ValidationError(name, status.message());
      },
      help, "TIME");
}

void add_time_in(CLI::App& app, const std::string& name, int64_t& value, Duration unit,
                 const std::string& help, int64_t least) {
  add(
      app, name,
      [name, unit, least, &value](const std::string& text) {
        const auto count = quantity::parse_time_in(text, unit);
        if (!count)
          throw CLI::ValidationError(name, go_quoted(text) + " is not a number or a time such as 10s or 5m");
        if (*count < least)
          throw CLI::ValidationError(name, text + " is less than " + quantity::format_time({least * unit.us}));
        value = *count;
      },
      help, unit == quantity::kSecond ? "SECONDS|TIME" : "MS|TIME");
}

void add_lease(CLI::App& app, const std::string& name, int64_t& value, const std::string& help) {
  add(
      app, name,
      [&value](const std::string& text) {
        const auto id = to_lease_id(text);
        if (!id)
          throw CLI::ParseError(
              "bad lease ID (\"" + text + "\"), expecting ID in Hex: write it as `lease grant` prints it",
              kExitBadArguments);
        value = *id;
      },
      help, "ID");
}

void add_text(CLI::App& app, const std::string& name, std::string& value, const std::string& help,
              const std::string& type) {
  add(
      app, name, [&value](const std::string& text) { value = text; }, help, type);
}

Status read_environment(const std::vector<std::string>& environment, GlobalOptions& options) {
  for (const std::string_view prefix : kClientPrefixes) {
    for (const GlobalRow& row : kGlobals) {
      const std::string variable = variable_of_option(prefix, row.name);
      const std::string value = find_variable(environment, variable);
      if (value.empty()) continue;
      if (Status status = set_global(options, row, value); !status.is_ok())
        return Status::invalid_argument("environment variable " + variable + ": " + status.message());
    }
  }
  return Status::ok();
}

Status check_environment(const std::vector<std::string>& environment, const CLI::App& app) {
  const auto is_given = [&](std::string_view option) {
    return app.count(fmt::format("--{}", option)) != 0 || std::ranges::any_of(kClientPrefixes, [&](auto prefix) {
             return !find_variable(environment, variable_of_option(prefix, option)).empty();
           });
  };
  for (const std::string& entry : environment) {
    const size_t equals = entry.find('=');
    if (equals == std::string::npos || equals + 1 == entry.size()) continue;
    const std::string name = entry.substr(0, equals);
    const auto refuse = [&](const std::string& why) {
      return Status::invalid_argument(fmt::format("environment variable {}: {}", name, why));
    };
    if (name == "ETCDCTL_API" && option_text::trim(entry.substr(equals + 1)) == "2")
      return refuse("the commands use only the v3 API, which has other keys than the v2 API");
    for (const std::string_view prefix : kClientPrefixes) {
      const std::string_view option = option_meant_by(name, prefix);
      if (option == "discovery-srv") return refuse(kNoDiscovery);
      if (!option.empty() && !is_given(option))
        return refuse("it names no option; write " + variable_of_option(prefix, option));
    }
  }
  return Status::ok();
}

void add_global_options(CLI::App& app, GlobalOptions& options) {
  for (const GlobalRow& row : kGlobals) add_global_option(app, row, options)->group(kGlobalGroup);
  for (const char* name : kIgnoredWithValue)
    add(
        app, name, [](const std::string&) {}, "", "")
        ->group("");
  for (const char* name : kIgnoredFlags) app.add_flag(name)->group("");
  add(
      app, "-d,--discovery-srv",
      [](const std::string& domain) {
        if (!domain.empty()) throw CLI::ValidationError("--discovery-srv", kNoDiscovery);
      },
      "", "")
      ->group("");
}

bool is_global_option(const std::string& argument, bool& takes_value) {
  const bool has_value = argument.find('=') != std::string::npos;
  const std::string name = argument.substr(0, argument.find('='));
  takes_value = false;
  if (std::find(kIgnoredFlags.begin(), kIgnoredFlags.end(), name) != kIgnoredFlags.end()) return true;
  // -wjson is this option, but -wal-dir is one of the server.
  if (name.starts_with("-w") && name.find('-', 1) == std::string::npos)
    return takes_value = argument == "-w", true;
  const auto* row = std::find_if(kGlobals.begin(), kGlobals.end(),
                                 [&](const GlobalRow& one) { return name == fmt::format("--{}", one.name); });
  if (row != kGlobals.end() && row->type.empty()) return true;
  const bool known =
      row != kGlobals.end() ||
      std::find(kIgnoredWithValue.begin(), kIgnoredWithValue.end(), name) != kIgnoredWithValue.end() ||
      name == "-d" || name == "--discovery-srv";
  takes_value = known && !has_value;
  return known;
}

}  // namespace rallypoint::client::cli
