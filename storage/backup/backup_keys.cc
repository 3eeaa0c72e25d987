#include "storage/backup/backup_keys.h"

#include <algorithm>
#include <string_view>

#include "raft/base/byte_order.h"
#include "storage/backup/etcd_schema.h"
#include "storage/mvcc/row.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/snapshot_file.h"

namespace rallypoint::storage {
namespace {

class BackupChangeReader {
 public:
  BackupChangeReader(const std::string& path, const BackupChangeSeen& seen) : path_(path), seen_(seen) {}

  Status read_dump(FileSystem& file_system, uint64_t bytes) {
    const auto see_row = [&](std::string_view key, std::string_view value) {
      if (key == mvcc::kMetaRow && value.size() >= 16) compacted_ = big_endian_at<int64_t>(value, 8);
      const auto name = mvcc::parse_row_key(key);
      return name ? see_change(*name, value) : Status::ok();
    };
    return read_snapshot(file_system, path_, see_row, bytes).status();
  }

  Status read_database(FileSystem& file_system) {
    const auto database = EtcdDatabase::open(file_system, path_);
    if (!database.is_ok()) return database.status();
    RALLY_RETURN_IF_ERROR(
        database->scan(etcd_schema::kMeta, [&](std::string_view key, std::string_view value) {
          if (key != etcd_schema::kScheduledCompaction && key != etcd_schema::kFinishedCompaction)
            return Status::ok();
          const auto name = etcd_schema::parse_revision(value);
          if (!name) return malformed();
          compacted_ = std::max(compacted_, name->revision.main);
          return Status::ok();
        }));
    return database->scan(etcd_schema::kKeys, [&](std::string_view key, std::string_view value) {
      const auto name = etcd_schema::parse_revision(key);
      return name ? see_change(*name, value) : malformed();
    });
  }

  [[nodiscard]] int64_t compacted() const { return compacted_; }

 private:
  [[nodiscard]] Status malformed() const {
    return Status::data_loss(path_ + " is damaged: its history is malformed; use another backup");
  }

  Status see_change(const mvcc::RowName& name, std::string_view row) {
    if (!pair_.ParseFromArray(row.data(), static_cast<int>(row.size()))) return malformed();
    if (pair_.key().empty()) return Status::ok();  // It only marks a revision.
    pair_.set_mod_revision(name.revision.main);    // etcd leaves it out of a delete.
    return seen_(pair_, name.is_delete);
  }

  const std::string& path_;
  const BackupChangeSeen& seen_;
  mvccpb::KeyValue pair_;
  int64_t compacted_ = 0;
};

}  // namespace

Result<int64_t> read_backup_changes(FileSystem& file_system, const std::string& path, const BackupInfo& info,
                                    const BackupChangeSeen& seen) {
  BackupChangeReader reader(path, seen);
  RALLY_RETURN_IF_ERROR(info.format == BackupFormat::kDump ? reader.read_dump(file_system, info.bytes)
                                                           : reader.read_database(file_system));
  return reader.compacted();
}

}  // namespace rallypoint::storage
