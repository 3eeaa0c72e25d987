#include "storage/backup/backup_hash.h"

#include <algorithm>
#include <functional>
#include <unordered_map>

#include "raft/base/keyed_hash.h"
#include "storage/backup/etcd_schema.h"
#include "storage/mvcc/etcd_hash.h"
#include "storage/snapshot/etcd_database.h"

namespace rallypoint::storage {
namespace {

class BackupHasher {
 public:
  BackupHasher(const EtcdDatabase& database, const std::string& path, int64_t revision)
      : database_(database), path_(path), wanted_(revision > 0 ? revision : INT64_MAX) {}

  Result<KvHash> run() {
    RALLY_RETURN_IF_ERROR(read_compacted());
    RALLY_RETURN_IF_ERROR(scan_changes(&BackupHasher::note_change));
    result_.revision = std::max(result_.revision, result_.compacted);
    if (wanted_ < result_.compacted)
      return Status(Code::kOutOfRange, "mvcc: required revision has been compacted");
    if (wanted_ != INT64_MAX && wanted_ > result_.revision)
      return Status(Code::kOutOfRange, "mvcc: required revision is a future revision");
    result_.revision = std::min(result_.revision, wanted_);
    has_keys_ = std::ranges::any_of(keys_, [](const auto& key) { return key.second.at_wanted != 0; });
    RALLY_RETURN_IF_ERROR(scan_changes(&BackupHasher::hash_change));
    result_.hash = hash_.value();
    return result_;
  }

 private:
  /// The revisions of the puts that a key has at two times; 0 = it does not exist.
  struct Puts {
    int64_t at_compacted = 0, at_wanted = 0;
  };

  [[nodiscard]] Status malformed() const {
    return Status::data_loss(path_ + " is damaged: its history is malformed");
  }

  Status read_compacted() {
    return database_.scan(etcd_schema::kMeta, [&](std::string_view key, std::string_view value) {
      if (key != etcd_schema::kScheduledCompaction && key != etcd_schema::kFinishedCompaction)
        return Status::ok();
      const auto name = etcd_schema::parse_revision(value);
      if (!name) return malformed();
      result_.compacted = std::max(result_.compacted, name->revision.main);
      return Status::ok();
    });
  }

  Status scan_changes(void (BackupHasher::*see)(const mvcc::RowName&, Puts&, std::string_view)) {
    return database_.scan(etcd_schema::kKeys, [&](std::string_view key, std::string_view value) {
      const auto name = etcd_schema::parse_revision(key);
      // A row without a value marks a revision. etcd takes it for a change of the empty key.
      const auto pair = value.empty() ? mvcc::Pair() : mvcc::parse_pair(value);
      if (!name || !pair) return malformed();
      result_.revision = std::max(result_.revision, std::min(name->revision.main, wanted_));
      if (name->revision.main <= wanted_) (this->*see)(*name, keys_[std::string(pair->key)], value);
      return Status::ok();
    });
  }

  void note_change(const mvcc::RowName& name, Puts& puts, std::string_view /*value*/) {
    puts.at_wanted = name.is_delete ? 0 : name.revision.main;
    if (name.revision.main <= result_.compacted) puts.at_compacted = puts.at_wanted;
  }

  void hash_change(const mvcc::RowName& name, Puts& puts, std::string_view value) {
    const int64_t main = name.revision.main;
    if (main > result_.compacted || main == (has_keys_ ? puts.at_wanted : puts.at_compacted))
      hash_.add(name, crc32c(0, value), static_cast<uint32_t>(value.size()));
  }

  const EtcdDatabase& database_;
  const std::string& path_;
  const int64_t wanted_;
  std::unordered_map<std::string, Puts, KeyedHash> keys_;
  bool has_keys_ = false;
  mvcc::EtcdHash hash_;
  KvHash result_;
};

}  // namespace

Result<KvHash> hash_kv_of_backup(FileSystem& file_system, const std::string& path, int64_t revision) {
  const auto is_database = EtcdDatabase::is_one(file_system, path);
  if (!is_database.is_ok()) return is_database.status();
  if (!*is_database)
    return Status::failed_precondition(path +
                                       " is not a database in etcd's format; backups have that format from "
                                       "cluster version 5 on");
  const auto database = EtcdDatabase::open(file_system, path);
  if (!database.is_ok()) return database.status();
  return BackupHasher(*database, path, revision).run();
}

}  // namespace rallypoint::storage
