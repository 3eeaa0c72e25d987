// Any bytes as the files that a member or a restore reads: backups in both formats and packed, etcd's
// database and log, the rows of a state, and the small files of a data directory. Each gives its content or a
// Status. The target computes the checksums, because a fuzzer cannot guess them. fuzz_wal has our own log.
#include <boost/endian/conversion.hpp>
#include <map>

#include "raft/base/crc32c.h"
#include "server/clients/auth/crypto.h"
#include "server/common/system/checked_file.h"
#include "server/coordination/cluster_info.pb.h"
#include "server/lifecycle/directory/crash_notes.h"
#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/migration/etcd_import.h"
#include "server/state/state_machine.h"
#include "storage/backup/backup.h"
#include "storage/backup/backup.pb.h"
#include "storage/backup/backup_input.h"
#include "storage/backup/etcd_schema.h"
#include "storage/etcd_files/etcd_hashes.h"
#include "storage/etcd_files/etcd_log.h"
#include "storage/fs/memory_file_system.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/etcd_database_writer.h"
#include "storage/snapshot/etcd_pages.h"
#include "storage/snapshot/snapshot_format.h"
#include "tests/fuzz/parsers.h"
#include "tests/fuzz/targets.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::fuzz::files_target {
namespace {

namespace format = storage::snapshot_format;
namespace schema = storage::etcd_schema;
using Rows = storage::MemoryEngine::Rows;

/// A folder in memory.
struct Folder {
  Folder() { RALLY_CHECK(files.create_directories(path).is_ok()); }
  std::string put(const std::string& name, std::string_view content) {
    files.set_contents(path + "/" + name, std::string(content));
    return path + "/" + name;
  }

  const std::string path = scratch_folder() + "/memory";
  storage::MemoryFileSystem files;
};

/// Takes the way of `snapshot restore` with a file that has this content and the right SHA-256.
void restore(const std::string& content) {
  Folder folder;
  const std::string path = folder.put("backup", content + server::crypto::sha256(content));
  if (const auto database = storage::EtcdDatabase::open(folder.files, path); database.is_ok())
    if (const auto hashes = storage::EtcdHashes::read(*database); hashes.is_ok())
      (void)hashes->at(hashes->compacted());
  const auto head = storage::identify_backup(folder.files, path);
  if (!head.is_ok()) return;
  const auto engine = std::make_shared<storage::MemoryEngine>();
  const bool is_loaded = head->format == storage::BackupFormat::kSavedByEtcd
                             ? server::import_etcd(folder.files, path, *engine).is_ok()
                             : storage::load_backup(folder.files, path, *engine).is_ok();
  if (is_loaded) (void)server::StateMachine::open(engine, {});
}

void raw_dump(std::string_view content) {
  restore(std::string(content));
}

/// Each part is a block, whose first byte claims its number of rows.
void dump_of_blocks(std::string_view input) {
  std::string content = format::encode_head({Term(1), Index(1), ""});
  format::Foot foot;
  for (const std::string& part : parts_of(input)) {
    if (part.size() < 2) continue;
    const auto rows = static_cast<uint8_t>(part[0]);
    const std::string head = format::encode_block_head(part.substr(1), rows);
    content += head + part.substr(1);
    foot.rows += rows;
    foot.total = format::add_to_total(foot.total, format::decode_block_head(head).crc);
  }
  foot.bytes = content.size();
  restore(content + format::encode_foot(foot));
}

/// The input is a database of etcd with the smallest pages.
void raw_database(std::string_view input) {
  using namespace storage::etcd_pages;
  constexpr size_t kPageBytes = 512, kSummedBytes = kHeadBytes - 8;
  std::string content(input);
  content.resize((content.size() / kPageBytes + 2) * kPageBytes);
  for (const size_t head : {kPageHeadBytes, kPageBytes + kPageHeadBytes})
    boost::endian::store_little_u64(reinterpret_cast<unsigned char*>(&content[head + kSummedBytes]),
                                    fnv1a(content.substr(head, kSummedBytes)));
  restore(content);
}

/// The parts are a bucket, a key and a value in turns. Our reader must find what our writer was given.
void database_of_pairs(std::string_view input) {
  const auto parts = parts_of(input);
  std::map<std::string, Rows> buckets;
  for (size_t i = 0; i + 2 < parts.size(); i += 3)
    if (!parts[i].empty() && !parts[i + 1].empty()) buckets[parts[i]][parts[i + 1]] = parts[i + 2];
  // The checksum covers all buckets but the one in which it lies.
  pb::BackupRecord record;
  if (const auto own = buckets.find(std::string(schema::kOwn));
      own != buckets.end() && record.ParseFromString(own->second[std::string(schema::kRecord)])) {
    record.clear_checksum();
    for (const auto& [bucket, pairs] : buckets)
      for (const auto& [key, value] : pairs)
        if (bucket != schema::kOwn)
          record.set_checksum(record.checksum() + schema::checksum_of_pair(key, value));
    own->second[std::string(schema::kRecord)] = record.SerializeAsString();
  }

  Folder folder;
  const std::string path = folder.path + "/db";
  const auto file = folder.files.open(path, storage::FileSystem::Mode::kCreateOrOpen);
  storage::DumpFile dump(folder.files, folder.path, **file);
  storage::EtcdDatabaseWriter writer(dump);
  for (const auto& [bucket, pairs] : buckets) {
    writer.add_bucket(bucket);
    for (const auto& [key, value] : pairs) RALLY_CHECK(writer.put(bucket, key, value).is_ok());
  }
  RALLY_CHECK(writer.finish().is_ok());
  const auto database = storage::EtcdDatabase::open(folder.files, path);
  for (const auto& [bucket, pairs] : buckets) {
    Rows found;
    const Status status = database->scan(bucket, [&](std::string_view key, std::string_view value) {
      found.emplace(key, value);
      return Status::ok();
    });
    RALLY_CHECK(status.is_ok() && found == pairs, "status", status);
  }
  restore(folder.files.contents(path));
}

/// The parts are keys and values in turns. They reach the loaders of all tables, also the v2 codec.
void state_rows(std::string_view input) {
  const auto parts = parts_of(input);
  Rows rows;
  for (size_t i = 0; i + 1 < parts.size(); i += 2) rows[parts[i]] = parts[i + 1];
  (void)server::StateMachine::open(std::make_shared<storage::MemoryEngine>(0, std::move(rows)), {});
}

void etcd_log(std::string_view segment) {
  Folder folder;
  folder.put("0000000000000000-0000000000000000.wal", segment);
  const Status read = storage::read_etcd_log(folder.files, folder.path, 1).status();
  RALLY_CHECK(read.is_ok() || read.code() == Code::kDataLoss);
}

void packed_backup(std::string_view content) {
  (void)storage::BackupInput::open(scratch_file("packed", content), {scratch_folder()});
}

void small_files(std::string_view content) {
  Folder folder;
  for (const char* name :
       {server::kIdentityFile, server::kPeersFile, server::kLastCrashFile, server::kLeftOutFile})
    folder.put(name, content);
  (void)server::read_identity(folder.files, folder.path);
  (void)server::read_peers_file(folder.files, folder.path);
  (void)server::read_crash_notes(folder.files, folder.path);
  RALLY_CHECK(
      server::write_checked_file(folder.files, folder.path, server::kIdentityFile, std::string(content))
          .is_ok());
  (void)server::read_member_identity(folder.files, folder.path);
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  return run_chosen(data, size,
                    {raw_dump, dump_of_blocks, raw_database, database_of_pairs, state_rows, etcd_log,
                     packed_backup, small_files});
}

const Target kTarget("files", test_input);

}  // namespace rallypoint::fuzz::files_target
