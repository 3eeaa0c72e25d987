// A start builds the same index from the summaries as from the rows, and never trusts wrong summaries.
#include "storage/mvcc/row_summaries.h"

#include "raft/base/crc32c.h"
#include "raft/base/damaged_data.h"
#include "raft/base/random.h"
#include "storage/mvcc/key_index.h"
#include "storage/mvcc/row.h"
#include "tests/storage/mvcc/support.h"

namespace rallypoint::mvcc {
namespace {

class Summaries : public KeyspaceTest {
 protected:
  void fill(int keys) {
    for (int i = 0; i < keys; ++i) put("k" + std::to_string(i), "v");
    write();
  }
  std::vector<std::string> block_keys() {
    std::vector<std::string> keys;
    const auto add = [&](std::string_view key, std::string_view) { return !keys.emplace_back(key).empty(); };
    EXPECT_TRUE(engine->scan("Ks", "Kt", add).is_ok());
    return keys;
  }
  void erase_row(const std::string& key) {
    storage::WriteBatch batch;
    batch.erase(key);
    ASSERT_TRUE(engine->write(batch).is_ok());
  }
  void replace_row(const std::string& key, const std::string& value) {
    storage::WriteBatch batch;
    batch.put(key, value);
    ASSERT_TRUE(engine->write(batch).is_ok());
  }
  /// All that comes from the index alone.
  std::string index_contents() {
    RangeRequest all = range_of("k", "l");
    all.set_keys_only(true);
    return ask(all).response + std::to_string(keyspace->hash_kv(0)->hash) + " " +
           std::to_string(keyspace->live_bytes() - keyspace->index().dead_bytes(keyspace->compacted()));
  }
};

TEST_F(Summaries, ARowThatTheStartHasNotReadIsAnErrorIfItIsMissingOrChanged) {
  fill(600);
  erase_row(row_key({2, 0}, false));
  replace_row(row_key({3, 0}, false), encode_pair({"k1", 3, 3, 1, "w"}));
  reopen();
  EXPECT_TRUE(keyspace->has_unread_rows());
  EXPECT_EQ(keyspace->keys(), 600U);
  for (const char* key : {"k0", "k1"})
    EXPECT_EQ(keyspace->range(range_of(key), kHeader).status().code(), Code::kDataLoss);
  erase_row(row_key({500, 0}, false));
  const auto history = [&](int64_t from, int64_t to) {
    return keyspace->history({from, 0}, to, SIZE_MAX, [](Event&&) {}).status();
  };
  EXPECT_TRUE(history(4, 499).is_ok());
  for (const auto& [from, to] : {std::pair(1, 2), {3, 3}, {4, 500}, {4, 601}})
    EXPECT_EQ(history(from, to).code(), Code::kDataLoss) << from << " to " << to;
}

TEST_F(Summaries, HistoryNeverLeavesOutALostRowOfATransaction) {
  constexpr int64_t kCompacted = 3, kLast = 6, kRows = 3;
  for (int64_t main = 2; main <= kLast; ++main) {
    TxnRequest txn;
    for (int sub = 0; sub < kRows; ++sub)
      txn.add_success()->mutable_request_put()->set_key("t" + std::to_string(sub));
    ASSERT_TRUE(keyspace->txn(txn, nullptr).is_ok());
  }
  (void)keyspace->take_events();
  ASSERT_TRUE(compact(kCompacted).is_ok());
  fill(600);
  const auto history = [&](int64_t to) {
    return keyspace->history({kCompacted, 0}, to, SIZE_MAX, [](Event&&) {}).status();
  };
  for (const bool restarts : {false, true}) {
    for (int64_t lost = kCompacted * kRows; lost < (kLast + 1) * kRows; ++lost) {
      const std::string key = row_key({lost / kRows, lost % kRows}, false);
      const std::string row = engine->get(key)->value_or("");
      erase_row(key);
      if (restarts) reopen();
      ASSERT_EQ(keyspace->has_unread_rows(), restarts);
      EXPECT_THAT(history(lost / kRows).message(), testing::EndsWith(kDamagedDataAdvice)) << lost;
      EXPECT_EQ(history(kLast + 1).code(), Code::kDataLoss) << lost;
      replace_row(key, row);
      EXPECT_TRUE(history(kLast + 1).is_ok());
    }
  }
}

TEST_F(Summaries, AreUsedAtAnyPointOfACompaction) {
  Random random(1);
  book.leases[-5];
  put("kept", "v");
  fill(600);
  for (int round = 0; round < 150; ++round) {
    for (uint64_t left = random.below(60); left > 0; --left) {
      const std::string key = "k" + std::to_string(random.below(100));
      if (random.chance(1, 4))
        erase(key, key + "2");
      else
        put(key, "w", random.chance(1, 2) ? -5 : 0);
    }
    if (random.chance(1, 4)) (void)compact(keyspace->revision() - static_cast<int64_t>(random.below(20)));
    write();
    for (uint64_t left = random.below(9); left > 0 && *keyspace->compact_slice(50); --left) write();
    if (random.chance(1, 2)) continue;
    const std::string before = index_contents();
    const auto leases = book.leases;
    reopen();
    ASSERT_TRUE(keyspace->has_unread_rows()) << round;
    ASSERT_TRUE(index_contents() == before && book.leases == leases) << round;
  }
}

TEST_F(Summaries, AreMadeAnewIfTheyCannotBeTrusted) {
  fill(9000);
  compact_all();
  const std::string before = index_contents();
  const std::vector<std::function<void()>> causes = {
      [&] { stored.reset(); },  // An older release has written to the state.
      [&] { erase_row(block_keys().at(3)); }, [&] { replace_row(block_keys().at(3), "malformed"); }};
  for (const auto& cause : causes) {
    cause();
    reopen();
    EXPECT_FALSE(keyspace->has_unread_rows());
    compact_all();
    EXPECT_EQ(block_keys().size(), 9000U / 512);
    reopen();
    EXPECT_TRUE(keyspace->has_unread_rows());
    EXPECT_TRUE(index_contents() == before);
  }
}

TEST_F(Summaries, GoWithTheirRows) {
  fill(1500);
  erase("k", "l");
  put("last", "v");
  ASSERT_TRUE(compact(keyspace->revision()).is_ok());
  compact_all();
  ASSERT_EQ(block_keys().size(), 1U);
  EXPECT_LT(engine->get(block_keys()[0])->value_or("").size(), 30U);
}

TEST_F(Summaries, AreUsedIfAnOlderReleaseHasDeletedRowsThatTheyList) {
  fill(1100);
  for (int i = 1099; i >= 0; --i) put("k" + std::to_string(i), "w");
  ASSERT_TRUE(compact(keyspace->revision()).is_ok());
  write();
  for (int64_t main = 1101; main > 400; --main) {  // in the order in which they were replaced
    const std::string key = row_key({main, 0}, false);
    stored->remove({main, 0}, false, crc32c(0, **engine->get(key)));
    erase_row(key);
  }
  for (int slices = 0; slices == 0 || keyspace->has_rows_to_delete(); ++slices) {
    ASSERT_LT(slices, 20);
    reopen();
    ASSERT_TRUE(keyspace->has_unread_rows()) << slices;
    for (int i = 0; i < 3; ++i) ASSERT_TRUE(keyspace->compact_slice(200).is_ok());
    write();
  }
  const RowTally tally = keyspace->tally();
  EXPECT_EQ(tally.rows, 1100U);
  stored.reset();
  reopen();
  EXPECT_TRUE(keyspace->tally() == tally);
}

TEST_F(Summaries, LetCompactionDeleteRowsInTheOrderOfTheirRevisions) {
  fill(1500);
  Random random(1);
  for (int i = 0; i < 3000; ++i) put("k" + std::to_string(random.below(1500)), "w");
  ASSERT_TRUE(compact(keyspace->revision()).is_ok());
  write();
  std::vector<std::string> deleted;
  while (*keyspace->compact_slice(300)) {
    storage::WriteBatch batch;
    keyspace->collect_changes(batch);
    ASSERT_TRUE(engine->write(batch).is_ok());
    for (const auto& operation : batch.operations())
      if (operation.key[0] == kRowPrefix) deleted.push_back(operation.key);
  }
  EXPECT_EQ(deleted.size(), 3000U);
  EXPECT_TRUE(std::ranges::is_sorted(deleted));
}

}  // namespace
}  // namespace rallypoint::mvcc
