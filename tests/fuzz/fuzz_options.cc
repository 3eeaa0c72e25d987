// Any bytes as what configures a member or the CLI: arguments, variables, the configuration file, the small
// files that options name, and the kernel's files about mounts and limits. The result is a value or a
// message.
#include <netdb.h>

#include "client/cli/options.h"
#include "server/common/config/cluster_options.h"
#include "server/common/config/config_file.h"
#include "server/common/config/options.h"
#include "server/common/system/cores.h"
#include "server/common/system/memory.h"
#include "server/common/system/mounts.h"
#include "server/lifecycle/passwords/password_files.h"
#include "tests/fuzz/parsers.h"
#include "tests/fuzz/targets.h"

/// Replaces the C library's function, so that no invented name is sent to a name server.
extern "C" int getaddrinfo(const char*, const char*, const addrinfo*, addrinfo**) {
  return EAI_NONAME;
}

namespace rallypoint::fuzz::options_target {
namespace {

void check_options(const std::vector<std::string>& arguments, const std::vector<std::string>& variables) {
  const server::ParsedOptions parsed = server::parse_options(arguments, variables);
  RALLY_CHECK(parsed.options || !parsed.out.empty() || (!parsed.error.empty() && parsed.exit_code != 0));
}

/// A process cannot get a zero byte in an argument. The option config-file would read any file.
bool is_command_line(std::string_view input) {
  return input.find('\0') == std::string_view::npos && input.find("config-file") == std::string_view::npos &&
         input.find("CONFIG_FILE") == std::string_view::npos;
}

void config_text(std::string_view text) {
  const auto settings = server::parse_config(text);
  RALLY_CHECK(settings.is_ok() || !settings.status().message().empty());
}

void config_file(std::string_view text) {
  check_options({"--config-file", scratch_file("config", text)}, {});
}

void arguments(std::string_view input) {
  if (is_command_line(input)) check_options(parts_of(input), {});
}

void variables(std::string_view input) {
  if (!is_command_line(input)) return;
  check_options({}, parts_of(input));
  client::cli::GlobalOptions options;
  (void)client::cli::read_environment(parts_of(input), options);
}

void small_files(std::string_view content) {
  server::Options options;
  options.wanted_size_file = options.join_secret_file = scratch_file("small", content);
  options.root_password_file = options.join_secret_file;
  if (const auto size = server::read_wanted_size(options); size.is_ok())
    RALLY_CHECK(*size >= 1 && *size <= 9);
  std::vector<std::string> warnings;
  if (const auto secret = server::read_join_secret(options, warnings); secret.is_ok())
    RALLY_CHECK(!secret->empty());
  (void)server::read_users_from_files(options);
}

void kernel_files(std::string_view input) {
  if (input.find("..") != std::string_view::npos) return;  // The paths must stay in the folder.
  constexpr const char* kNames[] = {"proc/self/mountinfo", "proc/self/cgroup",      "proc/meminfo",
                                    "cgroup/cpu.max",      "cgroup/memory.current", "cgroup/memory.max",
                                    "cgroup/memory.stat"};
  const auto parts = parts_of(input, std::size(kNames));
  for (size_t i = 0; i < std::size(kNames); ++i) scratch_file(kNames[i], parts[i]);
  const std::string root = scratch_folder() + "/";
  (void)server::mount_of("/var/lib/data", root);
  (void)server::tightest_memory_limit(root);
  RALLY_CHECK(server::cgroup_quota_cores(root).value_or(1) >= 1);
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  return run_chosen(data, size, {config_text, config_file, arguments, variables, small_files, kernel_files});
}

const Target kTarget("options", test_input);

}  // namespace rallypoint::fuzz::options_target
