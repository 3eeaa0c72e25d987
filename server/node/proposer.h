// Proposer: brings commands into the log. A follower forwards its commands to the leader. The leader packs
// its own and the forwarded ones into as few entries as possible. Before its first command, each process
// registers itself, which opens the session that makes repeated commands harmless (server/state/sessions.h).
//
// Owned by the node loop, single-threaded.
#pragma once

#include <vector>

#include "server/coordination/logged_commands.h"
#include "server/node/replica.h"
#include "server/node/time_keeper.h"
#include "server/node/write_admission.h"

namespace rallypoint::server {

class Proposer {
 public:
  Proposer(Replica& replica, Requests& requests, TimeKeeper& time_keeper, WriteAdmission& admission)
      : replica_(replica), requests_(requests), time_keeper_(time_keeper), admission_(admission) {}

  /// Keeps the commands of a follower for the next propose().
  void on_forwarded(NodeId from, const Bytes& payload);
  /// Proposes or forwards all commands that wait. Does nothing while no leader is known.
  void propose();
  /// Queues those commands again that have waited long and are not in the log.
  void retry_lost();
  /// Queues all unanswered commands again, because the new leader may lack them.
  void on_new_leader();

  /// Set if the last propose() has held commands back. It must be called again by then.
  [[nodiscard]] std::optional<Instant> held_until() const { return held_until_; }

 private:
  void register_if_due();
  void append(std::vector<Bytes> commands);

  Replica& replica_;
  Requests& requests_;
  TimeKeeper& time_keeper_;
  WriteAdmission& admission_;
  LoggedCommands logged_;
  std::vector<Bytes> forwarded_;
  Instant appended_at_;
  std::optional<Instant> held_until_;
  Instant registered_at_;  ///< when the registration was last proposed
};

}  // namespace rallypoint::server
