// Identifies, verifies and loads backups of both formats.
#include <optional>
#include <utility>

#include "raft/base/byte_order.h"
#include "storage/backup/backup.h"
#include "storage/backup/backup.pb.h"
#include "storage/backup/backup_reading.h"
#include "storage/backup/etcd_schema.h"
#include "storage/backup/etcdutl_copy.h"
#include "storage/mvcc/tally_difference.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/etcd_database_writer.h"
#include "storage/snapshot/row_loader.h"
#include "storage/snapshot/saved_snapshot.h"
#include "storage/snapshot/snapshot_format.h"
#include "storage/snapshot/snapshot_transfer.h"

namespace rallypoint::storage {
namespace {

Status damaged_backup(const std::string& path, const std::string& what) {
  return Status::data_loss(path + " is damaged: " + what + "; use another backup");
}

struct OpenBackup {
  BackupHead head;
  std::optional<EtcdDatabase> database;  ///< unless it is a dump
  uint64_t checksum = 0;                 ///< of pb::BackupRecord
  std::optional<EtcdutlCopy> copy = {};  ///< It has no SHA-256, and `checksum` was already compared.
};

Result<OpenBackup> open_dump(FileSystem& file_system, const std::string& path) {
  const auto reader = SnapshotReader::open(file_system, path);
  if (reader.is_ok()) return OpenBackup{{BackupFormat::kDump, (*reader)->point()}, std::nullopt};
  if (reader.status().code() != Code::kDataLoss)
    return Status(reader.status().code(), path + ": " + reader.status().message());
  return Status::data_loss(path + " is damaged, or no snapshot: " + reader.status().message());
}

Result<OpenBackup> open_backup(FileSystem& file_system, const std::string& path) {
  const auto is_database = EtcdDatabase::is_one(file_system, path);
  if (!is_database.is_ok()) return is_database.status();
  if (!*is_database) return open_dump(file_system, path);
  auto database = EtcdDatabase::open(file_system, path);
  if (!database.is_ok()) return database.status();
  std::optional<std::string> encoded;
  RALLY_RETURN_IF_ERROR(database->scan(etcd_schema::kOwn, [&](std::string_view key, std::string_view value) {
    if (key == etcd_schema::kRecord) encoded = value;
    return Status::ok();
  }));
  // etcd keeps our buckets without updating them, and its restore already is a transaction that writes.
  const bool is_rewritten = encoded && database->transaction() > EtcdDatabaseWriter::kTransaction;
  const auto copy = is_rewritten ? recognize_etcdutl_copy(*database, *encoded) : std::optional<EtcdutlCopy>();
  if (!copy.is_ok()) return copy.status();
  if (!encoded || (is_rewritten && !*copy))
    return OpenBackup{{BackupFormat::kSavedByEtcd, {}, encoded.has_value()}, std::move(*database)};
  pb::BackupRecord record;
  if (!record.ParseFromString(*encoded)) return damaged_backup(path, "its description is malformed");
  if (record.version() != etcd_schema::kRecordVersion)
    return Status::failed_precondition(
        path + " has backup format " + std::to_string(record.version()) + ", and this build knows " +
        std::to_string(etcd_schema::kRecordVersion) + "; use the release that saved it");
  const SnapshotPoint point{Term(record.term()), Index(record.index()), record.membership()};
  return OpenBackup{{BackupFormat::kDatabase, point}, std::move(*database), record.checksum(), *copy};
}

/// Reads one backup from front to back.
class BackupReader {
 public:
  /// `row_seen` gets each row of the state, in no particular order. Both functions may be null.
  BackupReader(const std::string& path, const OpenBackup& backup, RowSeen row_seen,
               std::function<bool()> is_cancelled)
      : path_(path),
        backup_(backup),
        row_seen_(std::move(row_seen)),
        is_cancelled_(std::move(is_cancelled)),
        info_{backup.head} {}

  Result<BackupInfo> read(FileSystem& file_system) {
    RALLY_RETURN_IF_ERROR(backup_.database ? read_saved_database(file_system) : read_dump(file_system));
    if (info_.is_of_member_without_data())
      return Status::failed_precondition(
          path_ + " is not a backup: it was saved from a member that had no data; use an earlier backup");
    return info_;
  }

  Status read_buckets() {
    const EtcdDatabase& database = *backup_.database;
    info_.bytes = database.bytes();
    const auto names = database.buckets();
    if (!names.is_ok()) return names.status();
    for (const std::string& name : *names) {
      info_.hash = crc32c(info_.hash, name);
      RALLY_RETURN_IF_ERROR(database.scan(
          name, [&](std::string_view key, std::string_view value) { return see_pair(name, key, value); }));
    }
    if (info_.format == BackupFormat::kSavedByEtcd) return Status::ok();
    RALLY_RETURN_IF_ERROR(compare_with_tally());
    if (backup_.copy) return see_bumped_revision(backup_.copy->bumped_revision);
    return checksum_ == backup_.checksum ? Status::ok() : damaged_backup(path_, "its checksum is wrong");
  }

 private:
  Status read_saved_database(FileSystem& file_system) {
    const bool needs_digest = info_.format != BackupFormat::kSavedByEtcd && !backup_.copy;
    RALLY_RETURN_IF_ERROR(check_saved_database(file_system, path_, backup_.database->page_bytes(),
                                               needs_digest, is_cancelled_));
    return read_buckets();
  }

  Status read_dump(FileSystem& file_system) {
    const auto bytes = check_saved_snapshot(file_system, path_, is_cancelled_);
    if (!bytes.is_ok()) return bytes.status();
    const auto see = [&](std::string_view key, std::string_view value) {
      RALLY_RETURN_IF_ERROR(count_row(key, value));
      return see_state_row(key, value);
    };
    const auto dump = read_snapshot(file_system, path_, see, *bytes);
    if (!dump.is_ok()) return dump.status();
    info_.bytes = dump->bytes;
    return compare_with_tally();
  }

  Status count_row(std::string_view key, std::string_view value) {
    info_.hash = crc32c(crc32c(info_.hash, key), value);
    ++info_.rows;
    return check_backup_wanted(is_cancelled_);
  }

  Status see_pair(std::string_view bucket, std::string_view key, std::string_view value) {
    RALLY_RETURN_IF_ERROR(count_row(key, value));
    const bool is_own = info_.format == BackupFormat::kDatabase;
    if (is_own && bucket != etcd_schema::kOwn) checksum_ += etcd_schema::checksum_of_pair(key, value);
    if (bucket == etcd_schema::kKeys) {
      const auto name = etcd_schema::parse_revision(key);
      if (!name) return damaged_backup(path_, "a revision is malformed");
      info_.revision = name->revision.main;
      const bool only_marks_revision = value.empty() && (name->is_delete || backup_.copy);
      if (!is_own || only_marks_revision) return Status::ok();
      const std::string row_key = mvcc::row_key(name->revision, name->is_delete);
      const auto deleted = name->is_delete ? mvcc::parse_pair(value) : std::nullopt;
      if (!deleted || deleted->mod_revision != 0) return see_state_row(row_key, value);
      return see_state_row(row_key,
                           mvcc::encode_pair({.key = deleted->key, .mod_revision = name->revision.main}));
    }
    if (!is_own || bucket != etcd_schema::kOwnRows) return Status::ok();
    while (!value.empty()) {
      const auto row = snapshot_format::take_row(value);
      if (!row) return damaged_backup(path_, "a row is cut");
      RALLY_RETURN_IF_ERROR(see_state_row(row->key, row->value));
    }
    return Status::ok();
  }

  Status see_state_row(std::string_view key, std::string_view value) {
    if (const auto name = mvcc::parse_row_key(key))
      tally_.add(name->revision, name->is_delete, crc32c(0, value));
    else if (key == mvcc::kMetaRow && value.size() >= 8)
      info_.revision = big_endian_at<int64_t>(value);
    else if (key == etcd_schema::kStateMetaRow && !meta_.ParseFromString(std::string(value)))
      return damaged_backup(path_, "its meta row is malformed");
    if (key == mvcc::kMetaRow && value.size() == 24) keyspace_digest_ = big_endian_at<uint64_t>(value, 16);
    return row_seen_ ? row_seen_(key, value) : Status::ok();
  }

  /// Replaces the keyspace's meta row by one that is compacted up to `revision`.
  Status see_bumped_revision(int64_t revision) {
    if (revision == 0 || revision < info_.revision) return Status::ok();
    const std::string raised = etcd_schema::encode_number(static_cast<uint64_t>(revision));
    return see_state_row(mvcc::kMetaRow, raised + raised + etcd_schema::encode_number(keyspace_digest_));
  }

  /// Backups of earlier releases have no tally.
  Status compare_with_tally() const {
    const mvcc::RowTally stored{meta_.keyspace().rows(), meta_.keyspace().hash()};
    if (!meta_.has_keyspace() || stored == tally_) return Status::ok();
    return damaged_backup(path_, mvcc::describe_difference(stored, tally_));
  }

  const std::string& path_;
  const OpenBackup& backup_;
  RowSeen row_seen_;
  std::function<bool()> is_cancelled_;
  BackupInfo info_;
  pb::BackupStateMeta meta_;
  mvcc::RowTally tally_;
  uint64_t checksum_ = 0;
  uint64_t keyspace_digest_ = 0;
};

/// The state's meta row tells an engine whether it may compress, but its bucket follows the keys. So it is
/// also loaded first. The full read reports all damage.
Status load_meta_row(const EtcdDatabase& database, RowLoader& loader) {
  Status added;
  (void)database.scan(etcd_schema::kOwnRows, [&](std::string_view, std::string_view block) {
    const auto row = snapshot_format::take_row(block);
    if (row && row->key == etcd_schema::kStateMetaRow) added = loader.add(row->key, row->value);
    return Status(Code::kCancelled, "no other row has a lower key");
  });
  return added;
}

}  // namespace

Status read_back_database(FileSystem& file_system, const std::string& path,
                          const std::function<bool()>& is_cancelled) {
  const auto backup = open_backup(file_system, path);
  if (!backup.is_ok()) return backup.status();
  if (backup->head.format != BackupFormat::kDatabase)
    return Status::data_loss(path + " differs from what was written; check the disk");
  return BackupReader(path, *backup, nullptr, is_cancelled).read_buckets();
}

Result<BackupHead> identify_backup(FileSystem& file_system, const std::string& path) {
  const auto backup = open_backup(file_system, path);
  return backup.is_ok() ? Result<BackupHead>(backup->head) : backup.status();
}

Result<BackupInfo> verify_backup(FileSystem& file_system, const std::string& path,
                                 const std::function<bool()>& is_cancelled) {
  const auto backup = open_backup(file_system, path);
  if (!backup.is_ok()) return backup.status();
  return BackupReader(path, *backup, nullptr, is_cancelled).read(file_system);
}

Result<BackupInfo> load_backup(FileSystem& file_system, const std::string& path, Engine& engine,
                               const std::function<bool()>& is_cancelled) {
  const auto backup = open_backup(file_system, path);
  if (!backup.is_ok()) return backup.status();
  if (backup->head.format == BackupFormat::kSavedByEtcd)
    return Status::failed_precondition(path + " was saved by etcd, so it must be imported");
  RowLoader loader(engine);
  if (backup->database) RALLY_RETURN_IF_ERROR(load_meta_row(*backup->database, loader));
  const auto add = [&](std::string_view key, std::string_view value) { return loader.add(key, value); };
  auto info = BackupReader(path, *backup, add, is_cancelled).read(file_system);
  if (info.is_ok()) RALLY_RETURN_IF_ERROR(loader.finish());
  return info;
}

}  // namespace rallypoint::storage
