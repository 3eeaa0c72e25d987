#include "server/config/backup_options.h"

#include <optional>

#include "raft/base/option_text.h"

namespace rallypoint::server {
namespace {

constexpr uint64_t kBackupKeepMax = 10'000;
constexpr uint64_t kBackupDaysMax = 366;
constexpr int64_t kSecondsOfADay = 86'400;

/// Go's durations have no days, but people write them for backups.
std::optional<Duration> parse_backup_interval(const std::string& text) {
  if (!text.ends_with('d')) return option_text::parse_duration(text);
  const auto days = option_text::parse_unsigned(text.substr(0, text.size() - 1));
  if (!days || *days > kBackupDaysMax) return std::nullopt;
  return Duration::seconds(static_cast<int64_t>(*days) * kSecondsOfADay);
}

}  // namespace

void take_backup_options(const OptionValues& values, Options& options, OptionError& mistake,
                         std::vector<std::string>& warnings) {
  options.backup_dir = text_value(values, "backup-dir");
  if (options.backup_dir.find("://") != std::string::npos)
    mistake.set("--backup-dir: \"" + options.backup_dir +
                "\" is a URL; mount the storage, and give its path");
  if (const std::string text = text_value(values, "backup-interval"); !text.empty()) {
    options.backup_interval = parse_backup_interval(text).value_or(Duration());
    if (options.backup_interval < Duration::seconds(1) ||
        options.backup_interval > Duration::seconds(kBackupDaysMax * kSecondsOfADay))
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
