// Bootstrap: from a data directory to everything that a node starts with. server/lifecycle/startup/lifecycle.h decides whose it is.
//
//   <data-dir>/LOCK        held while a process runs on the directory
//   <data-dir>/identity    who this directory belongs to; written last, so that it proves a finished first start
//   <data-dir>/wal/        the log
//   <data-dir>/state/      the state machine and snapshots (storage/snapshot/state_directory.h)
//   <data-dir>/waiting-member/  the empty log and state of a process that waits for an identity beside other data
//   <data-dir>/first-start, known-peers, STOPPED, RECOVER, last-refusal  see server/lifecycle/directory/identity.h
//   <data-dir>/member/, etcd-*          see server/lifecycle/migration/etcd_layout.h
//   <data-dir>/crashes, last-crash      see server/lifecycle/directory/crash_notes.h
//   <data-dir>/DIVERGED, diverged-<n>/, retired-<n>/  see server/lifecycle/directory/quarantine.h
//   <data-dir>/restored-data/           see server/lifecycle/recovery/replacement.h
#pragma once

#include <memory>
#include <string>

#include "raft/core.h"
#include "server/common/config/options.h"
#include "server/lifecycle/directory/identity.h"
#include "server/state/state_machine.h"
#include "storage/fs/file_system.h"
#include "storage/snapshot/state_directory.h"
#include "storage/wal/wal.h"

namespace rallypoint::server {

/// How the log and the state are kept. The simulation has its own.
struct Storage {
  storage::EngineOpener open_engine;
  storage::WalOptions log = {};
  StateSettings state = {};
};

struct Bootstrapped {
  Identity identity = {};
  ClusterId cluster_id = {};  ///< shared with `machine`
  std::string directory = {};  ///< of the log and the state
  raft::RestoredState restored = {};
  std::unique_ptr<storage::Wal> wal = {};
  std::unique_ptr<storage::StateDirectory> state_directory = {};
  std::unique_ptr<StateMachine> machine = {};
  bool fresh = false;  ///< the directory was empty
};

/// From a directory's log, opened or made, to the state beside it: fills in all of `node` but the identity and the directory,
/// which it is given. Mends what a crash in the middle of a snapshot's installation left; DataLoss if log and state do not meet.
/// `settings` are the state's; the cluster id is the node's.
Status open_state(storage::FileSystem& file_system, const std::string& data_dir, storage::Wal::Recovered&& log, const storage::EngineOpener& open_engine,
                  Bootstrapped& node, StateSettings settings = {});

Result<Bootstrapped> open_member(storage::FileSystem& fs, const std::string& dir, const Identity& identity, const Storage& storage);
/// Replaces the log and the state with empty ones. It writes no identity.
Result<Bootstrapped> create_member(storage::FileSystem& fs, const std::string& dir, const Identity& identity, const raft::Membership& first,
                                   const Storage& storage);

/// Deletes unfinished snapshots and the log that was kept for followers, as far as it can. No node may use the directory.
void remove_temporary_files(storage::FileSystem& fs, const std::string& dir);

/// What the member of this log would answer to a query, as far as the log tells.
Result<pb::ClusterAnswer> describe_log(const Identity& identity, const raft::SnapshotMeta& start, const std::vector<raft::Entry>& entries,
                                       Index commit);
/// The same from the files of a member that does not run. The state is not opened, because that would create files.
Result<pb::ClusterAnswer> describe_stopped_member(storage::FileSystem& fs, const std::string& dir, const Identity& identity);
/// Refuses options that contradict the directory, and says what to do.
Status check_options(const Options& options, const Identity& found, const pb::ClusterInfo& info);

}  // namespace rallypoint::server
