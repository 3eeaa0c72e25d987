// Backups of a state in both formats (storage/backup/backup.h), and their import as a database of etcd.
#include "storage/backup/backup.h"
#include "raft/base/byte_order.h"

#include <gmock/gmock.h>

#include "raft/base/crc32c.h"
#include "raft/base/random.h"
#include "server/clients/auth/crypto.h"
#include "server/lifecycle/migration/etcd_auth_import.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "storage/auth/auth_store.h"
#include "storage/fs/memory_file_system.h"
#include "storage/lease/lessor.h"
#include "storage/mvcc/row.h"
#include "storage/mvcc/row_tally.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/etcd_database_writer.h"
#include "tests/storage/auth/auth_changes.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::server {
namespace {

class Backup : public testing::Test {
 protected:
  using Rows = storage::MemoryEngine::Rows;
  static constexpr const char* kPath = "backups/saved";

  /// Has keys, leases, users, and other rows whose keys may be too long for bbolt.
  static Rows random_state(uint64_t seed, ClusterVersion version, uint64_t revisions) {
    Random random(seed);
    const auto text = [&] { return std::string(random.between(0, random.chance(1, 20) ? 70'000 : 50), 't'); };
    storage::WriteBatch batch;
    mvcc::RowTally tally;
    for (int64_t main = 2; main < static_cast<int64_t>(revisions) + 2; ++main) {
      const bool is_delete = random.chance(1, 5);
      const std::string value = text();
      const std::string row = mvcc::encode_pair(is_delete ? mvcc::Pair{.key = "key", .mod_revision = main}
                                                          : mvcc::Pair{"key", 2, main, 1, value, 0});
      batch.put(mvcc::row_key({main, 0}, is_delete), row);
      tally.add({main, 0}, is_delete, crc32c(0, row));
      batch.put((random.chance(1, 2) ? "2/" : "w") + std::to_string(main) + text(), text());
    }
    const uint64_t revision = revisions + random.between(1, 2);
    batch.put(std::string(mvcc::kMetaRow),
              rows::numbered(rows::numbered(rows::numbered("", revision), seed % 2), 0));
    lease::Lessor leases({});
    for (const int64_t id : {INT64_MIN, int64_t{-1}, int64_t{1}, INT64_MAX})
      EXPECT_TRUE(leases.grant(id, 60).is_ok());
    leases.collect_changes(batch);
    auth::AuthChanges changes;
    changes.add_account("root").add_account("team").enable();
    changes.command.mutable_changes(0)->mutable_user_add()->set_hashedpassword("hash " +
                                                                               std::to_string(seed));
    auth::AuthStore users;
    EXPECT_TRUE(users.apply(changes.command, auth::test_secret()).is_ok());
    users.collect_changes(batch);
    pb::StateMeta meta;
    meta.set_version(static_cast<uint64_t>(version));
    meta.mutable_keyspace()->set_rows(tally.rows);
    meta.mutable_keyspace()->set_hash(tally.hash);
    batch.put(std::string(rows::kMeta), meta.SerializeAsString());
    storage::MemoryEngine engine;
    EXPECT_TRUE(engine.write(batch).is_ok());
    return engine.rows();
  }

  /// Stores the content with its padding and SHA-256, as a client does.
  void keep(std::string content) {
    content.resize((content.size() + 511) / 512 * 512);
    files_.set_contents(kPath, content + crypto::sha256(content));
  }
  /// Returns the content.
  std::string save(const Rows& rows) {
    const auto path = storage::write_backup(files_, "backups", point_, storage::MemoryEngine(0, rows));
    std::string content = files_.contents(path.value());
    keep(content);
    return content;
  }
  auth::Policy import_users(Rows& rows) {
    storage::WriteBatch batch;
    EXPECT_TRUE(import_etcd_auth(storage::EtcdDatabase::open(files_, kPath).value(), batch).is_ok());
    storage::MemoryEngine engine;
    auth::AuthStore users;
    EXPECT_TRUE(engine.write(batch).is_ok() && users.load(engine).is_ok());
    rows = engine.rows();
    return users.policy();
  }

  storage::MemoryFileSystem files_;
  storage::SnapshotPoint point_{Term(3), Index(9), "members"};
};

TEST_F(Backup, BothFormatsGiveBackEveryRow) {
  for (uint64_t seed = 0; seed < 24; ++seed) {
    const bool is_dump = seed % 3 == 0;
    const Rows rows = random_state(seed, static_cast<ClusterVersion>(4 + seed % 3), seed * seed / 4);
    save(rows);
    storage::MemoryEngine engine;
    const auto loaded = storage::load_backup(files_, kPath, engine);
    ASSERT_TRUE(loaded.is_ok()) << "seed " << seed << ": " << loaded.status();
    EXPECT_EQ(loaded->format, is_dump ? storage::BackupFormat::kDump : storage::BackupFormat::kDatabase);
    EXPECT_TRUE(loaded->point == point_ && engine.persisted() == rows) << "seed " << seed;
    EXPECT_EQ(loaded->revision, big_endian_at<int64_t>(rows.find(mvcc::kMetaRow)->second));
  }
}

/// The member computes the SHA-256 while it sends, so that digest also covers bytes that its disk has
/// changed.
TEST_F(Backup, DamageBeforeTheDigestNeverGivesOtherRows) {
  const Rows rows = random_state(1, ClusterVersion::k5, 3);
  const std::string content = save(rows);
  Random random(1);
  int refused = 0;
  for (int i = 0; i < 300; ++i) {
    std::string damaged = content;
    // Most pages are nearly empty, and the first two are copies of each other.
    const size_t at = random.between(2, content.size() / 4096 - 1) * 4096 + random.between(0, 100);
    damaged[at] = static_cast<char>(damaged[at] ^ 1 << random.between(0, 7));
    keep(damaged);
    storage::MemoryEngine engine;
    const bool is_loaded = storage::load_backup(files_, kPath, engine).is_ok();
    ASSERT_TRUE(!is_loaded || engine.rows() == rows) << "byte " << at;
    refused += is_loaded ? 0 : 1;
  }
  EXPECT_GT(refused, 100);
}

TEST_F(Backup, AFileWithoutItsDigestOrWithoutDataIsRefused) {
  const Rows rows = random_state(1, ClusterVersion::k5, 3);
  files_.set_contents(kPath, save(rows));
  EXPECT_EQ(storage::verify_backup(files_, kPath).status().code(), Code::kDataLoss);
  point_ = {};
  save(rows);
  EXPECT_THAT(storage::verify_backup(files_, kPath).status().message(), testing::HasSubstr("had no data"));
}

TEST_F(Backup, AFailedWriteLeavesNoFile) {
  const storage::MemoryEngine engine(0, random_state(1, ClusterVersion::k5, 100));
  int rows_left = 150;
  const auto cancelled =
      storage::write_backup(files_, "backups", point_, engine, [&] { return --rows_left < 0; });
  EXPECT_EQ(cancelled.status().code(), Code::kCancelled);
  files_.set_capacity(100'000);
  EXPECT_EQ(storage::write_backup(files_, "backups", point_, engine).status().code(),
            Code::kResourceExhausted);
  EXPECT_THAT(files_.list("backups").value(), testing::IsEmpty());
}

TEST_F(Backup, TheWriterKeepsLittleOfTheDatabaseInMemory) {
  ASSERT_TRUE(files_.create_directories("backups").is_ok());
  const auto file = files_.open(kPath, storage::FileSystem::Mode::kCreate);
  storage::DumpFile dump(files_, "backups", **file);
  storage::EtcdDatabaseWriter writer(dump);
  writer.add_bucket("bucket");
  constexpr uint64_t kPairs = 3000, kValueBytes = 2100;
  for (uint64_t i = 0; i < kPairs; ++i) {
    ASSERT_TRUE(writer.put("bucket", rows::numbered("", i), std::string(kValueBytes, 'v')).is_ok());
    ASSERT_GT(dump.bytes() + 128'000, i * kValueBytes);
  }
  ASSERT_TRUE(writer.finish().is_ok());
  EXPECT_LT(dump.bytes(), kPairs * kValueBytes * 11 / 10) << "values above half a page waste no space";
  uint64_t found = 0;
  const auto count = [&](std::string_view key, std::string_view) {
    EXPECT_EQ(key, rows::numbered("", found++));
    return Status::ok();
  };
  ASSERT_TRUE(storage::EtcdDatabase::open(files_, kPath).value().scan("bucket", count).is_ok());
  EXPECT_EQ(found, kPairs);
}

TEST_F(Backup, ImportedUsersAreTheSameEachTimeButTheirKeysCannotBeGuessed) {
  Rows first, again, other;
  save(random_state(1, ClusterVersion::k5, 0));
  const auth::Policy policy = import_users(first);
  import_users(again);
  EXPECT_EQ(first, again);
  EXPECT_EQ(policy.signing_key(policy.find_user("team")->login), "") << "this user has no password";

  save(random_state(2, ClusterVersion::k5, 0));  // Only root's password hash differs.
  const auth::Caller root = policy.find_user("root")->login;
  EXPECT_NE(import_users(other).signing_key(root), policy.signing_key(root));
}

}  // namespace
}  // namespace rallypoint::server
