#include "server/lifecycle/recovery/restore_command.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cinttypes>
#include <cstdio>
#include <set>

#include "raft/base/known_texts.h"
#include "raft/base/option_text.h"
#include "raft/base/shell_word.h"
#include "server/clients/rpc/early_listen.h"
#include "server/common/config/image_defaults.h"
#include "server/common/config/options.h"
#include "server/common/config/options_table.h"
#include "server/common/system/descriptors.h"
#include "server/common/system/private_files.h"
#include "server/lifecycle/directory/directory_owner.h"
#include "server/lifecycle/migration/etcd_layout.h"
#include "server/lifecycle/recovery/backup_finder.h"
#include "server/lifecycle/recovery/etcdutl_folder.h"
#include "server/lifecycle/recovery/replacement.h"
#include "server/lifecycle/recovery/restore.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

constexpr const char* kRestoreUsage =
    "usage: rallypoint snapshot restore FILE [--data-dir PATH] [--name NAME] [--initial-advertise-peer-urls "
    "URLS] ...\n"
    "Makes a data directory from a file that `etcdctl snapshot save` wrote, here or at etcd, or from etcd's "
    "member/snap/db.\n"
    "Restore the same file on each member of --initial-cluster, or on one member alone and add the others.\n"
    "With --replace, it replaces the data of the stopped member that --config-file or --data-dir names, and\n"
    "keeps the former data in retired-N there. Without it, the directory must have no member.\n"
    "FILE may be compressed with gzip or zstd. It may also be - for the standard input, or the data "
    "directory "
    "of a stopped member.\n"
    "If root runs it, the files get the owner of --data-dir. With --group-access, its group may read them.\n"
    "The restored cluster's revision jumps by the clock, so no revision or fencing token is used twice.\n"
    "  --bump-revision N --mark-compacted   Raise the revision by N instead, and compact the history.\n";

struct RestoreArguments {
  std::vector<std::string> words;           ///< The arguments that are neither options nor their values.
  std::vector<std::string> member_options;  ///< The options for parse_options().
  std::vector<std::string> ignored;         ///< The names of etcdutl's options that have no effect.
  std::set<std::string> names;              ///< of member_options
  std::string bump_revision = "0";
  std::string mark_compacted = "false";
  std::string replace = "false";
  bool wants_help = false;
};

RestoreArguments classify_restore_arguments(const std::vector<std::string>& arguments) {
  RestoreArguments result;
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
    } else if (const size_t equals = argument.find('='); name == "bump-revision") {
      result.bump_revision = equals == std::string::npos ? "" : argument.substr(equals + 1);
    } else if (name == "mark-compacted") {
      result.mark_compacted = equals == std::string::npos ? "true" : argument.substr(equals + 1);
    } else if (name == "replace") {
      result.replace = equals == std::string::npos ? "true" : argument.substr(equals + 1);
    } else {
      result.names.insert(name);
      result.member_options.push_back(argument);
    }
  }
  return result;
}

/// etcdutl also demands both options or none.
Result<uint64_t> revision_bump_of(const RestoreArguments& given) {
  const auto amount = option_text::parse_unsigned(given.bump_revision);
  if (!amount || *amount > kBumpedRevisionMax)
    return Status::invalid_argument("--bump-revision: \"" + given.bump_revision +
                                    "\" is not a whole number from 0 to " +
                                    std::to_string(kBumpedRevisionMax) + "; write e.g. 1000000000");
  const auto marks = option_text::parse_bool(given.mark_compacted);
  if (!marks)
    return Status::invalid_argument("--mark-compacted: \"" + given.mark_compacted +
                                    "\" is not one of true, false");
  if (*marks != (*amount != 0))
    return Status::invalid_argument(
        "--bump-revision and --mark-compacted work only together; write e.g. --bump-revision 1000000000 "
        "--mark-compacted");
  return *amount;
}

/// Returns the variables that concern a restore, and names those that take effect. The others are for a
/// running member, so they must not stop the command in that member's container or unit.
std::vector<std::string> variables_of_restore(const RestoreArguments& given, bool reads_file) {
  const std::vector<std::string> environment = process_environment();
  std::vector<std::string> taken;
  if (runs_in_image(environment)) taken.push_back(std::string(kImageVariable) + "=1");
  if (const std::string compat = value_of_variable(environment, "RALLYPOINT_COMPAT"); !compat.empty())
    taken.push_back("RALLYPOINT_COMPAT=" + compat);
  std::set<std::string> names = given.names;
  for (const std::string option : {"name", "data-dir", "initial-cluster", "initial-cluster-token",
                                   "initial-advertise-peer-urls", "listen-peer-urls", "config-file"}) {
    if (option == "config-file" && !reads_file) continue;
    if (option == "listen-peer-urls" &&
        (names.contains("initial-cluster") || names.contains("initial-advertise-peer-urls")))
      continue;  // It is only the default for these.
    for (std::string variable : {"RALLYPOINT_", "ETCD_"}) {
      for (const char c : option) variable += c == '-' ? '_' : static_cast<char>(std::toupper(c));
      const auto entry = std::ranges::find_if(environment, [&](const std::string& any) {
        return any.starts_with(variable + "=") && any.size() > variable.size() + 1;
      });
      if (entry == environment.end()) continue;
      taken.push_back(*entry);
      if (names.insert(option).second && !given.names.contains("config-file"))
        std::fprintf(stderr, "note: the environment variable %s sets --%s\n", variable.c_str(),
                     option.c_str());
    }
  }
  return taken;
}

void print_summary(const Restored& restored) {
  std::printf("Found: revision %" PRId64 ", %s.\n", restored.saved_revision, restored.contents.c_str());
  std::printf("Left out: %s.\n", restored.left_out.c_str());
  if (restored.revision != restored.saved_revision)
    std::printf("The revision is now %" PRId64 ", and all earlier ones are compacted.\n", restored.revision);
  else
    std::puts("The revision jumps when the cluster starts, so that none is used twice.");
}

bool is_backup_directory(storage::FileSystem& fs, const std::string& path) {
  const auto names = fs.list(path);
  return names.is_ok() && is_directory_of_backups(fs, path) &&
         std::ranges::any_of(*names, cluster_in_name_of);
}

/// Nothing tells which user will run the member.
void explain_files_of_root(const std::string& directory) {
  struct stat found{};
  if (::geteuid() == 0 && ::stat(directory.c_str(), &found) == 0 && found.st_uid == 0)
    std::printf(
        "The files belong to root. Our systemd unit takes them over. For another way to run as USER: chown "
        "-R USER: %s\n",
        shell_word(directory + "/").c_str());
}

int report_failed_restore(storage::FileSystem& fs, const std::string& file, const Status& status) {
  const std::string cause = is_backup_directory(fs, file)
                                ? file +
                                      " is a directory of scheduled backups; name one of its files. Among "
                                      "those with one cluster id, the highest number is the newest"
                                : status.message();
  std::fprintf(stderr, "can't restore: %s\n", cause.c_str());
  return 1;
}

void print_restored(const Options& options, const std::string& file, const Restored& restored) {
  std::printf("restored %s into %s: %llu rows, up to log index %llu\n", file.c_str(),
              options.data_dir.c_str(), static_cast<unsigned long long>(restored.rows),
              static_cast<unsigned long long>(restored.index.value()));
  print_summary(restored);
}

int replace_data_and_report(const Options& options, storage::FileSystem& fs, const std::string& file,
                            Founders founders) {
  const Result<Replaced> replaced = replace_data(options, fs, file, founders);
  if (!replaced.is_ok()) return report_failed_restore(fs, file, replaced.status());
  print_restored(options, file, replaced->restored);
  std::printf(
      "The former data is in %s; 'rallypoint snapshot restore' can read it. Remove it when nobody needs it.\n"
      "Restore the same file on the other members, and start all with their usual options.\n",
      replaced->former_data.c_str());
  return 0;
}

int replace_marker_and_report(const Options& options, storage::FileSystem& fs, const std::string& file) {
  if (const Status status = restore_in_place_of_marker(options, fs, file); !status.is_ok())
    return report_failed_restore(fs, file, status);
  std::printf(
      "restored %s into %s/member\nAt its next start, the member sets its present data aside and imports "
      "that folder. Stop all members first.\n",
      file.c_str(), directories_of_etcd(options).back().c_str());
  return 0;
}

int restore_and_report(const Options& options, const std::string& file, std::optional<Founders> replacement,
                       bool writes_member_folder) {
  close_early_listeners();
  raise_descriptor_limit();
  storage::PosixFileSystem file_system;
  if (options.group_access) grant_group_access();
  if (const Status owner = act_as_owner_of(directories_of_etcd(options), RootRights::kAll); !owner.is_ok())
    return report_failed_restore(file_system, file, owner);
  if (replacement) return replace_data_and_report(options, file_system, file, *replacement);
  if (has_unfinished_replacement(file_system, options.data_dir))
    return report_failed_restore(file_system, file,
                                 Status::failed_precondition("a restore with --replace was interrupted in " +
                                                             options.data_dir + "; run it again"));
  if (writes_member_folder && has_only_lost_marker(options, file_system))
    return replace_marker_and_report(options, file_system, file);
  const Result<Restored> restored = restore_snapshot(options, file_system, file, writes_member_folder);
  if (!restored.is_ok()) return report_failed_restore(file_system, file, restored.status());
  print_restored(options, file, *restored);
  if (!restored->warning.empty())
    std::fprintf(stderr, "warning: no folder member/ was written, so use all of %s: %s\n",
                 options.data_dir.c_str(), restored->warning.c_str());
  const std::string name = options.name == Options().name ? "" : " --name " + shell_word(options.name);
  std::printf("Start it with: rallypoint --data-dir %s%s ... (the same options); %s.\n",
              shell_word(options.data_dir).c_str(), name.c_str(),
              options.initial_cluster.size() == 1 ? "then add members, unless its options name them"
                                                  : "it waits for the other members");
  if (options.initial_cluster.size() == 1)
    std::puts(
        "If you restore this file on several members, start each with the --initial-cluster that names them "
        "all, or with --join and --wanted-size-file. A member that names no peers becomes a cluster of its "
        "own.");
  explain_files_of_root(options.data_dir);
  return 0;
}

}  // namespace

std::optional<int> run_restore_command(const std::vector<std::string>& arguments, bool is_etcdutl) {
  const RestoreArguments given = classify_restore_arguments(arguments);
  if (given.words.size() < 2 || given.words[0] != "snapshot" || given.words[1] != "restore")
    return std::nullopt;
  if (given.wants_help) {
    std::fputs(kRestoreUsage, stdout);
    return 0;
  }
  const Result<uint64_t> bump = revision_bump_of(given);
  if (!bump.is_ok()) {
    std::fprintf(stderr, "rallypoint: %s\n", bump.status().message().c_str());
    return 2;
  }
  const auto replaces = option_text::parse_bool(given.replace);
  if (!replaces) {
    std::fprintf(stderr, "rallypoint: --replace: \"%s\" is not one of true, false\n", given.replace.c_str());
    return 2;
  }
  // ETCD_CONFIG_FILE must not replace the --data-dir of the command line. etcdutl does not read it either.
  const bool reads_file = *replaces && !given.names.contains("data-dir");
  std::vector<std::string> words = given.member_options;
  if (!reads_file) words.insert(words.begin(), "--config-file=");
  ParsedOptions parsed = parse_options(words, variables_of_restore(given, reads_file), OptionUse::kCommand);
  std::fputs(parsed.out.c_str(), stdout);
  std::fputs(parsed.error.c_str(), stderr);
  if (!parsed.options) return parsed.exit_code;
  if (given.words.size() != 3) {
    std::fputs(kRestoreUsage, stderr);
    return 2;
  }
  for (const std::string& warning : parsed.warnings)
    if (given.names.contains("config-file") || known_texts::matters_to_restore(warning))
      std::fprintf(stderr, "note: %s\n", warning.c_str());
  for (const std::string& name : given.ignored)
    std::fprintf(stderr, "note: --%s has no effect here\n", name.c_str());
  if (*bump != 0) parsed.options->restore_bump_revision = *bump;
  const Founders founders =
      given.names.contains("initial-cluster") ? Founders::kListed : Founders::kFormerVoters;
  return restore_and_report(*parsed.options, given.words[2],
                            *replaces ? std::optional(founders) : std::nullopt,
                            is_etcdutl && parsed.options->compat > Compat::k0_3);
}

}  // namespace rallypoint::server
