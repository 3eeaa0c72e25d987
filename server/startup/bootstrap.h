// Bootstrap: from options and a data directory to everything that a node starts with. Checks that they belong
// together, and refuses with a message that says what contradicts what and what to do.
//
//   <data-dir>/LOCK        held while a process runs on the directory
//   <data-dir>/identity    who this directory belongs to; written once, last, so that it proves a finished first start
//   <data-dir>/wal/        the log
//   <data-dir>/crashes, last-crash      see server/startup/crash_notes.h
//   <data-dir>/DIVERGED, diverged-<n>/  see server/startup/quarantine.h
//   <data-dir>/state/      the state machine and snapshots (storage/snapshot/state_directory.h)
#pragma once

#include <memory>
#include <string>

#include "raft/core.h"
#include "server/config/options.h"
#include "server/startup/join.h"
#include "server/state/state_machine.h"
#include "storage/fs/file_system.h"
#include "storage/snapshot/state_directory.h"
#include "storage/wal/wal.h"

namespace rallypoint::server {

struct Identity {
  uint64_t cluster_id = 0;
  NodeId member;
  DirectoryId directory;
  std::string name;
};

/// Keeps the directory's lock; released by the kernel when the process ends, however it ends.
class DirectoryLock {
 public:
  /// FailedPrecondition if another process holds it; `advice` ends that message.
  static Result<std::unique_ptr<DirectoryLock>> acquire(const std::string& directory,
                                                        const std::string& advice = "stop that one, or give this one another --data-dir");
  ~DirectoryLock();

 private:
  explicit DirectoryLock(int fd) : fd_(fd) {}
  int fd_;
};

/// The directory of a member that does not run, for commands that work on its files.
struct StoppedMember {
  std::unique_ptr<DirectoryLock> lock;
  Identity identity;
};
/// FailedPrecondition if the directory is no member's, or if the member runs.
Result<StoppedMember> open_stopped_member(storage::FileSystem& file_system, const std::string& data_dir);

struct Bootstrapped {
  std::unique_ptr<DirectoryLock> lock;
  Identity identity;
  raft::RestoredState restored;
  std::unique_ptr<storage::Wal> wal;
  std::unique_ptr<storage::StateDirectory> state_directory;
  std::unique_ptr<StateMachine> machine;
  bool fresh = false;  ///< the directory was empty
};

/// The member's id: the same on every node that is given the same initial-cluster (etcd: from URLs and token).
NodeId member_id_of(const InitialMember& member, const std::string& token);
/// Of the cluster that these options found. Constant for its life; in every answer of the keys API.
uint64_t cluster_id_of(const Options& options);
/// Of a new cluster: all members as voters whose directories are not known yet, names and URLs in the context.
raft::Membership bootstrap_membership(const Options& options);

/// Never 0.
uint64_t random_id();
/// Makes the directory the member's, durably; goes last.
Status write_identity(storage::FileSystem& file_system, const std::string& data_dir, const Identity& identity);

/// From a directory's log, opened or made, to the state beside it: fills in all of `node` but the lock and the identity,
/// which it is given. Mends what a crash in the middle of a snapshot's installation left; DataLoss if log and state do not meet.
/// `settings` are the state's; the cluster id is the node's.
Status open_state(storage::FileSystem& file_system, const std::string& data_dir, storage::Wal::Recovered&& log, const storage::EngineOpener& open_engine,
                  Bootstrapped& node, StateSettings settings = {});

Result<Bootstrapped> bootstrap(const Options& options, storage::FileSystem& file_system,
                               const JoinTools& join_tools = real_join_tools());

}  // namespace rallypoint::server
