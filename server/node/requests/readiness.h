// Readiness says whether this member may answer from its own state without asking the leader, as it does for
// serializable reads, watches and backups. Such an answer may be old. But it must not lack entries that
// the member knew to be committed before a restart, or come from a directory that has not received the
// cluster's data.
//
//                  the log is applied up to
//   kReplaying --- the stored commit index ---+--> kWithoutData ---+
//                                             |         |          |
//                                             |         v          |
//                                             +--> kUnconfirmed ---+--> kReady
//                                             +--------------------+
//
// A process is ready at the latest when it has applied its own registration, because that entry follows all
// that was committed before the start. It never leaves kReady. Until then the AccessGate makes these requests
// wait for a read index.
//
// Owned by Requests, single-threaded.
#pragma once

#include <cstdint>

#include "raft/core.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

/// Returns a nonce for a registration by which has_cluster_data() recognizes the data directory later. The
/// membership does not name the directory of a learner.
uint64_t registration_nonce(DirectoryId directory, uint64_t random);

/// True if the state contains an entry that was written after the member's directory was made. An entry that
/// only names the member may be far older than the directory.
bool has_cluster_data(const StateMachine& machine, NodeId member, DirectoryId directory);

class Readiness {
 public:
  enum class State : uint8_t {
    kReplaying,
    kWithoutData,  ///< new, wiped or joining
    kUnconfirmed,  ///< the log ends with entries that may be committed and that no answer may ignore
    kReady,
  };

  /// Begins in kReplaying. `core` must not have taken a step yet. Without this call the member is ready.
  void start(const raft::Config& config, const raft::Core& core);
  /// Must be called after start(), and whenever the state has changed.
  void update(const StateMachine& machine, bool is_registered);

  [[nodiscard]] State state() const { return state_; }
  [[nodiscard]] bool is_ready() const { return state_ == State::kReady; }
  /// The error for a request that has waited in vain. Requires !is_ready().
  [[nodiscard]] Status refusal() const;

 private:
  State state_ = State::kReady;
  NodeId self_;
  DirectoryId directory_;
  Index stored_commit_;
  bool needs_leader_ = false;
};

}  // namespace rallypoint::server
