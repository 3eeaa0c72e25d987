#include "server/lifecycle/migration/etcd_import.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <optional>

#include "raft/base/byte_order.h"
#include "server/lifecycle/migration/etcd_auth_import.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "storage/backup/backup.pb.h"
#include "storage/backup/etcd_schema.h"
#include "storage/etcd_files/etcd_log.h"
#include "storage/lease/lessor.h"
#include "storage/mvcc/row.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/row_loader.h"
#include "storage/snapshot/saved_snapshot.h"

namespace rallypoint::server {
namespace {

namespace schema = storage::etcd_schema;

/// As many symbolic links as Linux follows.
constexpr int kLinksMax = 40;

/// etcd's member/wal, if `path` is a name of member/snap/db. Any part of the path may be a symbolic link, and
/// so may snap itself.
std::optional<std::string> find_etcd_log(const std::string& path) {
  std::error_code error;
  std::filesystem::path file = std::filesystem::absolute(path, error);
  for (int links = 0; links <= kLinksMax; ++links) {
    const std::filesystem::path folder = file.parent_path();
    for (const auto& snap :
         {(folder / "").lexically_normal().parent_path(), std::filesystem::canonical(folder, error)}) {
      const std::filesystem::path log = snap.parent_path() / "wal";
      if (file.filename() == "db" && snap.filename() == "snap" &&
          std::filesystem::equivalent(snap, folder, error) && std::filesystem::is_directory(log, error))
        return log.string();
    }
    file = folder / std::filesystem::read_symlink(file, error);
    if (error) break;
  }
  return std::nullopt;
}

/// Of a database that lies where etcd has it: whether the log beside it holds more.
Status check_complete(storage::FileSystem& fs, const std::string& path,
                      const storage::EtcdDatabase& database) {
  const std::optional<std::string> log = find_etcd_log(path);
  if (!log) return Status::ok();
  const Result<storage::EtcdSavedIndex> saved = storage::read_saved_index(database);
  if (!saved.is_ok()) return saved.status();
  const Result<storage::EtcdLog> entries = storage::read_etcd_log(fs, *log, saved->index);
  if (!entries.is_ok()) return entries.status();
  const uint64_t missing = storage::progress_of_etcd(*entries, *saved).later_writes;
  if (missing == 0) return Status::ok();
  return Status::failed_precondition(path + " lacks the last " + std::to_string(missing) +
                                     " writes: etcd was killed before it had brought "
                                     "them there from its log. Start etcd once more and stop it with "
                                     "SIGTERM; or, to go on without these writes, "
                                     "restore a copy of the file from another directory");
}

Status import_leases(const storage::EtcdDatabase& database, lease::Lessor& leases, ClusterVersion version,
                     storage::WriteBatch& batch) {
  RALLY_RETURN_IF_ERROR(database.scan(schema::kLeases, [&](std::string_view key, std::string_view value) {
    pb::EtcdLease record;
    if (!record.ParseFromString(std::string(value)) || key.size() != 8 || record.id() == 0)
      return Status::data_loss("a lease in etcd's database is malformed");
    const int64_t id = record.id();
    if (auto granted = leases.grant(id, record.ttl_s()); !granted.is_ok()) return granted.status();
    if (record.remaining_s() > 0) leases.checkpoint(id, leases.find(id)->grant, record.remaining_s());
    return Status::ok();
  }));
  leases.set_version(version, {});
  leases.collect_changes(batch);
  return Status::ok();
}

}  // namespace

/// etcd changes pages in place of the file under a reader's eyes; while it runs it holds this lock.
Status check_etcd_is_stopped(const std::string& path) {
  const int file = ::open(path.c_str(), O_RDONLY | O_CLOEXEC);
  if (file < 0) return Status::ok();  // who reads it next says why
  const int error = ::flock(file, LOCK_SH | LOCK_NB) == 0 ? 0 : errno;
  ::close(file);
  if (error == 0) return Status::ok();
  if (error != EWOULDBLOCK)
    return Status::failed_precondition("can't lock " + path + ": " + std::strerror(error) +
                                       "; copy it to a file system that supports flock");
  return Status::failed_precondition(
      path + " is in use by a running etcd; stop it first, or take a copy with `etcdctl snapshot save`");
}

Status check_etcd_has_no_more(storage::FileSystem& fs, const std::string& path) {
  if (!find_etcd_log(path)) return Status::ok();
  RALLY_RETURN_IF_ERROR(check_etcd_is_stopped(path));
  const auto database = storage::EtcdDatabase::open(fs, path);
  return database.is_ok() ? check_complete(fs, path, *database) : database.status();
}

Result<uint64_t> import_etcd(storage::FileSystem& fs, const std::string& path, storage::Engine& engine,
                             bool checks_log) {
  RALLY_RETURN_IF_ERROR(check_etcd_is_stopped(path));
  auto database = storage::EtcdDatabase::open(fs, path);
  if (!database.is_ok()) return database.status();
  RALLY_RETURN_IF_ERROR(
      storage::check_saved_database(fs, path, database->page_bytes(), /*needs_digest=*/false));
  if (checks_log) RALLY_RETURN_IF_ERROR(check_complete(fs, path, *database));

  storage::WriteBatch batch;
  const Result<bool> has_auth = import_etcd_auth(*database, batch);
  if (!has_auth.is_ok()) return has_auth.status();
  // An older release must not open data that authentication protects.
  const ClusterVersion version = *has_auth ? since::kAuthentication : ClusterVersion::k1;
  lease::Lessor leases({});
  RALLY_RETURN_IF_ERROR(import_leases(*database, leases, version, batch));

  storage::RowLoader loader(engine);
  uint64_t rows = 0;
  int64_t revision = 1, compacted = 0;  // a store that never held a key is at revision 1
  RALLY_RETURN_IF_ERROR(database->scan(schema::kKeys, [&](std::string_view key, std::string_view value) {
    const auto at = schema::parse_revision(key);
    auto pair = mvcc::parse_pair(value);
    if (!at || !pair) return Status::data_loss("a key of etcd's is malformed");
    revision = std::max(revision, at->revision.main);
    // It only marks a revision. Backups and `etcdutl snapshot restore --bump-revision` write such a pair.
    if (pair->key.empty()) return Status::ok();
    if (at->is_delete) pair = mvcc::Pair{.key = pair->key, .mod_revision = at->revision.main};
    if (!leases.exists(pair->lease)) pair->lease = 0;
    ++rows;
    return loader.add(mvcc::row_key(at->revision, at->is_delete), mvcc::encode_pair(*pair));
  }));
  RALLY_RETURN_IF_ERROR(database->scan(schema::kMeta, [&](std::string_view key, std::string_view value) {
    if (key != schema::kScheduledCompaction && key != schema::kFinishedCompaction) return Status::ok();
    const auto at = schema::parse_revision(value);
    if (!at) return Status::data_loss("the compacted revision in etcd's database is malformed");
    compacted = std::max(compacted, at->revision.main);
    return Status::ok();
  }));

  std::string keyspace;
  append_big_endian(keyspace, static_cast<uint64_t>(std::max(revision, compacted)));
  append_big_endian(keyspace, static_cast<uint64_t>(compacted));
  append_big_endian(keyspace,
                    uint64_t{0});  // the digest goes on from any number, which all members get from here
  batch.put(std::string(mvcc::kMetaRow), std::move(keyspace));
  pb::StateMeta meta;
  meta.set_version(static_cast<uint64_t>(version));
  meta.set_index(kImportIndex.value());
  meta.set_term(kImportTerm.value());
  batch.put(std::string(rows::kMeta), meta.SerializeAsString());
  RALLY_RETURN_IF_ERROR(engine.write(batch));
  RALLY_RETURN_IF_ERROR(loader.finish());
  return rows;
}

}  // namespace rallypoint::server
