#include "storage/backup/etcdutl_copy.h"

#include <string>

#include "storage/backup/backup.pb.h"
#include "storage/backup/etcd_schema.h"

namespace rallypoint::storage {

Result<std::optional<EtcdutlCopy>> recognize_etcdutl_copy(const EtcdDatabase& database,
                                                          std::string_view record) {
  using namespace etcd_schema;  // NOLINT: for the names of the buckets
  pb::BackupRecord saved;
  bool is_changed = !saved.ParseFromString(std::string(record));
  // etcd stores its cluster version there as soon as it has a leader.
  RALLY_RETURN_IF_ERROR(database.scan("cluster", [&](std::string_view /*key*/, std::string_view /*value*/) {
    is_changed = true;
    return Status::ok();
  }));
  if (is_changed) return std::optional<EtcdutlCopy>();

  EtcdutlCopy copy;
  uint64_t checksum = 0;
  for (const std::string_view bucket : {kKeys, kLeases, kAuth, kUsers, kRoles, kOwnRows})
    RALLY_RETURN_IF_ERROR(database.scan(bucket, [&](std::string_view key, std::string_view value) {
      const auto name = bucket == kKeys && value.empty() ? parse_revision(key) : std::nullopt;
      if (name && !name->is_delete)
        copy.bumped_revision = name->revision.main;
      else
        checksum += checksum_of_pair(key, value);
      return Status::ok();
    }));
  // In the backup, the scheduled compaction equals the finished one.
  RALLY_RETURN_IF_ERROR(database.scan(kMeta, [&](std::string_view key, std::string_view value) {
    if (key == kFinishedCompaction)
      checksum += uint64_t{checksum_of_pair(key, value)} + checksum_of_pair(kScheduledCompaction, value);
    return Status::ok();
  }));
  return checksum == saved.checksum() ? std::optional(copy) : std::nullopt;
}

Result<bool> was_bumped_by_etcdutl(FileSystem& file_system, const std::string& path) {
  const auto database = EtcdDatabase::open(file_system, path);
  if (!database.is_ok()) return database.status();
  std::string scheduled, finished;
  RALLY_RETURN_IF_ERROR(database->scan(etcd_schema::kMeta, [&](std::string_view key, std::string_view value) {
    if (key == etcd_schema::kScheduledCompaction) scheduled = value;
    if (key == etcd_schema::kFinishedCompaction) finished = value;
    return Status::ok();
  }));
  bool ends_with_bump = false;
  if (scheduled == finished) return ends_with_bump;
  RALLY_RETURN_IF_ERROR(database->scan(etcd_schema::kKeys, [&](std::string_view key, std::string_view value) {
    ends_with_bump = key == scheduled && value.empty();
    return Status::ok();
  }));
  return ends_with_bump;
}

}  // namespace rallypoint::storage
