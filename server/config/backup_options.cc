#include "server/config/backup_options.h"

#include <filesystem>

#include "raft/base/option_text.h"
#include "raft/base/quantity.h"

namespace rallypoint::server {
namespace {

constexpr uint64_t kBackupKeepMax = 10'000;
constexpr Duration kBackupIntervalMax{366 * quantity::kDay.us};

/// Release 0.2.0 takes a number of days in any form of Go, such as 0x10d.
std::optional<Duration> parse_backup_interval(std::string_view text) {
  if (const auto time = quantity::parse_time(text); time || !text.ends_with('d')) return time;
  const auto days = option_text::parse_unsigned(text.substr(0, text.size() - 1));
  return days ? quantity::parse_time(std::to_string(*days) + "d") : std::nullopt;
}

bool has_backups_in_data_dir(const Options& options) {
  std::error_code ignored;
  const auto resolved = [&](const std::string& name) {
    return std::filesystem::weakly_canonical(std::filesystem::absolute(name, ignored), ignored);
  };
  const std::string data_dir = options.data_dir.empty() ? default_data_dir(options.name) : options.data_dir;
  const auto relative = resolved(options.backup_dir).lexically_relative(resolved(data_dir));
  return !relative.empty() && *relative.begin() != "..";
}

}  // namespace

void take_backup_options(const OptionValues& values, Options& options, OptionError& mistake,
                         std::vector<std::string>& warnings) {
  options.backup_dir = text_value(values, "backup-dir");
  if (options.backup_dir.find("://") != std::string::npos)
    mistake.set("--backup-dir: \"" + options.backup_dir +
                "\" is a URL; mount the storage, and give its path");
  if (!options.backup_dir.empty() && has_backups_in_data_dir(options))
    warnings.push_back("--backup-dir " + options.backup_dir +
                       " lies within the data directory, so the backups are lost when that is emptied; "
                       "give a directory on another disk");
  if (const std::string text = text_value(values, "backup-interval"); !text.empty()) {
    options.backup_interval = parse_backup_interval(text).value_or(Duration());
    if (options.backup_interval < quantity::kSecond || options.backup_interval > kBackupIntervalMax)
      mistake.set("--backup-interval: \"" + text + "\" is not a time from 1s to 366d, such as 30m, 6h or 1d");
  }
  if (!text_value(values, "backup-keep").empty())
    take_number(values, "backup-keep", 1, kBackupKeepMax, options.backup_keep, mistake);
  for (const std::string name : {"backup-interval", "backup-keep"})
    if (options.backup_dir.empty() && !text_value(values, name).empty())
      warnings.push_back("no backups are saved, although --" + name + " is set; set --backup-dir too");

  options.restore_from = text_value(values, "restore-from");
  if (options.restore_from == "-" || options.restore_from.find("://") != std::string::npos)
    mistake.set("--restore-from: \"" + options.restore_from +
                "\" is not a path; name a file, or pipe the backup into 'rallypoint snapshot restore -'");
  if (!text_value(values, "restore-bump-revision").empty())
    take_number(values, "restore-bump-revision", 0, kBumpedRevisionMax, options.restore_bump_revision,
                mistake);
}

}  // namespace rallypoint::server
