// HistoryWindow has the history in memory that watchers which are behind need next, so that serving them
// never waits for the disk.
//
//   compacted ...  [part][part][loading][loading]  ...  [part]  ...  [recent events] published
//
// Workers load parts from the engine, many at a time, because a scan reads large values one by one. They
// would never reach the present while clients write, so the window also keeps the events that were published
// last.
//
// Pure; private to storage/watch.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <vector>

#include "storage/mvcc/keyspace.h"

namespace rallypoint::watch {

class HistoryWindow {
 public:
  using Reads = std::vector<std::shared_ptr<mvcc::EngineRead>>;

  /// It loads `ahead_bytes` ahead of a watcher, and keeps six times as much. It adds its loads to `reads`.
  HistoryWindow(size_t ahead_bytes, Reads& reads) : ahead_bytes_(ahead_bytes), reads_(reads) {}

  void add_published(const std::vector<mvcc::Event>& events);
  void clear();

  /// The history that contains `from`, valid until the next call. Null = it is being loaded. Fails with an
  /// error of the engine. The engine must have all changes up to `published`.
  Result<const mvcc::LoadedHistory*> find(const mvcc::Revision& from, bool loads_ahead, int64_t published,
                                          const mvcc::Keyspace& keyspace);
  /// True if find() has returned null since stop_waiting(), and none of these loads has finished.
  [[nodiscard]] bool is_waiting() const;
  void stop_waiting() { awaited_.clear(); }

 private:
  struct Part {
    std::shared_ptr<mvcc::HistoryLoad> load;
    uint64_t used_at = 0;
  };

  /// The part that contains `from`. A new one ends at `until` or before.
  const std::shared_ptr<mvcc::HistoryLoad>& part_at(const mvcc::Revision& from, mvcc::Revision until,
                                                    const mvcc::Keyspace& keyspace);
  void load_ahead(const mvcc::LoadedHistory& current, const mvcc::Revision& until,
                  const mvcc::Keyspace& keyspace);
  void drop_unused_parts();

  const size_t ahead_bytes_;
  Reads& reads_;
  std::map<mvcc::Revision, Part> parts_;  ///< by their first revision; they do not overlap
  std::vector<std::shared_ptr<mvcc::HistoryLoad>> awaited_;
  mvcc::LoadedHistory recent_;
  uint64_t finds_ = 0;
};

}  // namespace rallypoint::watch
