// HistoryPrefetch reads a part of the history and drops it. That brings the rows into the caches of the
// engine and the operating system, so that Keyspace::history() does not wait for the disk. No answer depends
// on it.
//
// Any one thread may call run(). The keyspace's thread does the rest.
#pragma once

#include <memory>
#include <utility>

#include "storage/engine/engine.h"
#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

class HistoryPrefetch {
 public:
  HistoryPrefetch(std::shared_ptr<storage::Engine> engine, const Revision& from, size_t bytes_max)
      : engine_(std::move(engine)), from_(from), bytes_max_(bytes_max) {}

  /// It also releases the engine.
  void run();
  /// Reports that run() has returned.
  void finish() { is_finished_ = true; }
  [[nodiscard]] bool is_finished() const { return is_finished_; }
  [[nodiscard]] Revision from() const { return from_; }
  /// The last row that was read. At the present it is unlimited, because new rows are in memory anyway.
  [[nodiscard]] Revision last() const { return last_; }

 private:
  std::shared_ptr<storage::Engine> engine_;
  const Revision from_;
  const size_t bytes_max_;
  Revision last_ = {INT64_MAX, 0};
  bool is_finished_ = false;
};

}  // namespace rallypoint::mvcc
