#include "server/lifecycle/backups/backup_directory.h"

#include <algorithm>
#include <cinttypes>
#include <cstdio>
#include <ctime>
#include <filesystem>
#include <utility>

#include "raft/base/cluster_id.h"
#include "server/common/obs/logging.h"
#include "server/common/system/gradual_release.h"
#include "storage/fs/bucket.h"
#include "storage/snapshot/dump_file.h"

namespace rallypoint::server {
namespace {

constexpr const char* kDatedPrefix = "backup-%Y%m%dT%H%M%SZ-";
/// A file that could not be read may be good, so it is tried again sooner than a damaged one.
constexpr Duration kUnreadableFor = Duration::seconds(600);
constexpr size_t kPacedWriteBytes = 64 << 10;

}  // namespace

std::string BackupName::text() const {
  const time_t time = unix_s;
  tm date = {};
  ::gmtime_r(&time, &date);
  char prefix[64] = {};
  ::strftime(prefix, sizeof prefix, kDatedPrefix, &date);
  const std::string name = prefix + id_text(cluster_id) + "-" + std::to_string(number) + ".db";
  return writer == 0 ? name : name + "." + id_text(writer) + ".part";
}

std::optional<BackupName> BackupName::parse(const std::string& text) {
  tm date = {};
  const char* rest = ::strptime(text.c_str(), kDatedPrefix, &date);
  BackupName name;
  // The widths keep the numbers from overflowing, also when one is added.
  if (rest == nullptr || std::sscanf(rest, "%16" SCNx64 "-%18" SCNu64 ".db.%16" SCNx64, &name.cluster_id,
                                     &name.number, &name.writer) < 2)
    return std::nullopt;
  name.unix_s = ::timegm(&date);
  return name.text() == text ? std::optional(name) : std::nullopt;
}

BackupDirectory::BackupDirectory(storage::FileSystem& fs, std::string path, uint64_t cluster_id,
                                 storage::BackupCheck check, std::function<bool()> is_cancelled,
                                 std::string local_file)
    : fs_(fs),
      path_(std::move(path)),
      cluster_id_(cluster_id),
      check_(check),
      is_cancelled_(std::move(is_cancelled)),
      local_file_(std::move(local_file)) {
  if (!local_file_.empty()) (void)remove_file(local_file_);
}

Result<std::vector<BackupName>> BackupDirectory::list() {
  RALLY_RETURN_IF_ERROR(fs_.create_directories(path_));
  const auto texts = fs_.list(path_);
  if (!texts.is_ok()) return texts.status();
  std::vector<BackupName> names;
  for (const std::string& text : *texts)
    if (const auto name = BackupName::parse(text); name && name->cluster_id == cluster_id_)
      names.push_back(*name);
  std::ranges::sort(names, std::greater());
  std::erase_if(verdicts_, [&](const auto& known) {
    return !std::ranges::binary_search(names, known.first, std::greater());
  });
  return names;
}

std::pair<uint64_t, int64_t> BackupDirectory::stamp_of(const BackupName& name) const {
  const Result<uint64_t> bytes = fs_.size_of_all(path_of(name));
  std::error_code ignored;
  return {bytes.is_ok() ? *bytes : 0,
          std::filesystem::last_write_time(path_of(name), ignored).time_since_epoch().count()};
}

bool BackupDirectory::is_good(const BackupName& name, Instant now) {
  const auto stamp = stamp_of(name);
  if (const auto known = verdicts_.find(name);
      known != verdicts_.end() && known->second.stamp == stamp && now < known->second.valid_until)
    return known->second.is_good;
  const Status status = check(path_of(name));
  if (status.code() == Code::kCancelled) return false;
  const bool is_certain = status.is_ok() || status.code() == Code::kDataLoss;
  verdicts_[name] = {status.is_ok(), stamp, now + (is_certain ? kVerifiedFor : kUnreadableFor)};
  if (status.is_ok()) return true;
  // Another member may have removed it meanwhile.
  if (const Result<bool> exists = fs_.exists(path_of(name)); !exists.is_ok() || *exists)
    log_error(
        "a scheduled backup is not good any more, or its upload was cut short, so it does not count; check "
        "its disk",
        {{"error", status}});
  return false;
}

void BackupDirectory::note_good(const BackupName& name, Instant now) {
  verdicts_[name] = {true, stamp_of(name), now + kVerifiedFor};
}

Status BackupDirectory::check(const std::string& path) {
  // The check opens the file several times. s3fs downloads it each time, unless it stays open.
  const auto kept_open = fs_.open(path, storage::FileSystem::Mode::kRead);
  return check_(fs_, path, is_cancelled_).status();
}

Status BackupDirectory::write(const std::string& path, const BackupSource& source) {
  const std::string directory = std::filesystem::path(path).parent_path();
  const bool is_bucket = storage::may_be_bucket(directory);
  const auto file = fs_.open(path, storage::FileSystem::Mode::kCreate);
  if (!file.is_ok()) return file.status();
  // Only the disk of the log has a reserve. A disk of the same size may be that one.
  const bool may_hold_log = storage::DiskBudget::of(fs_, directory).total_bytes ==
                            storage::DiskBudget::of(fs_, local_file_).total_bytes;
  storage::DumpFile shared(fs_, directory, **file, storage::DumpFile::kBackupPieceBytes,
                           may_hold_log ? storage::DiskUse::kBackup : storage::DiskUse::kEssential);
  uint64_t offset = 0;
  RALLY_RETURN_IF_ERROR(source([&](std::string_view bytes) {
    for (size_t at = 0; at < bytes.size(); at += kPacedWriteBytes) {
      if (is_cancelled_()) return Status(Code::kCancelled, "the member stops");
      const std::string_view piece = bytes.substr(at, kPacedWriteBytes);
      RALLY_RETURN_IF_ERROR(is_bucket ? (*file)->write_at(offset, piece) : shared.append(piece));
      offset += piece.size();
    }
    return Status::ok();
  }));
  return (*file)->sync();
}

Status BackupDirectory::save_and_rename(const BackupName& unfinished, const BackupName& name,
                                        const BackupSource& source) {
  Status status = write(path_of(unfinished), source);
  if (status.is_ok()) status = check(path_of(unfinished));
  if (status.is_ok()) {
    // Another member may have taken this name. Its file is as new and as good, so replacing it loses nothing.
    status = fs_.rename(path_of(unfinished), path_of(name));
    was_rename_refused_ = status.code() == Code::kUnimplemented;
  }
  if (!status.is_ok()) (void)remove(unfinished);
  return status;
}

Status BackupDirectory::save_and_copy(const BackupName& name, const BackupSource& source) {
  Status status = write(local_file_, source);
  if (status.is_ok()) status = check(local_file_);
  if (status.is_ok()) status = storage::copy_to_new_file(fs_, local_file_, path_of(name), is_cancelled_);
  (void)remove_file(local_file_);
  if (!status.is_ok()) return status;
  // The sync has confirmed the upload. So it also counts if the driver does not let it be read yet.
  status = storage::verify_backup(fs_, path_of(name), is_cancelled_).status();
  if (status.code() != Code::kDataLoss) return Status::ok();
  (void)remove(name);
  return status;
}

Result<BackupName> BackupDirectory::save(const BackupName& unfinished, const BackupSource& source,
                                         Instant now) {
  BackupName name = unfinished;
  name.writer = 0;
  const storage::DirectoryAbilities abilities = storage::probe_directory(fs_, path_);
  if (local_file_.empty() || (abilities.can_rename && !was_rename_refused_)) {
    RALLY_RETURN_IF_ERROR(save_and_rename(unfinished, name, source));
    note_good(name, now);
    return name;
  }
  // Other machines see an upload only when it is complete. Without the empty file they would save too.
  if (abilities.can_remove)
    if (const auto mark = fs_.open(path_of(unfinished), storage::FileSystem::Mode::kCreate); mark.is_ok())
      (void)(*mark)->sync();
  const Status status = save_and_copy(name, source);
  if (abilities.can_remove) (void)remove(unfinished);
  if (!status.is_ok()) return status;
  note_good(name, now);
  return name;
}

Status BackupDirectory::remove(const BackupName& name) {
  return remove_file(path_of(name));
}

Status BackupDirectory::remove_file(const std::string& path) {
  // A bucket frees no blocks of the log's disk, and would upload the file at each step.
  if (storage::may_be_bucket(path)) return fs_.remove(path);
  const GradualRelease release(path, is_cancelled_);
  return fs_.remove(path);
}

Status BackupDirectory::keep_only(uint64_t keep, Instant now) {
  auto names = list();
  if (!names.is_ok()) return names.status();
  std::erase_if(*names, [](const BackupName& name) { return name.writer != 0; });
  // The names of the files that stay must be durable first. Some network file systems can't sync a directory.
  Status result = fs_.sync_directory(path_);
  if (!result.is_ok() && result.code() != Code::kInvalidArgument && result.code() != Code::kUnimplemented)
    return result;
  result = Status::ok();
  uint64_t good = 0;
  for (const BackupName& name : *names) {
    if (good < keep) {
      good += is_good(name, now) ? 1 : 0;
    } else if (Status removed = remove(name); !removed.is_ok() && removed.code() != Code::kNotFound) {
      result = std::move(removed);
    }
  }
  return result;
}

}  // namespace rallypoint::server
