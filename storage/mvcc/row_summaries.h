// RowSummaries stores all that the index needs of each row, so that a start reads no values.
//
//   "Ks" main:be64 sub:be32 -> the summaries of up to 512 rows from that revision on, each as the varints
//                              main, sub, 2 * row_bytes + is_tombstone, crc, create_revision, version, lease
//                              and the size of the key, followed by the key
//
// These blocks cover the history from its beginning without a gap; a start reads the few later rows. They may
// still list rows that compaction has deleted. Blocks are cleaned oldest first, so a listed version is always
// followed by the one that replaced it, and a start finds that it is dead.
//
// Summaries are local to a member and are no part of any dump. A start uses them only if they match the
// stored tally, and otherwise makes them anew from the rows. Older releases ignore them and remove the tally.
// So they need no cluster version.
//
// Pure; owned by the keyspace.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "storage/engine/engine.h"
#include "storage/mvcc/version.h"

namespace rallypoint::mvcc {

inline constexpr std::string_view kSummaryPrefix = "Ks";

struct RowSummary {
  std::string_view key;
  Version version;
  int64_t create_revision = 0, number = 0, lease = 0;
};

class RowSummaries {
 public:
  using Visitor = std::function<void(const RowSummary&)>;

  /// Visits the stored summaries in the order of their revisions. DataLoss: they cannot be used.
  Status load(const storage::EngineView& engine, const Visitor& visit);
  /// Instead of load(): has the stored blocks deleted with the next changes.
  Status discard(const storage::EngineView& engine);

  /// Rows must come in the order of their revisions.
  void add(const RowSummary& row);
  /// Returns true if the next changes bring the summaries of all rows up to `main` into the engine. Only
  /// such rows may be deleted.
  bool prepare_removal(int64_t main);
  void on_removed(const Revision& revision);
  /// True if a block lists a deleted row.
  [[nodiscard]] bool is_stale() const { return !stale_.empty(); }
  /// Rewrites the oldest such block. Requires is_stale(), and that all changes are in the engine.
  Status clean_block(const storage::EngineView& engine, storage::WriteBatch& batch);

  [[nodiscard]] bool has_changes() const { return !unwritten_.empty(); }
  /// It takes a bounded part of the changes, and at least one block.
  void collect_changes(storage::WriteBatch& batch);

 private:
  struct Block {
    Revision first;
    std::string summaries;
    size_t rows = 0, row_bytes = 0;
  };
  void close_block();

  Block open_;
  std::deque<Block> unwritten_;
  /// By the revisions in their keys, with the deleted rows that they still list.
  std::map<Revision, std::vector<Revision>> blocks_;
  std::set<Revision> stale_;  ///< the blocks that list deleted rows
  /// Most rows are removed from the same block as the one before: that of the revisions [first, end).
  struct {
    Revision first, end;
    std::vector<Revision>* removed = nullptr;
  } recent_;
  bool discards_stored_ = false;
};

}  // namespace rallypoint::mvcc
