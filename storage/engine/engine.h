// Engine: the ordered key-value store under the state machine. Two forms: RocksEngine (RocksDB, its own WAL off:
// the Raft log is the WAL) and MemoryEngine (behaves the same for tests and simulation: a crash falls back to the
// last flush). All of one apply batch goes in with one write(), applied index included, so that state and index can
// never part.
//
// Single writer (the node loop); any thread may call get() and read snapshots.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/status.h"
#include "raft/base/yield.h"

namespace rallypoint::storage {

/// Changes that take effect together, in order.
class WriteBatch {
 public:
  struct Operation {
    enum class Kind : uint8_t { kPut, kErase, kEraseRange } kind;
    std::string key;    ///< kEraseRange: first key
    std::string value;  ///< kEraseRange: end, exclusive
    Bytes shared = {};  ///< instead of `value`
    [[nodiscard]] std::string_view content() const { return shared.empty() ? value : shared.view(); }
  };
  void put(std::string key, std::string value) {
    operations_.push_back({Operation::Kind::kPut, std::move(key), std::move(value)});
  }
  /// Like put(), but it replaces the last operation if that puts the same key.
  void overwrite(std::string key, std::string value) {
    if (!empty() && operations_.back().kind == Operation::Kind::kPut && operations_.back().key == key)
      operations_.pop_back();
    put(std::move(key), std::move(value));
  }
  /// Saves a copy of the value.
  void put_shared(std::string key, Bytes value) {
    operations_.push_back({Operation::Kind::kPut, std::move(key), {}, std::move(value)});
  }
  void erase(std::string key) { operations_.push_back({Operation::Kind::kErase, std::move(key), {}}); }
  void erase_range(std::string from, std::string to) {
    operations_.push_back({Operation::Kind::kEraseRange, std::move(from), std::move(to)});
  }
  [[nodiscard]] const std::vector<Operation>& operations() const { return operations_; }
  [[nodiscard]] bool empty() const { return operations_.empty(); }
  void clear() { operations_.clear(); }
  /// Makes room for so many more. Growing later would move them all in one step.
  void reserve_more(size_t count) {
    if (operations_.size() + count > operations_.capacity()) operations_.reserve(2 * (operations_.size() + count));
  }
  /// All of `other`, behind what is here.
  void append(WriteBatch&& other) {
    reserve_more(other.operations_.size());
    for (Operation& operation : std::exchange(other.operations_, {})) {
      yield_point();
      operations_.push_back(std::move(operation));
    }
  }

 private:
  std::vector<Operation> operations_;
};

/// A consistent, read-only view. Lives no longer than its engine.
class EngineView {
 public:
  virtual ~EngineView() = default;
  /// nullopt value = no such key; DataLoss = a checksum failed.
  virtual Result<std::optional<std::string>> get(std::string_view key) const = 0;
  /// Visits keys in [from, to) in order until the visitor returns false. Empty `to` = to the end. No row is left out
  /// without an error.
  using Visitor = std::function<bool(std::string_view key, std::string_view value)>;
  virtual Status scan(std::string_view from, std::string_view to, const Visitor& visit) const = 0;
};

/// How far an engine that has stopped compressing is with its older files.
struct CompressedFiles {
  uint64_t unread_bytes = 0;        ///< It reads each of them twice: to measure it, and to copy its values.
  uint64_t missing_room_bytes = 0;  ///< It copies nothing until its disk has so much more.
};

class Engine : public EngineView {
 public:
  /// Applies the batch atomically. Visible at once; durable after the flush that covers it.
  virtual Status write(const WriteBatch& batch) = 0;
  /// A view of the state as of now, unaffected by later writes.
  virtual std::unique_ptr<EngineView> snapshot() const = 0;
  /// Starts making everything written so far durable; does not wait.
  virtual Status start_flush() = 0;
  /// Makes everything written so far durable; waits.
  virtual Status flush() = 0;
  /// Reads what a crash right now would leave: only flushed data counts.
  virtual Result<std::optional<std::string>> get_persisted(std::string_view key) const = 0;

  // These two take long. Another thread may run one of them while the writer goes on.
  /// Gives the space of all deleted and replaced rows back, and compresses older files. Waits for older views, which may still read these rows.
  /// Cancelled: `is_cancelled`, which is asked often, has returned true. ResourceExhausted: the disk has no room for the work.
  virtual Status defragment(const std::function<bool()>& /*is_cancelled*/) { return Status::ok(); }
  /// Verifies the checksums of what a scan does not read from the disk: indexes, replaced rows, cached blocks. `goes_on` gets
  /// the size of each verified file, and ends the work by returning false.
  virtual Status verify_files(const std::function<bool(uint64_t bytes)>& /*goes_on*/) const { return Status::ok(); }

  /// Flushes, and makes the new `folder` a copy of the state that shares its files by hard links, under the same names. Any thread
  /// may call it.
  virtual Status link_files(const std::string& /*folder*/) { return Status::unimplemented("this engine has no files"); }

  /// True if a read has failed with DataLoss since the last call.
  virtual bool take_damage_seen() { return false; }
  /// Counts as such a read, for damage that only the caller can see. Any thread may call it.
  virtual void report_damage() const {}
  /// True if this process or an earlier one has met damage, and nobody has called forget_damage() since.
  [[nodiscard]] virtual bool has_met_damage() const { return false; }
  virtual void forget_damage() {}
  /// Space that it takes, for display: files, and what waits in memory to become files.
  [[nodiscard]] virtual uint64_t bytes_used() const { return 0; }
  /// The part of it that the disk has yet to take.
  [[nodiscard]] virtual uint64_t unflushed_bytes() const { return 0; }
  /// Empty if no file is compressed, and none is being written. Any thread may call it.
  [[nodiscard]] virtual std::optional<CompressedFiles> compressed_files() const { return std::nullopt; }
};

/// Opens the engine in a directory, or makes an empty one there: RocksDB's in the product, one in memory in a simulator.
using EngineOpener = std::function<Result<std::shared_ptr<Engine>>(const std::string& directory)>;

/// One implementation of Engine.
struct EngineKind {
  EngineOpener open;
  /// Opens the result of link_files(), or a copy of it, without changing it. Null if the engine has no files.
  EngineOpener open_read_only = nullptr;
  /// Members with at least this number can read its files (raft::Config::snapshot_format).
  uint32_t files_format = 0;
};

}  // namespace rallypoint::storage
