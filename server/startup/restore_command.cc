#include "server/startup/restore_command.h"

#include <cstdio>

#include "raft/base/option_text.h"
#include "server/config/options.h"
#include "server/config/options_table.h"
#include "server/rpc/early_listen.h"
#include "server/startup/restore.h"
#include "server/system/descriptors.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

constexpr const char* kRestoreUsage =
    "usage: rallypoint snapshot restore FILE [--data-dir PATH] [--name NAME] [--initial-advertise-peer-urls "
    "URLS] ...\n"
    "Makes the data directory of a cluster of one from a file that `etcdctl snapshot save` wrote, here or at "
    "etcd, or from etcd's member/snap/db.\n"
    "FILE may also be the data directory of a stopped member.\n";

struct RestoreArguments {
  std::vector<std::string> words;           ///< The arguments that are neither options nor their values.
  std::vector<std::string> member_options;  ///< The options for parse_options().
  std::vector<std::string> ignored;         ///< The names of etcdutl's options that have no effect.
  std::string refused;                      ///< The name of an option of etcdutl that is not supported.
  bool wants_help = false;
  bool has_config_file = false;
};

RestoreArguments classify_restore_arguments(const std::vector<std::string>& arguments) {
  RestoreArguments result;
  // ETCD_CONFIG_FILE would replace the --data-dir of the command line. etcdutl does not read it either.
  result.member_options = {"--config-file="};
  for (auto next = arguments.begin(); next != arguments.end();) {
    std::string argument = *next++;
    if (argument == "--") {
      result.words.insert(result.words.end(), next, arguments.end());
      break;
    }
    const size_t dashes = argument.find_first_not_of('-');
    if (dashes == 0 || dashes == std::string::npos) {
      result.words.push_back(argument);
      continue;
    }
    const std::string name = argument.substr(dashes, argument.find('=') - dashes);
    const OptionRow* row = find_option(name);
    // An unknown experimental option of etcd may have a value. After the file, a word can be nothing else.
    const bool has_unknown_value = name.starts_with("experimental-") && result.words.size() == 3 &&
                                   next != arguments.end() && !next->starts_with('-');
    const bool takes_value =
        row != nullptr ? !row->is_flag
                       : name == "bump-revision" || name == "initial-memory-map-size" || has_unknown_value;
    if (takes_value && argument.find('=') == std::string::npos && next != arguments.end())
      argument += "=" + *next++;

    if (name == "help" || name == "h") {
      result.wants_help = true;
    } else if (name == "skip-hash-check" || name == "initial-memory-map-size") {
      result.ignored.push_back(name);
    } else if (name == "bump-revision" || name == "mark-compacted") {
      if (option_text::parse_bool(argument.substr(argument.find('=') + 1)).value_or(true))
        result.refused = name;
    } else {
      result.has_config_file |= name == "config-file";
      result.member_options.push_back(argument);
    }
  }
  return result;
}

int restore_and_report(const Options& options, const std::string& file) {
  close_early_listeners();
  raise_descriptor_limit();
  storage::PosixFileSystem file_system;
  const auto restored = restore_snapshot(options, file_system, file);
  if (!restored.is_ok()) {
    std::fprintf(stderr, "can't restore: %s\n", restored.status().message().c_str());
    return 1;
  }
  std::printf("restored %s into %s: %llu rows, up to log index %llu\n", file.c_str(),
              options.data_dir.c_str(), static_cast<unsigned long long>(restored->rows),
              static_cast<unsigned long long>(restored->index.value()));
  std::printf("Start it with: rallypoint --data-dir %s --name %s ... (the same options); then add members.\n",
              options.data_dir.c_str(), options.name.c_str());
  return 0;
}

}  // namespace

std::optional<int> run_restore_command(const std::vector<std::string>& arguments) {
  const RestoreArguments given = classify_restore_arguments(arguments);
  if (given.words.size() < 2 || given.words[0] != "snapshot" || given.words[1] != "restore")
    return std::nullopt;
  if (given.wants_help) {
    std::fputs(kRestoreUsage, stdout);
    return 0;
  }
  if (!given.refused.empty()) {
    std::fprintf(
        stderr,
        "rallypoint: --%s is not supported; remove it, and restart the clients that cache or watch keys\n",
        given.refused.c_str());
    return 2;
  }
  const ParsedOptions parsed = parse_options(given.member_options, process_environment());
  std::fputs(parsed.out.c_str(), stdout);
  std::fputs(parsed.error.c_str(), stderr);
  if (!parsed.options) return parsed.exit_code;
  if (given.words.size() != 3) {
    std::fputs(kRestoreUsage, stderr);
    return 2;
  }
  for (const std::string& warning : parsed.warnings)
    if (given.has_config_file) std::fprintf(stderr, "note: %s\n", warning.c_str());
  for (const std::string& name : given.ignored)
    std::fprintf(stderr, "note: --%s has no effect here\n", name.c_str());
  return restore_and_report(*parsed.options, given.words[2]);
}

}  // namespace rallypoint::server
