// RallyRequests: the calls of rallypoint.v1 at this member. They have the steps of
// server/node/requests/requests.h, and can also wait for a change of the state, such as the end of a round
// (rendezvous/part.h).
//
//   state        entered when                            left by
//   kConfirming  admit() gets a read                     execute_read(), at the read index
//   kProposed    admit() gets a write, or a read has to  write_applied()
//                write (Answer::What::kLog)
//   kParked      there is no answer yet (kWait),         execute_read(), when one of its keys is touched
//                or no room for it                       or clients have read their answers
//
// A call stays at this member when the leader changes. It ends with its answer, at its deadline, or when its
// client leaves. An agent counts as alive while it has an open call (server/training/calls/agent_liveness.h).
//
// Owned by TrainingCalls, single-threaded.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "raft/base/keyed_hash.h"
#include "rendezvous/job/job_scans.h"
#include "server/node/requests/request_queues.h"
#include "server/training/calls/agent_liveness.h"
#include "server/training/calls/job_log.h"
#include "server/training/calls/store_replies.h"

namespace rallypoint::server {

class RallyRequests {
 public:
  struct Settings {
    Duration timeout = Duration::seconds(7);  ///< of the states kConfirming and kProposed
    int64_t quota_bytes = INT64_MAX;          ///< of the jobs that have not ended
    bool keeps_store_keys = false;            ///< --keep-store-keys
    Compat compat = Compat::kNone;            ///< --compat
  };
  RallyRequests(const Settings& settings, RequestQueues& queues, AgentLiveness& agents)
      : settings_(settings),
        queues_(queues),
        agents_(agents),
        store_replies_(queues.replies, queues.long_reads) {}

  void admit(RallyCall&& request, const RequestContext& context);
  /// Evaluates the call on the present state, and then answers, proposes or parks it. Ignores a call that has
  /// ended.
  void execute_read(uint64_t id, const RequestContext& context);
  void write_applied(Call call, rendezvous::Answer answer, const RequestContext& context);
  /// Evaluates the parked calls whose keys were touched, in order of arrival.
  void entries_applied(const Effects& effects, const RequestContext& context);
  /// Evaluates the calls that were parked until there is room for their answers.
  /// Call this periodically, and when is_retry_due().
  void retry_paused(const RequestContext& context);
  /// True if some of these calls only wait for the next turn.
  [[nodiscard]] bool is_retry_due() const { return is_retry_due_; }
  void end_turn();
  /// Evaluates all parked calls.
  void state_replaced(const RequestContext& context);
  /// Ends the calls that have lost a permission.
  void policy_changed(const PolicyChange& change, const RequestContext& context);

  /// The cluster time at the monotonic time `now`. It goes on while no entry is applied, also on a follower.
  [[nodiscard]] Instant cluster_now(const StateMachine& machine, Instant now) const;

  void fail_read(uint64_t id, Status status, Instant now, const RaftPosition& at);
  void fail_write(Call call, Status status, Instant now, const RaftPosition& at);
  /// Releases the state of the call without a reply. Unknown calls are ignored.
  void cancel(Call call, Instant now, AgentLiveness::End how);
  /// Fails the parked calls whose deadline has passed, and sends delayed replies of the worker store.
  void expire(Instant now, const RaftPosition& at);
  /// When expire() has work next.
  [[nodiscard]] Instant next_deadline() const;

  /// Without a leader, the calls that allow it get stale answers. `lag` is that of the FreshnessTracker.
  void set_service(ServiceState state, Duration lag) {
    service_ = state;
    lag_ = lag;
  }
  /// Ends the calls that must not stay at a member in that state.
  void send_away(const RequestContext& context);

 private:
  enum class State : uint8_t { kExecuting, kConfirming, kProposed, kParked };
  static constexpr Instant kNever{INT64_MAX};
  struct OpenCall {
    uint64_t id = 0;
    RallyCall request;
    State state = State::kExecuting;  ///< kExecuting only within a step
    Instant admitted;
    Instant deadline = kNever;
    std::vector<std::string> wake_keys;  ///< in kParked; none if the call is in paused_
    std::string waits_for;               ///< in kParked: the text for the timeout error
    std::string agent;                   ///< the agent that this call keeps alive, or empty
    bool long_grace = false;             ///< WatchRequest.long_grace
    FairQueue<uint64_t>::Position paused_at;
    size_t answer_bytes = 0;    ///< for which it was paused, if that is known
    bool exceeds_pool = false;  ///< It has waited too long for the memory that other clients hold.
  };

  /// Changes the state, and keeps parked_by_key_, paused_ and parked_by_deadline_ up to date.
  void set_state(OpenCall& open, State state);
  void propose(OpenCall& open, const RequestContext& context);
  void park(OpenCall& open, rendezvous::Answer answer);
  /// Parks the call until its connection has room for an answer.
  void pause(OpenCall& open);
  // These four destroy `open`.
  /// Lets the read wait for its connection's turn and for memory. It is evaluated then.
  void move_to_long_reads(OpenCall& open, const RequestContext& context, bool is_stale = false);
  void reply(OpenCall& open, rendezvous::Answer answer, const RequestContext& context);
  void redirect(OpenCall& open, const RequestContext& context);
  void close(OpenCall& open, Instant now, AgentLiveness::End how);

  void note_cluster_time(const RequestContext& context);
  OpenCall* find(Call call);
  [[nodiscard]] Instant step_deadline(const OpenCall& open, Instant now) const;
  [[nodiscard]] static WriteKey write_key(const OpenCall& open, Instant now);
  [[nodiscard]] bool must_leave(const OpenCall& open, const RequestContext& context) const;
  [[nodiscard]] static Duration leaderless_limit(const OpenCall& open, const StateMachine& machine);

  Settings settings_;
  RequestQueues& queues_;
  AgentLiveness& agents_;
  StoreReplies store_replies_;
  rendezvous::JobScans job_scans_;
  JobLog job_log_;
  bool was_registered_ = false;  ///< when entries were last applied
  Instant cluster_time_;         ///< of the state
  Instant cluster_time_seen_;    ///< when the state got that time, on the monotonic clock
  uint64_t next_id_ = 1;         ///< ids are in order of arrival
  ClusterVersion applied_version_ = ClusterVersion::k1;  ///< when entries were last applied
  std::unordered_map<uint64_t, OpenCall> calls_;
  std::map<CallKey, uint64_t> id_of_call_;
  std::unordered_map<std::string, std::set<uint64_t>, KeyedHash> parked_by_key_;
  FairQueue<uint64_t> paused_;
  bool is_retry_due_ = false;
  ServiceState service_;
  Duration lag_;
  std::set<std::pair<Instant, uint64_t>> parked_by_deadline_;  ///< without those at kNever
};

}  // namespace rallypoint::server
