#include "server/lifecycle/backups/backup_schedule.h"

#include <algorithm>
#include <utility>

#include "server/common/obs/logging.h"

namespace rallypoint::server {
namespace {

constexpr Duration kListingPauseMax = Duration::seconds(5);
/// Between the turns of two members. The first one's unfinished file must appear in this time.
constexpr Duration kTurnMax = Duration::seconds(20);
/// For another member whose file does not grow. It is empty while that member reads its state.
constexpr Duration kWriterPatienceMax = Duration::seconds(600);
/// The pause doubles with each failure, up to the interval or this, because each attempt reads all data.
constexpr Duration kBackupRetryMin = Duration::seconds(1);
constexpr Duration kBackupRetryMax = Duration::seconds(600);

std::string remedy_for_backup(Code code) {
  if (code == Code::kResourceExhausted) return "free space on the disk that the error names";
  if (code != Code::kDataLoss) return "check --backup-dir";
  return "check the disks of --backup-dir and --data-dir. If they are good, the state can't be loaded: "
         "restart no member, and report the error";
}

}  // namespace

BackupSchedule::BackupSchedule(const Settings& settings, BackupDirectory& directory, const Clock& clock,
                               BackupSource source, std::function<void(std::optional<Instant>)> on_newest)
    : settings_(settings),
      directory_(directory),
      clock_(clock),
      source_(std::move(source)),
      on_newest_(std::move(on_newest)) {}

Instant BackupSchedule::run(std::optional<Turn> turn) {
  const Result<Instant> due = save_if_due(turn);
  const Instant now = clock_.monotonic();
  last_result_ = due.status();
  if (due.is_ok()) {
    retry_pause_ = {};
    return std::min(*due, now + std::min(Duration{settings_.interval.us / 10}, kListingPauseMax));
  }
  retry_pause_ = std::min(
      {std::max(Duration{2 * retry_pause_.us}, kBackupRetryMin), kBackupRetryMax, settings_.interval});
  if (due.status().code() != Code::kCancelled)
    log_error("a scheduled backup has failed, and the earlier ones are kept; " +
                  remedy_for_backup(due.status().code()) + ". This member tries again by itself",
              {{"error", due.status()}, {"retry_in_s", retry_pause_.us / 1'000'000}});
  return now + retry_pause_;
}

Result<Instant> BackupSchedule::save_if_due(std::optional<Turn> turn) {
  const auto names = directory_.list();
  if (!names.is_ok()) return names.status();
  find_newest(*names, clock_.monotonic());
  const Instant now = clock_.monotonic();
  const Instant others_until = watch_unfinished(*names, now);
  if (!turn) return now + settings_.interval;
  if (!ready_since_) ready_since_ = now;

  Instant due = std::max(
      {*ready_since_, others_until, newest_ ? newest_->saved_at + settings_.interval : *ready_since_});
  if (turn->members > 1 && !(newest_ && newest_->is_own)) {
    const int64_t step =
        std::min(settings_.interval.us / static_cast<int64_t>(2 * turn->members), kTurnMax.us);
    due = due + Duration{step * static_cast<int64_t>(turn->place + 1)};
  }
  if (now < due) return due;
  RALLY_RETURN_IF_ERROR(save(names->empty() ? 1 : names->front().number + 1));
  return newest_->saved_at + settings_.interval;
}

void BackupSchedule::find_newest(const std::vector<BackupName>& names, Instant now) {
  // The members that have watched a file being written need not all read it once more. An empty one proves
  // nothing, because it may have announced a copy that was cut short.
  for (const auto& [watched, file] : unfinished_) {
    BackupName complete = watched;
    complete.writer = 0;
    if (file.stamp.first != 0 && std::ranges::count(names, complete) != 0 &&
        std::ranges::count(names, watched) == 0)
      directory_.note_good(complete, now);
  }
  const auto is_being_copied = [&](const BackupName& name) {
    return std::ranges::any_of(names, [&](const BackupName& other) {
      return other.writer != 0 && other.writer != settings_.member_id && other.number == name.number &&
             other.unix_s == name.unix_s;
    });
  };
  const auto found = std::ranges::find_if(names, [&](const BackupName& name) {
    return name.writer == 0 && !is_being_copied(name) && directory_.is_good(name, now);
  });
  if (found == names.end()) {
    newest_.reset();
  } else if (!newest_ || newest_->name != *found) {
    Duration age{clock_.wall_unix_ns() / 1000 - Duration::seconds(found->unix_s).us};
    // The clock of its writer may differ from ours. An age that can't be known makes a backup due.
    const bool has_just_appeared = highest_complete_ && *highest_complete_ < found->number;
    if (has_just_appeared && (age.us < 0 || age > settings_.interval)) age = {};
    if (age.us < 0) age = settings_.interval;
    newest_ = {*found, now - age};
  }
  const auto complete = std::ranges::find(names, uint64_t{0}, &BackupName::writer);
  highest_complete_ = std::max(highest_complete_.value_or(0), complete == names.end() ? 0 : complete->number);
  on_newest_(newest_ ? std::optional(newest_->saved_at) : std::nullopt);
}

Instant BackupSchedule::watch_unfinished(const std::vector<BackupName>& names, Instant now) {
  const Duration patience = std::min(Duration{settings_.interval.us / 2}, kWriterPatienceMax);
  std::map<BackupName, Unfinished> seen;
  Instant until;
  for (const BackupName& name : names) {
    if (name.writer == 0) continue;
    Unfinished file{directory_.stamp_of(name), now};
    if (const auto before = unfinished_.find(name);
        before != unfinished_.end() && before->second.stamp == file.stamp)
      file = before->second;
    const bool is_overtaken = newest_ && newest_->name.number > name.number;
    if (name.writer == settings_.member_id || is_overtaken || now - file.changed_at >= kAbandonedAfter) {
      (void)directory_.remove(name);
      continue;
    }
    seen[name] = file;
    until = std::max(until, file.changed_at + patience);
  }
  unfinished_ = std::move(seen);
  return until;
}

Status BackupSchedule::save(uint64_t number) {
  remove_surplus();  // A lower --backup-keep makes room on a full disk.
  const Instant began = clock_.monotonic();
  const BackupName unfinished{number, clock_.wall_unix_ns() / 1'000'000'000, settings_.cluster_id,
                              settings_.member_id};
  const Result<BackupName> name = directory_.save(unfinished, source_, began);
  if (!name.is_ok()) return name.status();
  newest_ = {*name, began, true};
  on_newest_(began);
  remove_surplus();
  log_info("saved and verified a backup", {{"path", directory_.path_of(*name)},
                                           {"bytes", directory_.stamp_of(*name).first},
                                           {"took_ms", (clock_.monotonic() - began).us / 1000}});
  return Status::ok();
}

void BackupSchedule::remove_surplus() {
  if (const Status status = directory_.keep_only(settings_.keep, clock_.monotonic()); !status.is_ok())
    log_warning("an old backup can't be removed", {{"error", status}});
}

}  // namespace rallypoint::server
