// Snapshotter: the background loop, for what takes long and must keep neither the node loop nor the log
// waiting: it makes a snapshot for followers that are behind the log, reads pieces of it, and verifies and
// loads the snapshot that a leader has sent. One thread; jobs run in order.
//
// A snapshot of files consists of hard links. It takes no space at first, but it keeps each file that the
// engine deletes. So it ends when no follower gets further with it, or when the disk needs that space.
#pragma once

#include <atomic>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <thread>

#include "raft/core.h"
#include "server/common/system/clock.h"
#include "server/common/threads/mailbox.h"
#include "server/common/threads/staged_snapshot.h"
#include "storage/engine/rocks_engine.h"
#include "storage/fs/disk_budget.h"
#include "storage/fs/file_system.h"
#include "storage/snapshot/snapshot_transfer.h"
#include "storage/snapshot/state_directory.h"

namespace rallypoint::server {

/// A dump that one or more clients read (server/node/requests/snapshot_streams.h).
class SharedDump {
 public:
  /// Stops the writing, because no client is left. From any thread.
  void abandon() { is_abandoned_ = true; }
  /// While this index changes, other clients are writing, and the dump is written with pauses. From any
  /// thread.
  void set_applied(Index index) { applied_ = index.value(); }

 private:
  friend class Snapshotter;  // only its thread uses the other fields
  std::atomic<bool> is_abandoned_{false};
  std::atomic<uint64_t> applied_{0};
  std::string directory_;  ///< its own, so that the dumps for followers do not remove it
  std::string path_;
  Status status_;  ///< of writing it
  std::unique_ptr<storage::File> file_;
  uint64_t bytes_ = 0;  ///< of the file
  size_t clients_ = 0;
};

/// For a client that saves the state (storage/backup/backup.h): a dump, given in parts, the digest
/// at the end.
struct SnapshotJob {
  enum class What : uint8_t { kStart, kNext, kEnd };
  uint64_t id = 0;
  What what = What::kStart;
  std::shared_ptr<SharedDump> dump = nullptr;  ///< of kStart
  uint64_t bytes_min = 0;                      ///< of kStart: the dump will take at least this much
};

/// What a snapshot for followers must be like.
struct SnapshotOrder {
  uint32_t format = 0;  ///< the highest that they can receive
  bool is_verified_by_followers = false;
  uint64_t bytes_min = 0;                                ///< A dump will take at least this much.
  storage::DiskUse use = storage::DiskUse::kDeferrable;  ///< It is essential if nothing commits without it.
};
struct SnapshotPart {
  uint64_t id = 0;
  Status status;
  std::string bytes;
  uint64_t remaining_bytes = 0;  ///< of the dump, behind this part
  bool is_last = false;          ///< `bytes` is the digest
};

class Snapshotter {
 public:
  struct Callbacks {
    std::function<void(raft::SnapshotReady)> ready;
    std::function<void(raft::SnapshotBytes)> bytes;
    std::function<void(SnapshotPart)> part;
    std::function<void(const Status&)> failed;  ///< a dump failed; the node goes on, the follower waits
    /// A snapshot was loaded and is the valid state: the engine to go on with. An error is fatal.
    std::function<Status(std::shared_ptr<storage::Engine>, const raft::SnapshotMeta&)> installed;
    std::function<void(const Status&)> fatal;  ///< a snapshot can't be loaded
    storage::EngineOpener open_engine =
        storage::open_rocks_engine;  ///< for an installed snapshot, in an empty directory
    /// Gives the view that a dump reads. A dump fails if the view's scan does.
    std::function<std::unique_ptr<storage::EngineView>(const storage::Engine&)> open_view =
        &storage::Engine::snapshot;
    /// As in server/lifecycle/member/state_files.h, for followers that can receive `files_format`. If it is
    /// null, all get dumps.
    std::function<Result<raft::SnapshotMeta>(const std::string& folder, bool verifies,
                                             const std::function<bool()>& is_cancelled)>
        read_files = nullptr;
    uint32_t files_format = 0;
    std::function<void(StagedSnapshot)> verified = nullptr;
  };
  Snapshotter(storage::FileSystem& file_system, storage::StateDirectory state, Callbacks callbacks);
  ~Snapshotter();
  void start();
  /// Does not wait for dumps to be finished.
  void stop();
  /// The jobs that wait, for a simulator, which starts no thread.
  void run_ready() {
    for (auto& job : jobs_.try_take()) job();
  }
  [[nodiscard]] bool has_work() const { return !jobs_.is_empty(); }

  /// Makes a snapshot that covers at least `meta`, which the engine has applied now. The engine lives until
  /// the snapshot is made.
  void make(std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta,
            const SnapshotOrder& order = {});
  void read(const raft::SnapshotRead& request);
  /// Deletes the snapshot for followers, also one that is still being made.
  void discard();
  /// kStart gives the first part, after dumping `engine` if the job is the first of its dump; kNext gives the
  /// next one. Every kStart needs a kEnd. The last one of a dump deletes it.
  void serve(const SnapshotJob& job, std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta);
  /// Deletes the snapshot for followers if it has made no progress for `expiry`. If the disk is short, it
  /// deletes that if it is large, and on a full disk also large backups. Call it often.
  void free_space(bool is_disk_short, const Clock& time, Duration expiry);
  /// The size of the largest temporary backup. It is UINT64_MAX while one is written.
  [[nodiscard]] uint64_t largest_backup_bytes() const { return largest_backup_bytes_; }
  /// Reads all received files, and passes the result to `verified`.
  void verify(StagedSnapshot snapshot);
  /// Loads the snapshot file that was received, beside the state that is there. Only the newest counts.
  void load(const raft::SnapshotMeta& meta);
  /// An installed snapshot has taken the place of what `state` held open, a state machine with its engine:
  /// closes it and removes its directory. In the order in which they were installed.
  void retire(std::shared_ptr<void> state);

 private:
  struct Saving;
  /// How far one follower has come with the newest snapshot.
  struct Sending {
    unsigned tries = 0;
    uint64_t bytes_max = 0;        ///< the furthest of all its tries
    bool has_last_piece = false;   ///< in this try
    bool has_begun_again = false;  ///< after it had the last piece
  };
  Status write_dump(SharedDump& dump, const storage::EngineView& view, const raft::SnapshotMeta& meta);
  Result<raft::SnapshotReady> link_files(storage::Engine& engine, bool verifies);
  Result<raft::SnapshotReady> dump_rows(const storage::EngineView& view, const raft::SnapshotMeta& meta,
                                        const SnapshotOrder& order);
  Status check_room(storage::DiskUse use, uint64_t dump_bytes) const;
  void begin_sending(NodeId follower);
  /// What deleting the snapshot for followers would free.
  [[nodiscard]] uint64_t outgoing_bytes() const;
  [[nodiscard]] bool is_refused_and_outdated() const;
  void give_way();
  void note_largest_backup();
  void remove_outgoing();
  void end_saving(uint64_t id);
  void give_part(uint64_t id);
  void run();
  void do_read(const raft::SnapshotRead& request);
  Status do_load(const raft::SnapshotMeta& meta);
  storage::FileSystem& file_system_;
  storage::StateDirectory state_;
  std::string directory_;                     ///< of snapshot files
  std::deque<std::string> in_use_;            ///< state directories, oldest first
  std::atomic<uint64_t> newest_received_{0};  ///< index
  Callbacks callbacks_;
  std::unique_ptr<storage::SnapshotReader> reader_;  ///< of the newest snapshot for followers
  std::string path_;                                 ///< its file or folder
  std::map<NodeId, Sending> sending_;                ///< the followers that were given its beginning
  std::optional<Instant> idle_since_;  ///< empty if it has made progress since the last free_space()
  bool is_essential_dump_ = false;     ///< It does not give way.
  bool suspects_damage_ = false;       ///< The next snapshot is verified before it is sent.
  std::atomic<uint64_t> largest_backup_bytes_{0};
  std::atomic<bool> may_take_space_{false};  ///< A snapshot or dump may exist, and no free_space() waits.
  std::map<uint64_t, std::unique_ptr<Saving>> saving_;
  Mailbox<std::function<void()>> jobs_;
  std::atomic<bool> is_stop_requested_{false};
  bool stopping_ = false;  ///< set by a job, so on the thread itself
  std::thread thread_;
};

}  // namespace rallypoint::server
