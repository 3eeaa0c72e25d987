// Pieces: a large answer that is built in slices, and then joined a few pieces at a time. A single string
// would copy all of itself when it grows, which blocks the event loop and doubles the memory.
//
// A piece only refers to its rows, whose sizes the index knows. join() copies them, and reads those from the
// engine that were not in the cache. It uses nothing of the keyspace, so any one thread may call it. The
// owner must keep the revision pinned until then. Pure.
#pragma once

#include <cstddef>
#include <memory>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "raft/base/bytes.h"
#include "storage/engine/engine.h"
#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

class Pieces {
 public:
  /// A row of the keyspace as a field of the answer.
  struct Row {
    Revision revision;
    uint32_t size = 0, crc = 0;
    uint32_t place = 0;  ///< in the cache
    Bytes bytes;         ///< empty if the row is only in the engine
  };

  /// Reads the rows from the engine, in parallel if this thread has helpers.
  static Status load(const storage::Engine& engine, std::span<Row> rows);

  void add(std::string piece);
  void add(uint32_t field, std::vector<Row> rows, const std::shared_ptr<storage::Engine>& engine);
  /// Leaves room for bytes that depend on what follows, such as a length. Returns the argument for fill().
  size_t add_gap();
  void fill(size_t gap, std::string piece);
  /// Names rows that the next slice must look at. It reads them itself unless they are cached by then.
  void set_needed(std::vector<Row> rows, const std::shared_ptr<storage::Engine>& engine);
  /// Returns pieces of their own, whose join() loads these rows.
  Pieces take_needed() { return needed_ ? std::move(*std::exchange(needed_, nullptr)) : Pieces(); }
  /// Of the whole answer.
  [[nodiscard]] size_t size() const { return size_; }
  [[nodiscard]] size_t memory_bytes() const { return size_ + rows_ * sizeof(Row); }
  /// True if join() may wait for the disk.
  [[nodiscard]] bool reads_engine() const { return engine_ != nullptr; }

  /// Copies about `bytes_max` into the result. Returns true when it is complete, or an engine error. Nothing
  /// may be added between the first call and take().
  Result<bool> join(size_t bytes_max);
  /// The rows that the last join() has read from the engine, for Keyspace::cache_rows().
  std::vector<Row> take_loaded() { return std::exchange(loaded_, {}); }
  /// Returns what was joined and leaves the object empty.
  std::string take() { return std::exchange(*this, {}).joined_; }

 private:
  /// It has either text or rows.
  struct Piece {
    std::string text;
    uint32_t field = 0;
    std::vector<Row> rows;
  };
  /// Loads the next missing row and those behind it, up to about `bytes_max`.
  Status load_next_rows(size_t bytes_max);

  std::vector<Piece> pieces_;
  size_t size_ = 0, rows_ = 0;
  size_t next_piece_ = 0, next_row_ = 0;  ///< all before these is in joined_
  std::string joined_;
  size_t missing_rows_ = 0;
  std::shared_ptr<storage::Engine> engine_;  ///< only while rows are missing
  std::vector<Row> loaded_;
  std::shared_ptr<Pieces> needed_;
};

}  // namespace rallypoint::mvcc
