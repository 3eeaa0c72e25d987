// HashKV as etcd computes it. tests/process/api/test_hashes.py compares it with a real etcd.
#include "raft/base/crc32c.h"
#include "raft/base/random.h"
#include "storage/mvcc/etcd_hash.h"
#include "tests/storage/mvcc/support.h"

namespace rallypoint::mvcc {
namespace {

class EtcdsHash : public KeyspaceTest {
 protected:
  Keyspace::Hash hash_at(int64_t revision) {
    return keyspace->hash_kv(revision, Keyspace::HashKind::kEtcd).value();
  }

  /// Follows etcd step by step, on the rows that a finished compaction has left.
  uint32_t hash_of_rows(int64_t revision) {
    compact_all();
    write();
    std::set<int64_t> visible;
    const RangeResponse all = get(range_of("k", "l", revision));
    for (const auto& pair : all.kvs()) visible.insert(pair.mod_revision());
    uint32_t crc = crc32c(0, "key");
    for (const auto& [key, row] : engine->rows()) {
      const auto name = parse_row_key(key);
      if (!name || name->revision.main > revision) continue;
      const bool is_compacted = name->revision.main <= keyspace->compacted();
      if (is_compacted && (name->is_delete || (!visible.empty() && !visible.contains(name->revision.main))))
        continue;
      crc = crc32c(crc32c(crc, etcd_row_key(*name)),
                   name->is_delete ? etcd_delete_row(parse_pair(row)->key) : std::string(row));
    }
    return crc;
  }
};

TEST_F(EtcdsHash, OfANewStoreIsThatOfEtcd) {
  EXPECT_EQ(hash_at(0).hash, 1084519789U);
  EXPECT_EQ(hash_at(0).compacted, -1);
}

TEST_F(EtcdsHash, EqualsTheChecksumOfTheRowsHoweverFarTheirDeletionIs) {
  Random random(1);
  for (const uint64_t keys : {1, 2, 3, 900, 2, 40})
    for (int round = 0; round < 12; ++round) {
      for (uint64_t i = random.between(1, 2 * keys); i > 0; --i) {
        const std::string key = "k" + std::to_string(random.between(1, keys));
        if (random.chance(1, 4))
          erase(key, keys < 900 && random.chance(1, 3) ? "l" : "");
        else
          put(key, std::string(random.between(0, random.chance(1, 200) ? 70'000 : 300), 'v'));
      }
      const auto any_revision = [&] {
        const auto span = static_cast<uint64_t>(keyspace->revision() - keyspace->compacted());
        return keyspace->compacted() +
               static_cast<int64_t>(random.between(std::min<uint64_t>(span, 1), span));
      };
      if (random.chance(1, 2)) (void)compact(any_revision());
      const int64_t revision = any_revision();
      const Keyspace::Hash hash = hash_at(revision);
      if (hash.compacted != -1 && hash.compacted != keyspace->compacted()) continue;  // It was remembered.
      ASSERT_EQ(hash.hash, hash_of_rows(revision)) << keys << " keys, round " << round;
      ASSERT_EQ(hash_at(0).hash, hash_of_rows(keyspace->revision())) << keys << " keys, round " << round;
    }
}

TEST_F(EtcdsHash, ShowsTheStateOfItsFirstSlice) {
  for (int i = 0; i < 2000; ++i) put("k" + std::to_string(i % 700), "v");
  const uint32_t expected = hash_of_rows(keyspace->revision());
  const auto hasher = keyspace->open_hash(0, Keyspace::HashKind::kEtcd);
  std::optional<Keyspace::Hash> hash;
  int slices = 0;
  for (; !(hash = hasher->next()); ++slices) {
    erase("k" + std::to_string(slices), "k" + std::to_string(slices) + "9");
    put("k", "later");
    ASSERT_TRUE(compact(keyspace->revision()).is_ok());
    compact_all();
  }
  EXPECT_GT(slices, 8);
  EXPECT_EQ(hash->hash, expected);
}

TEST_F(EtcdsHash, OfARevisionIsTheSameBeforeAndAfterItsCompaction) {
  for (int i = 0; i < 4; ++i) put("k", std::to_string(i));
  const Keyspace::Hash before = hash_at(5);
  ASSERT_TRUE(compact(5).is_ok());
  EXPECT_EQ(hash_at(5).hash, before.hash);
  EXPECT_EQ(hash_at(5).compacted, -1);
  // Without a revision, it is what a backup gives.
  EXPECT_EQ(hash_at(0).hash, hash_of_rows(5));
  EXPECT_NE(hash_at(0).hash, before.hash);
  EXPECT_EQ(hash_at(5).hash, before.hash);
}

}  // namespace
}  // namespace rallypoint::mvcc
