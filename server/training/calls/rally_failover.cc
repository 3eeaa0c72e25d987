// The part of RallyRequests that sends calls to another member while this one is not current.
#include "raft/base/liveness.h"
#include "raft/base/reason.h"
#include "server/training/calls/rally_requests.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {

void RallyRequests::send_away(const RequestContext& context) {
  if (!service_.sends_away && lag_ < liveness::kLeaderlessMin) return;
  for (auto it = calls_.begin(); it != calls_.end();) {
    OpenCall& open = (it++)->second;
    if (must_leave(open, context)) redirect(open, context);
  }
}

/// An agent's limits hold whatever the election timeout is, and also if it has no other member to go to.
bool RallyRequests::must_leave(const OpenCall& open, const RequestContext& context) const {
  const bool may_stay =
      open.request.has_returned && context.now - open.admitted < stay_of_returned_call(service_.freshness);
  const bool can_move = open.request.movable && service_.sends_away && !may_stay;
  if (open.agent.empty()) return can_move;
  // The other members may have no leader either, so the agent stays for as long as its seat is safe.
  if (!service_.has_leader || service_.freshness == Freshness::kNoContact)
    return lag_ >= liveness::kLeaderlessMin && lag_ >= leaderless_limit(open, context.machine);
  // This member may lack the end of a round, so it must not keep an agent from reaching its fence.
  return can_move || (open.request.kind == rendezvous::Kind::kWatch && lag_ >= liveness::kLeaderlessMax);
}

void RallyRequests::redirect(OpenCall& open, const RequestContext& context) {
  const char* const text = service_.has_leader ? "this member is behind the others; ask another one"
                                               : "this member knows of no leader; ask another one";
  const Code code = open.state == State::kProposed ? Code::kOutcomeUnknown : Code::kUnavailable;
  queues_.replies.fail(open.request.call, {code, text, Reason::kNotCurrent}, context.at);
  // If this answer is lost, the agent needs the whole silence limit to reach its fence.
  close(open, context.now, AgentLiveness::End::kAnswered);
}

Duration RallyRequests::leaderless_limit(const OpenCall& open, const StateMachine& machine) {
  const auto agent = rendezvous::AgentId::of_key(open.agent);
  const rendezvous::Run* run = agent ? rally_of(machine).runs().find(agent->run) : nullptr;
  if (run == nullptr) return liveness::kLeaderlessMin;
  const auto known = run->nodes().find(agent->node);
  const auto timeouts =
      run->timeouts(known == run->nodes().end() ? v1::Member::default_instance() : known->second.row);
  return liveness::leaderless_limit(timeouts.heartbeat_ms, timeouts.reconnect_ms, open.long_grace);
}

}  // namespace rallypoint::server
