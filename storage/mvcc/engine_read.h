// EngineRead: a read that may wait for the disk, so the keyspace's thread leaves it to a worker. RowLoad
// reads rows that the index names, and HistoryLoad reads a part of the history.
//
// Any one thread may call run(). The keyspace's thread does all else, and looks at the results only after
// finish(). Pure.
#pragma once

#include <atomic>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "storage/engine/engine.h"
#include "storage/mvcc/event.h"
#include "storage/mvcc/pieces.h"

namespace rallypoint::mvcc {

class EngineRead {
 public:
  explicit EngineRead(std::shared_ptr<storage::Engine> engine) : engine_(std::move(engine)) {}
  virtual ~EngineRead() = default;

  /// It also releases the engine.
  void run() {
    const std::shared_ptr<storage::Engine> engine = std::move(engine_);
    status_ = is_cancelled_ ? Status(Code::kCancelled, "the read was cancelled") : read(*engine);
  }
  /// If run() has not begun, it will read nothing. finish() is still needed.
  void cancel() { is_cancelled_ = true; }
  /// Reports that run() has returned.
  virtual void finish() { is_finished_ = true; }
  [[nodiscard]] bool is_finished() const { return is_finished_; }
  /// An error of the engine, or kCancelled.
  [[nodiscard]] const Status& status() const { return status_; }

 private:
  virtual Status read(const storage::Engine& engine) = 0;

  std::shared_ptr<storage::Engine> engine_;
  Status status_;
  std::atomic<bool> is_cancelled_ = false;
  bool is_finished_ = false;
};

class RowLoad final : public EngineRead {
 public:
  /// `pin` keeps compaction from deleting the rows until finish().
  RowLoad(std::shared_ptr<storage::Engine> engine, std::shared_ptr<void> pin)
      : EngineRead(std::move(engine)), pin_(std::move(pin)) {}

  /// Returns the row's number.
  size_t add(const Pieces::Row& row) {
    rows_.push_back(row);
    return rows_.size() - 1;
  }
  /// Has run() copy a row into the buffer. Nobody else may touch these bytes until finish().
  void copy_to(size_t row, std::shared_ptr<std::string> buffer, size_t offset) {
    copies_.push_back({row, std::move(buffer), offset});
  }
  /// finish() passes the rows to this function, or none after an error.
  void on_finished(std::function<void(std::vector<Pieces::Row>)> take) { take_ = std::move(take); }
  void finish() override;

 private:
  struct Copy {
    size_t row;
    std::shared_ptr<std::string> buffer;
    size_t offset;
  };
  Status read(const storage::Engine& engine) override;

  std::shared_ptr<void> pin_;
  std::vector<Pieces::Row> rows_;
  std::vector<Copy> copies_;
  std::function<void(std::vector<Pieces::Row>)> take_;
};

/// The events from `from` to before `end`, in memory. Keyspace::history() checks them and sets `previous`.
struct LoadedHistory {
  Revision from, end;
  std::deque<Event> events;
  size_t bytes = 0;  ///< the sum of bytes_of()

  [[nodiscard]] static size_t bytes_of(const Event& event) { return event.kv.size() + 2 * sizeof(Event); }
};

/// It pins nothing: compaction deletes no event that a watcher may still ask for.
class HistoryLoad final : public EngineRead {
 public:
  /// Reads up to `until`, or less if it passes `bytes_max`.
  HistoryLoad(std::shared_ptr<storage::Engine> engine, const Revision& from, const Revision& until,
              size_t bytes_max)
      : EngineRead(std::move(engine)), until_(until), bytes_max_(bytes_max), history_{from, until, {}} {}

  /// Where it ends, as far as that is known yet.
  [[nodiscard]] Revision end() const { return is_finished() ? history_.end : until_; }
  [[nodiscard]] const LoadedHistory& history() const { return history_; }

 private:
  Status read(const storage::Engine& engine) override;

  const Revision until_;
  const size_t bytes_max_;
  LoadedHistory history_;
};

}  // namespace rallypoint::mvcc
