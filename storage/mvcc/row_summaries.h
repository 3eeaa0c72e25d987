// RowSummaries stores all that the index needs of each row, so that a start reads no values.
//
//   "Ks" main:be64 sub:be32 -> the summaries of up to 512 rows from that revision on, each as the varints
//                              main, sub, 2 * row_bytes + is_tombstone, crc, create_revision, version, lease
//                              and the size of the key, followed by the key
//
// These blocks cover the history from its beginning without a gap; a start reads the few later rows.
//
// Compaction first notes its rows with their blocks. Then it deletes them block by block, oldest first, and
// changes each block in the same batch. The engine deletes rows in order several times faster than scattered
// ones. Older releases change the blocks later, so these may list deleted rows. Such a version is always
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
#include <span>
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

  /// A row that has left the index.
  struct Removed {
    Revision revision;
    uint32_t row_crc = 0;
    bool is_tombstone = false;
    bool is_in_engine = true;
  };
  /// The row must be listed.
  void on_removed(const Removed& row);
  /// True if a block lists a removed row.
  [[nodiscard]] bool is_stale() const { return !stale_.empty(); }
  /// Takes the oldest removed rows out of their blocks, at most `rows_max`. The caller must delete them in
  /// the batch that gets the next changes. It stops when the blocks to be written again reach `bytes_max`.
  Result<std::vector<Removed>> take_removed(const storage::EngineView& engine, size_t rows_max,
                                            uint64_t bytes_max = UINT64_MAX);

  [[nodiscard]] bool has_changes() const { return !unwritten_.empty() || !rewritten_.empty(); }
  /// It takes a bounded part of the changes, and at least one block.
  void collect_changes(storage::WriteBatch& batch);

 private:
  struct Block {
    Revision first;
    std::string summaries;
    size_t rows = 0, row_bytes = 0;
  };
  struct Listed {
    size_t rows = 0;
    std::vector<Removed> removed;
  };
  void close_block();
  Status drop_from_block(const storage::EngineView& engine, const Revision& first,
                         std::span<const Removed> rows, bool are_all);

  Block open_;
  std::deque<Block> unwritten_;
  // These name a block by the revision in its key.
  std::map<Revision, Listed> blocks_;          ///< all but the open one
  std::set<Revision> stale_;                   ///< those that list removed rows
  std::map<Revision, std::string> rewritten_;  ///< for the next batch; empty = to be deleted
  bool discards_stored_ = false;
};

}  // namespace rallypoint::mvcc
