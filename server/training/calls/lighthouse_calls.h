// LighthouseCalls: the calls of the service Lighthouse at this member. It passes them to the leader
// (server/training/calls/lighthouse_leader.h), and repeats them every second and after each election.
//
// A call ends with the leader's answer, at its deadline, or when its client leaves. If the client knows other
// members, the call also ends when no leader has acknowledged it for some seconds.
//
// Owned by TrainingCalls, single-threaded. The limits on open calls of the client port bound it.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "rendezvous/lighthouse.pb.h"
#include "server/node/requests/request_queues.h"

namespace rallypoint::server {

class LighthouseCalls {
 public:
  /// `session` is random for each process, so that a late answer cannot meet another call with the same id.
  LighthouseCalls(uint64_t session, Replies& replies) : replies_(replies), calls_(session / 2 + 1) {}

  void admit(RallyCall&& request, Instant now);
  /// Releases the call without a reply. Unknown calls are ignored.
  void cancel(const Call& call);
  /// Sends all calls again.
  void leader_changed();
  /// Returns encoded v1.LighthouseQuestions for the leader.
  std::vector<Bytes> take_questions(const StateMachine& machine);
  void on_answers(const Bytes& answers, const RequestContext& context);
  /// Fails the calls whose deadline has passed.
  void expire(Instant now, const RaftPosition& at);
  /// Repeats calls, and fails those that this member cannot serve. Call this several times a second.
  /// `is_registered`: this member has caught up with the log since its start.
  void tick(const RequestContext& context, bool is_registered);
  [[nodiscard]] bool is_idle() const { return calls_.empty(); }

 private:
  struct OpenCall {
    Call call;
    Instant deadline;
    RallyCall request;
    Instant sent_at;
    Instant acknowledged_at;  ///< at first, its arrival
    std::string waits_for;    ///< as the present leader has said; empty if it has not
  };
  using Iterator = WaitingCalls<OpenCall>::Iterator;

  void fail(Iterator it, Status status, const RaftPosition& at);
  void end(Iterator it);

  Replies& replies_;
  WaitingCalls<OpenCall> calls_;
  std::set<uint64_t> unsent_;    ///< of calls_
  std::vector<uint64_t> ended_;  ///< the leader may still hold these
};

}  // namespace rallypoint::server
