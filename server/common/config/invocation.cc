#include "server/common/config/invocation.h"

#include <algorithm>

#include "raft/base/option_text.h"
#include "server/common/config/cluster_options.h"
#include "server/common/config/image_defaults.h"
#include "server/common/config/options.h"
#include "server/common/config/shell_line.h"

namespace rallypoint::server {
namespace {

using CommandWords = std::vector<std::string>;

constexpr const char* kImagePrograms = "etcd, etcdctl, etcdutl or rallypoint";

std::string name_of_program(const std::string& path) {
  return path.substr(path.rfind('/') + 1);
}

bool is_name_of_binary(const std::string& name) {
  return name == "rallypoint" || name == "etcd" || name == "etcdctl" || name == "etcdutl";
}

bool is_name_of_shell(const std::string& name) {
  return name == "sh" || name == "bash";
}

/// Bitnami's entrypoint lets `etcd` listen on all addresses. A file for that image has one of these.
/// ALLOW_NONE_AUTHENTICATION=no asks for protection, so it must not open the port.
bool has_bitnamis_variables(const CommandWords& environment) {
  return option_text::parse_bool(value_of_variable(environment, "ALLOW_NONE_AUTHENTICATION"))
             .value_or(false) ||
         !value_of_variable(environment, "ETCD_ROOT_PASSWORD").empty();
}

/// Bitnami's healthcheck.sh finds the member's URL, certificate and password in the member's options.
Result<CommandWords> arguments_of_health_check(const CommandWords& environment) {
  const ParsedOptions parsed = parse_options({"--image-defaults"}, environment, OptionUse::kCommand);
  if (!parsed.options) return Status::invalid_argument("the member's options are wrong: " + parsed.error);
  const Options& options = *parsed.options;
  Url url = options.listen_client_urls.front();
  if (is_wildcard(url)) url.host = url.host == "::" ? "::1" : "127.0.0.1";
  CommandWords arguments = {"endpoint", "health", "--endpoints=" + url.to_string()};
  // The member listens on this address itself, and its certificate may name only others.
  if (url.is_tls()) arguments.emplace_back("--insecure-skip-tls-verify");
  if (const net::TlsSettings& tls = options.client_tls.settings;
      url.is_tls() && !tls.ca_file.empty() && !tls.cert_file.empty())
    arguments.insert(arguments.end(), {"--cert=" + tls.cert_file, "--key=" + tls.key_file});
  if (options.requires_authentication())
    arguments.insert(arguments.end(), {"--user=root", options.root_password_file.empty()
                                                          ? "--password=" + options.founding_root_password
                                                          : "--password-file=" + options.root_password_file});
  return arguments;
}

/// `arguments` are those of sh, such as -ec LINE or -e -c LINE.
Result<ShellLine> command_of_shell(const CommandWords& arguments, const CommandWords& environment) {
  const auto text = std::ranges::find_if_not(arguments, [](const std::string& word) {
    return word.starts_with('-') && word.find_first_not_of("ceux", 1) == std::string::npos;
  });
  const bool has_line = text != arguments.end() && std::any_of(arguments.begin(), text, [](const auto& word) {
                          return word.find('c') != std::string::npos;
                        });
  Result<ShellLine> line =
      has_line ? parse_shell_line(*text, environment) : Status::invalid_argument("it has no -c");
  if (line.is_ok() && !is_name_of_binary(name_of_program(line->words[0])) && !line->words[0].ends_with(".sh"))
    line = Status::invalid_argument("it runs " + line->words[0]);
  if (line.is_ok()) return line;
  return Status::invalid_argument("this image has no shell, and can't run this command, because " +
                                  line.status().message() + "; `sh -c` takes one call of " + kImagePrograms +
                                  ", such as `etcdctl endpoint health`");
}

}  // namespace

Result<Invocation> resolve_invocation(CommandWords words, CommandWords environment) {
  const bool is_in_image = runs_in_image(environment);
  const auto is_program = [&](const std::string& word) {
    if (word.starts_with('-')) return false;  // such as --data-dir=/var/lib/etcd
    const std::string name = name_of_program(word);
    return is_name_of_binary(name) || (is_in_image && (is_name_of_shell(name) || name.ends_with(".sh")));
  };
  Invocation invocation;
  // The entrypoints and the shell pass on to another program, so they continue the loop.
  for (bool follows_entrypoint = false; !words.empty(); follows_entrypoint = true) {
    const std::string name = is_program(words[0]) ? name_of_program(words[0]) : "rallypoint";
    words.erase(words.begin());
    if (name == "rallypoint" || name == "entrypoint.sh") {
      if (!words.empty() && is_program(words[0])) continue;
    } else if (is_name_of_shell(name)) {
      Result<ShellLine> line = command_of_shell(words, environment);
      if (!line.is_ok()) return line.status();
      environment.insert(environment.begin(), line->assignments.rbegin(), line->assignments.rend());
      invocation.variables.insert(invocation.variables.end(), line->assignments.begin(),
                                  line->assignments.end());
      words = std::move(line->words);
      continue;
    } else if (name == "healthcheck.sh") {
      Result<CommandWords> arguments = arguments_of_health_check(environment);
      if (!arguments.is_ok()) return arguments.status();
      words = std::move(*arguments);
    } else if (name == "run.sh" || name == "etcd") {
      const bool has_only_options = words.empty() || words[0].starts_with('-');
      if (name == "run.sh" ||
          (is_in_image && follows_entrypoint && has_only_options && has_bitnamis_variables(environment)))
        words.insert(words.begin(), "--image-defaults");
    } else if (name.ends_with(".sh")) {
      return Status::invalid_argument("this image has no shell, and can't run " + name + "; run " +
                                      kImagePrograms + ", or Bitnami's run.sh or healthcheck.sh");
    } else {
      invocation.program = name;
    }
    break;
  }
  invocation.arguments = std::move(words);
  return invocation;
}

}  // namespace rallypoint::server
