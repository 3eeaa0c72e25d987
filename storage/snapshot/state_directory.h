// StateDirectory: which of the state machine's directories is the valid one, and how an installed snapshot
// takes its place without a moment in which a crash leaves none or a mixture.
//
//   <root>/CURRENT_STATE            names the valid directory and the point it began with
//   <root>/state-<index>-<term>/    an engine's own files; the first is state-0-0
//   <root>/snapshot/                snapshot files, finished and incoming
//
// Installing, by the node (each step durable before the next):
//   1. SnapshotReceiver::finish()    log thread: whole, checked file in snapshot/
//   2. Wal::restart_at(point)        log thread: the log begins behind it, and takes votes and entries again
//   3. install()                     snapshotter: the file is loaded into an engine of its own, then CURRENT_STATE is replaced by
//                                    rename: from here on the new state counts
//   4. remove(old path)              once the old engine is closed
// A crash before 2 leaves the old state with its log. A crash between 2 and 3 leaves a log that begins behind the state: then the
// next start does step 3 (server/lifecycle/directory/bootstrap.cc); what was half loaded is removed by open().
//
// A snapshot of engine files is not loaded. Step 3 replaces CURRENT_STATE first, and then renames the snapshot's folder. After a crash
// between these two, open() renames it.
//
// Releases up to 0b5c9d8 replaced the state first and restarted the log then. What a crash between these two left is a state ahead
// of its log: at every start the log is restarted at current().point if that is above its start.
#pragma once

#include <optional>
#include <string>

#include "raft/base/status.h"
#include "storage/engine/engine.h"
#include "storage/fs/file_system.h"
#include "storage/snapshot/snapshot_file.h"

namespace rallypoint::storage {

class StateDirectory {
 public:
  struct Current {
    std::string path;     ///< where the engine's files are (the directory exists)
    SnapshotPoint point;  ///< the snapshot it began with; all zero for the first one
  };

  /// Finds the valid state below `root`, or starts with an empty one; then removes left-overs of unfinished
  /// installs. DataLoss: CURRENT_STATE is damaged or names a directory that is not there.
  static Result<StateDirectory> open(FileSystem& file_system, std::string root);

  /// Reads CURRENT_STATE and changes nothing. Empty if there is no such file.
  static Result<std::optional<Current>> find_current(FileSystem& file_system, const std::string& root);

  [[nodiscard]] const Current& current() const { return current_; }
  [[nodiscard]] std::string snapshots() const { return root_ + "/snapshot"; }

  /// Loads the snapshot file of `point` into a new engine and makes that the valid state. The directory that was the valid one
  /// stays, for whoever has its engine open.
  Result<std::shared_ptr<Engine>> install(const SnapshotPoint& point, const EngineOpener& open_engine);

  /// Makes the empty directory for the state that begins with `point` and returns its path. Must not be the
  /// current.
  Result<std::string> prepare(const SnapshotPoint& point);
  /// Makes that directory the valid one. Its content must be durable.
  Status switch_to(const SnapshotPoint& point);
  /// Removes every state directory but the valid one.
  Status remove_others();

 private:
  StateDirectory(FileSystem& file_system, std::string root)
      : file_system_(&file_system), root_(std::move(root)) {}
  /// Makes the received folder for current() its directory. False if there is none.
  Result<bool> move_received_files();
  [[nodiscard]] std::string path_of(const SnapshotPoint& point) const;

  FileSystem* file_system_;
  std::string root_;
  Current current_;
};

}  // namespace rallypoint::storage
