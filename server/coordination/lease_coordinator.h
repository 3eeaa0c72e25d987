// LeaseCoordinator: leases until cluster version 2 is in force, as release 0.1.0 has them. Then server/coordination/lease_renewals.h takes its place.
//
// What a client asks about a lease and only the leader knows: a renewal, and how much time is left. At a
// follower the question is forwarded, and asked again when the leader changes; at the leader it waits for a read index,
// so that it is answered by a leader that was confirmed after the question came (etcd#13915). Renewing a lease with a
// checkpointed remainder first commits the removal of that note, or the next leader would cut the lease short.
//
// It also does the leader's duties: proposes the revoking of leases that ran out, and checkpoints.
// Owned by the node loop, single-threaded.
#pragma once

#include <cstdint>
#include <deque>
#include <limits>
#include <map>
#include <optional>
#include <unordered_map>
#include <variant>
#include <vector>

#include "server/calls/proposals.h"
#include "server/calls/replies.h"
#include "server/calls/waiting_calls.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class LeaseCoordinator {
 public:
  enum class What : uint8_t { kRenew, kTimeLeft, kTimeLeftAndKeys };
  /// A question at the leader, waiting for its read index.
  struct Pending {
    NodeId from;      ///< zero: asked here
    uint64_t id = 0;  ///< the asker's
    int64_t lease = 0;
    bool renew = false;
  };

  /// `session`: random per process.
  LeaseCoordinator(NodeId self, uint64_t session, uint64_t cluster_id, Proposals& proposals, Replies& replies);

  struct Asked {
    Call call;
    int64_t lease = 0;
    What what = What::kRenew;
    Instant deadline;
    Instant sent;
    bool pending = false;  ///< at the leader: waits for a read index
  };

  void ask(Call call, int64_t lease, What what, Instant deadline);
  void cancel(Call call);
  /// Nothing waits here any more.
  std::vector<Asked> take_all();

  /// At a follower: what to send to the leader now; empty = nothing.
  Bytes take_forward(Instant now, Duration retry_after);
  /// At the leader: what was asked here and by others since the last call; each waits for a read index.
  std::vector<Pending> take_pending();
  /// The leader changed: everything that waits here is asked again.
  void leader_changed();
  /// Questions of another member, at the leader.
  void on_questions(NodeId from, const Bytes& message);
  /// The leader's answers to ours.
  void on_answers(const Bytes& message, const StateMachine& machine, const RaftPosition& at);

  /// The leader was confirmed after the question came.
  void confirmed(const Pending& pending, StateMachine& machine, Instant now, const RaftPosition& at);
  /// Entries were applied: answers that were ahead of this member, and renewals that waited for the removal of a checkpoint.
  void applied(bool leases_changed, StateMachine& machine, const RaftPosition& at);
  /// Answers for other members, one message each; `applied`: as far as the state is that they are of.
  std::vector<std::pair<NodeId, Bytes>> take_answers(Index applied);

  /// The leader's duties; `term` is its own.
  void tick(StateMachine& machine, Instant now, Term term);
  [[nodiscard]] bool is_idle() const { return asked_.empty(); }
  /// Ends what is too old; cheap when nothing is.
  void expire(Instant now, const RaftPosition& at);

 private:
  struct Held {
    Pending pending;
    int64_t ttl_s = 0;
  };
  struct Early {
    uint64_t id = 0;
    int64_t ttl_s = 0;
    Index applied;
  };
  void release_held(StateMachine& machine, const RaftPosition& at);
  void answer(const Pending& pending, int64_t ttl_s, const StateMachine& machine, const RaftPosition& at);
  void finish(uint64_t id, int64_t ttl_s, const StateMachine& machine, const RaftPosition& at);

  NodeId self_;
  uint64_t cluster_id_;
  Proposals& proposals_;
  Replies& replies_;
  /// By id. Ids begin at random: an answer to a question of this member's last process must fit none of this one.
  WaitingCalls<Asked> asked_;
  uint64_t new_from_ = 0;            ///< questions from this id on may have to be handed to the leader
  Instant checked_at_;               ///< when take_forward() last looked for lost questions
  std::vector<Pending> from_others_;
  std::deque<Early> early_;          ///< the leader's word on the time left, whose keys are not known here yet
  std::unordered_multimap<int64_t, Held> held_;  ///< by lease: renewed, but its checkpoint is not gone yet
  std::map<NodeId, std::vector<std::pair<uint64_t, int64_t>>> answers_;
};

}  // namespace rallypoint::server
