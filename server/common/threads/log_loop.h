// LogLoop: makes the core's writes durable. One thread that owns the Wal: everything that queued during the last sync
// goes into one write and one fdatasync, so batch size follows load by itself. A snapshot that comes in is staged
// here too, in the order of its writes; after its last piece the log begins behind it. Its state is verified and loaded by the snapshotter:
// that takes seconds, in which this member must go on to vote and to take entries.
//
// Where node and log share few cores, a follower's writes are made durable by the node loop itself (write_now): a hand-over
// there and back costs as much as the write. A second thread makes and removes the log's files (log_files.h).
//
// After a failed write or sync of the log it tells `fatal`, and writes nothing any more. An error in a snapshot that is not
// installed yet only ends that transfer.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "raft/core.h"
#include "server/common/obs/histogram.h"
#include "server/common/system/clock.h"
#include "server/common/threads/log_files.h"
#include "server/common/threads/mailbox.h"
#include "server/common/threads/staged_snapshot.h"
#include "storage/snapshot/snapshot_transfer.h"
#include "storage/wal/wal.h"

namespace rallypoint::server {

struct LogStats {
  std::atomic<uint64_t> bytes{0};  ///< payload bytes appended
  Histogram syncs;                 ///< each with the write before it
};

class LogLoop {
 public:
  struct Callbacks {
    std::function<void(raft::WriteNumber)> persisted;
    /// A snapshot is here, whole and durable, and the log begins behind it: its state must be loaded now, or at the next start.
    /// Before the persisted() of its last chunk.
    std::function<void(const raft::SnapshotMeta&)> received;
    std::function<void(const Status&)> fatal;
    /// All data of a snapshot is durable, or its transfer has failed. It is called at most once for each transfer.
    std::function<void(StagedSnapshot)> staged = [](const auto&) {};
  };
  /// `snapshots`: the directory for those that come in. `time` must outlive the loop.
  LogLoop(storage::FileSystem& file_system, std::unique_ptr<storage::Wal> wal, std::string snapshots, Callbacks callbacks, const Clock& time);
  ~LogLoop();

  /// Starts both threads, so the file system must be thread safe.
  void start();
  /// Finishes what is queued, then joins.
  void stop();
  /// One turn, for a simulator, which starts no thread: makes everything durable that was submitted. false: it failed, and
  /// `fatal` was told.
  bool run_ready() { return run(mailbox_.try_take()); }
  /// For a simulator: the idle work of both threads. Result: whether there is more to do. A full disk is no error yet.
  Result<bool> tidy_up();
  [[nodiscard]] bool has_work() const { return !mailbox_.is_empty(); }
  /// From the node loop. Never blocks.
  void submit(std::vector<raft::Write>&& writes);
  /// From the node loop, in its time: makes the writes durable at once, without a callback. Only if nothing is before them,
  /// they are neither a snapshot's nor the log's cut, and the disk has been quick lately; else false, and they are as they were, and
  /// submit() takes them.
  bool write_now(std::vector<raft::Write>& writes);
  /// From any thread. It waits for the disk, but not for the log's writes.
  [[nodiscard]] raft::LogEntries read(const raft::LogRead& request) const;
  [[nodiscard]] const LogStats& stats() const { return stats_; }

 private:
  struct Item {
    std::vector<raft::Write> writes;
    bool stop = false;
  };
  void post(Item item);
  void run();
  bool run(std::vector<Item> items);
  Status handle(std::vector<raft::Write>& writes);
  Status append(const std::vector<raft::Write>& run);
  void fail(const Status& status);
  Status take_chunk(const raft::SnapshotChunk& chunk);
  Status stage(const raft::SnapshotChunk& chunk);
  Status install(const raft::SnapshotChunk& chunk);
  void discard_staged();

  storage::FileSystem& file_system_;
  std::unique_ptr<storage::Wal> wal_;
  std::string snapshots_;
  Callbacks callbacks_;
  const Clock& time_;
  std::unique_ptr<storage::SnapshotReceiver> receiver_;
  Mailbox<Item> mailbox_;
  std::mutex log_mutex_;            ///< guards wal_, once threads run
  std::atomic<int> queued_{0};      ///< items posted and not yet handled
  std::atomic<bool> asleep_{false}; ///< the thread waits without a limit
  bool written_now_ = false;        ///< by write_now(), since the thread looked last; under log_mutex_
  Duration usual_;                  ///< of an append and sync, lately; likewise
  Instant slow_until_;              ///< the disk has stalled; likewise
  bool has_failed_ = false;         ///< likewise
  LogStats stats_;
  LogFiles files_;
  std::thread thread_;
};

}  // namespace rallypoint::server
