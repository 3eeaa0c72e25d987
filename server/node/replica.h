// Replica: this member's Raft core and state machine, and the facts about them that every part of the node
// loop needs. NodeLoop owns it and lends it to its parts. Only the loop's thread may use it.
#pragma once

#include <memory>
#include <utility>

#include "server/common/system/clock.h"
#include "server/node/node_events.h"
#include "server/node/node_settings.h"

namespace rallypoint::server {

struct Replica {
  const NodeSettings settings;
  const NodeCallbacks callbacks;
  const Clock& time;
  std::unique_ptr<StateMachine> machine;  ///< Applier replaces it when it installs a snapshot
  raft::Core core;
  Instant now;                ///< the monotonic time at which this turn began
  raft::SoftState soft = {};  ///< role, term and leader, as of the last output that the loop handled
  Term established_in = {};   ///< the last term in which this member led and applied an entry of that term

  [[nodiscard]] NodeId id() const { return settings.raft.id; }
  [[nodiscard]] bool has_leader() const { return !soft.leader.is_zero(); }
  [[nodiscard]] bool is_leader() const { return soft.role == raft::Role::kLeader; }
  /// True if this leader's state contains all that earlier leaders committed (Raft thesis 6.4). Only then may
  /// it decide by its state, for example that a lease has expired.
  [[nodiscard]] bool is_established_leader() const { return is_leader() && established_in == soft.term; }
  [[nodiscard]] bool has_single_voter() const { return core.membership().voters.size() <= 1; }
  /// True while a received snapshot is being loaded. The member votes and appends entries, but applies none.
  [[nodiscard]] bool is_loading() const { return applied() < core.first_index() - 1; }
  [[nodiscard]] Index applied() const { return machine->applied().index; }
  [[nodiscard]] RaftPosition position() const { return {applied(), soft.term}; }
  [[nodiscard]] RequestContext context() const { return {*machine, now, position()}; }

  void send_to_leader(PeerAppType type, Bytes payload) const {
    callbacks.send_app(soft.leader, type, std::move(payload));
  }
  void stop_on_error(const Status& status) const {
    if (!status.is_ok()) callbacks.fatal(status);
  }
};

}  // namespace rallypoint::server
