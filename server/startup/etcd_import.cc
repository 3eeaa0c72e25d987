#include "server/startup/etcd_import.h"

#include <fcntl.h>
#include <google/protobuf/io/coded_stream.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <memory>

#include "server/startup/etcd_auth_import.h"
#include "server/startup/etcd_log.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "storage/lease/lessor.h"
#include "storage/mvcc/row.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/saved_snapshot.h"

namespace rallypoint::server {
namespace {

constexpr size_t kBatchBytes = 1 << 20;
/// Names of etcd's: its buckets, and the notes in the bucket "meta" of how far the history was compacted.
constexpr std::string_view kKeys = "key", kLeases = "lease", kMeta = "meta";
constexpr std::string_view kScheduledCompaction = "scheduledCompactRev",
                           kFinishedCompaction = "finishedCompactRev", kApplied = "consistent_index";

/// etcd changes pages in place of the file under a reader's eyes; while it runs it holds this lock.
Status check_unused(const std::string& path) {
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

/// Of a database that lies where etcd has it: whether the log beside it holds more.
Status check_complete(storage::FileSystem& fs, const std::string& path,
                      const storage::EtcdDatabase& database) {
  constexpr std::string_view kPlace = "snap/db";
  if (!path.ends_with(kPlace)) return Status::ok();
  const std::string log = path.substr(0, path.size() - kPlace.size()) + "wal";
  const auto there = fs.exists(log);
  if (!there.is_ok() || !*there) return there.status();
  uint64_t applied = 0;
  RALLY_RETURN_IF_ERROR(database.scan(kMeta, [&](std::string_view key, std::string_view value) {
    if (key == kApplied && value.size() == 8) applied = mvcc::big_endian_at(value, 0, 8);
    return Status::ok();
  }));
  const auto missing = count_etcd_writes(fs, log, applied);
  if (!missing.is_ok() || *missing == 0) return missing.status();
  return Status::failed_precondition(path + " lacks the last " + std::to_string(*missing) +
                                     " writes: etcd was killed before it had brought "
                                     "them there from its log. Start etcd once more and stop it with "
                                     "SIGTERM; or, to go on without these writes, "
                                     "restore a copy of the file from another directory");
}

struct EtcdRevision {
  mvcc::Revision revision;
  bool is_delete = false;
};
/// main:be64 '_' sub:be64, and a 't' behind the revision of a delete. nullopt = malformed.
std::optional<EtcdRevision> parse_revision(std::string_view bytes) {
  const bool is_delete = bytes.size() == 18 && bytes.back() == 't';
  if ((bytes.size() != 17 && !is_delete) || bytes[8] != '_') return std::nullopt;
  const uint64_t main = mvcc::big_endian_at(bytes, 0, 8), sub = mvcc::big_endian_at(bytes, 9, 8);
  if (main > INT64_MAX || sub > UINT32_MAX) return std::nullopt;
  return EtcdRevision{{static_cast<int64_t>(main), static_cast<int64_t>(sub)}, is_delete};
}

Status import_leases(const storage::EtcdDatabase& database, lease::Lessor& leases, ClusterVersion version,
                     storage::WriteBatch& batch) {
  RALLY_RETURN_IF_ERROR(database.scan(kLeases, [&](std::string_view key, std::string_view value) {
    // leasepb.Lease: ID = 1, TTL = 2, RemainingTTL = 3, all of them numbers.
    google::protobuf::io::CodedInputStream in(reinterpret_cast<const uint8_t*>(value.data()),
                                              static_cast<int>(value.size()));
    uint64_t fields[4] = {}, number = 0;
    for (uint32_t tag = in.ReadTag(); tag != 0; tag = in.ReadTag()) {
      if ((tag & 7) != 0 || !in.ReadVarint64(&number))
        return Status::data_loss("a lease in etcd's database is malformed");
      if (tag >> 3 < std::size(fields)) fields[tag >> 3] = number;
    }
    const auto id = static_cast<int64_t>(fields[1]), remaining_s = static_cast<int64_t>(fields[3]);
    if (key.size() != 8 || id == 0) return Status::data_loss("a lease in etcd's database is malformed");
    if (auto granted = leases.grant(id, static_cast<int64_t>(fields[2])); !granted.is_ok())
      return granted.status();
    if (remaining_s > 0) leases.checkpoint(id, leases.find(id)->grant, remaining_s);
    return Status::ok();
  }));
  leases.set_version(version, {});
  leases.collect_changes(batch);
  return Status::ok();
}

}  // namespace

Result<uint64_t> import_etcd(storage::FileSystem& fs, const std::string& path, storage::Engine& engine) {
  RALLY_RETURN_IF_ERROR(check_unused(path));
  auto file = fs.open(path, storage::FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  const auto size = (*file)->size();
  if (!size.is_ok()) return size.status();
  if (*size % storage::kSnapshotPadBytes ==
      storage::kSnapshotDigestBytes)  // `etcdctl snapshot save` adds a digest
    if (auto whole = storage::check_saved_snapshot(fs, path); !whole.is_ok()) return whole.status();
  auto database = storage::EtcdDatabase::open(fs, path);
  if (!database.is_ok()) return database.status();
  RALLY_RETURN_IF_ERROR(check_complete(fs, path, *database));

  storage::WriteBatch batch;
  const Result<bool> has_auth = import_etcd_auth(*database, batch);
  if (!has_auth.is_ok()) return has_auth.status();
  // An older release must not open data that authentication protects.
  const ClusterVersion version = *has_auth ? ClusterVersion::k4 : ClusterVersion::k1;
  lease::Lessor leases({});
  RALLY_RETURN_IF_ERROR(import_leases(*database, leases, version, batch));

  uint64_t rows = 0, batch_bytes = 0;
  int64_t revision = 1, compacted = 0;  // a store that never held a key is at revision 1
  RALLY_RETURN_IF_ERROR(database->scan(kKeys, [&](std::string_view key, std::string_view value) {
    const auto at = parse_revision(key);
    auto pair = mvcc::parse_pair(value);
    if (!at || !pair) return Status::data_loss("a key of etcd's is malformed");
    if (at->is_delete) pair = mvcc::Pair{.key = pair->key, .mod_revision = at->revision.main};
    if (!leases.exists(pair->lease)) pair->lease = 0;
    std::string row = mvcc::encode_pair(*pair);
    batch_bytes += row.size();
    batch.put(mvcc::row_key(at->revision, at->is_delete), std::move(row));
    revision = std::max(revision, at->revision.main);
    ++rows;
    if (batch_bytes < kBatchBytes) return Status::ok();
    Status written = engine.write(batch);
    batch.clear();
    batch_bytes = 0;
    return written;
  }));
  RALLY_RETURN_IF_ERROR(database->scan(kMeta, [&](std::string_view key, std::string_view value) {
    if (key != kScheduledCompaction && key != kFinishedCompaction) return Status::ok();
    const auto at = parse_revision(value);
    if (!at) return Status::data_loss("the compacted revision in etcd's database is malformed");
    compacted = std::max(compacted, at->revision.main);
    return Status::ok();
  }));

  std::string keyspace;
  mvcc::append_big_endian(keyspace, static_cast<uint64_t>(std::max(revision, compacted)));
  mvcc::append_big_endian(keyspace, static_cast<uint64_t>(compacted));
  mvcc::append_big_endian(
      keyspace, uint64_t{0});  // the digest goes on from any number, which all members get from here
  batch.put(std::string(mvcc::kMetaRow), std::move(keyspace));
  pb::StateMeta meta;
  meta.set_version(static_cast<uint64_t>(version));
  meta.set_index(kImportIndex.value());
  meta.set_term(kImportTerm.value());
  batch.put(std::string(rows::kMeta), meta.SerializeAsString());
  RALLY_RETURN_IF_ERROR(engine.write(batch));
  return rows;
}

}  // namespace rallypoint::server
