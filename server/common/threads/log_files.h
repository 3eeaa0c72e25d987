// LogFiles: the thread that makes the log's next file and removes its old ones. A removal can take over
// 100 ms, and a busy log has no idle time for either, so the log loop leaves both to this thread.
//
// It pauses after each piece of zeros, and the longer the slower the disk is. If the log is faster than that,
// it gets smaller files (storage/wal/next_segment.h).
//
// LogLoop owns it. A simulator starts no thread, and calls step().
#pragma once

#include <functional>
#include <thread>
#include <utility>

#include "server/common/threads/mailbox.h"
#include "storage/wal/wal.h"

namespace rallypoint::server {

class LogFiles {
 public:
  /// The thread ends after it has called `fatal`.
  LogFiles(storage::Wal& wal, std::function<void(const Status&)> fatal)
      : wal_(wal), fatal_(std::move(fatal)) {}
  LogFiles(const LogFiles&) = delete;
  ~LogFiles() { stop(); }

  void start();
  /// Removes the files that wait for it, and joins.
  void stop();
  [[nodiscard]] bool is_running() const { return thread_.joinable(); }
  /// The log has begun a segment, or retired some. Never blocks.
  void wake();
  /// Removes one file and writes one piece of zeros. Returns whether more is left. A full disk is no error
  /// yet.
  Result<bool> step();

 private:
  enum class Signal : uint8_t { kWork, kStop };
  Status run();
  Result<bool> prepare();

  storage::Wal& wal_;
  std::function<void(const Status&)> fatal_;
  Mailbox<Signal> signals_;
  bool is_disk_full_ = false;  ///< The last piece found no room.
  std::thread thread_;
};

}  // namespace rallypoint::server
