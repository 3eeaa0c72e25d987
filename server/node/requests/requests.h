// Requests: the clients' calls at this member, from their arrival at the node loop until their last reply.
// It passes each call to the class of its API: V2Requests, V3Requests or the CallService. All three have the
// same steps:
//
//   admit() --+--> propose() --> [proposals] ---> write_applied() ----------------------+--> [replies]
//             |        ^------------------------------+ (it has to write after all)     |
//             +--> [reads: wait for a read index] --> execute_read() --> [long_reads] --+
//             +-- serializable -----------------------^                  (if large)
//
// Before admit(), a request passes the RequestChecks. A message of a watch stream may wait in the WatchInbox
// before that.
// The queues in brackets are in RequestQueues. A call leaves them early by cancel() or at its deadline.
// Writes and reads are retried after an election, so a client sees a pause and not an error. A write is
// applied once however often it is proposed (server/state/sessions.h).
//
// Owned by the node loop, single-threaded. It knows neither Raft nor sockets.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <utility>
#include <vector>

#include "server/common/protocol/api.h"
#include "server/coordination/lease_coordinator.h"
#include "server/coordination/lease_renewals.h"
#include "server/coordination/renewal_relay.h"
#include "server/node/requests/access_gate.h"
#include "server/node/requests/call_service.h"
#include "server/node/requests/published_policy.h"
#include "server/node/requests/request_checks.h"
#include "server/node/requests/request_queues.h"
#include "server/node/requests/v2_requests.h"
#include "server/node/requests/v3_requests.h"
#include "server/node/requests/watch_inbox.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class Requests {
 public:
  using Limits = RequestLimits;
  Requests(NodeId self, const Limits& limits, Duration election_timeout = Duration::seconds(1),
           ServiceLinks links = {});

  /// Called once, when this process's registration has been applied. No write is proposed before that.
  void set_incarnation(uint64_t incarnation) { queues_.proposals.set_incarnation(incarnation); }
  [[nodiscard]] uint64_t incarnation() const { return queues_.proposals.incarnation(); }

  /// Sees each request that has passed the checks, and returns true if it has handled it. It must handle
  /// ChangeMember, V3MoveLeader and V3Defragment.
  using Interceptor = std::function<bool(const Request&)>;
  void set_interceptor(Interceptor interceptor) { interceptor_ = std::move(interceptor); }

  /// Must be called once before clients connect, and before `core` takes a step.
  void start(const raft::Config& config, const raft::Core& core, const RequestContext& context);
  [[nodiscard]] const Readiness& readiness() const { return readiness_; }
  RequestChecks& checks() { return checks_; }

  [[nodiscard]] const FreshnessTracker& freshness() const { return freshness_; }
  /// Starts the next probe of the FreshnessTracker if it is due.
  void probe_freshness(Instant now);
  /// Decides whether this member is current. Call it after serve_reads().
  void update_freshness(const FreshnessTracker::Facts& facts, Instant now) { freshness_.update(facts, now); }
  /// At the leader: renews the leases of another member's clients.
  void take_relayed_renewals(NodeId from, const Bytes& questions, const RequestContext& context);

  /// If users or roles have changed, publishes them and ends the calls that have lost a permission. start(),
  /// applied() and state_replaced() call it.
  void follow_policy(const RequestContext& context);
  /// Thread safe.
  [[nodiscard]] const PublishedPolicy& published_policy() const { return policy_; }

  /// Admits a batch from a net loop. `now` is the monotonic clock, and `clock` is the time for TTLs.
  void take(std::vector<Request>&& batch, StateMachine& machine, Instant now, const v2::Clock& clock,
            const RaftPosition& at);

  /// Admits serializable ranges while an entry is being applied, and delivers the answers of the short ones.
  void take_reads(std::vector<Request>&& reads, const RequestContext& context, const v2::Clock& clock);

  /// Admits the next messages of the WatchInbox. Call it once in each turn, after take().
  void take_waiting_messages(const RequestContext& context, const v2::Clock& clock);
  [[nodiscard]] bool has_waiting_messages() const { return !watch_inbox_.is_empty(); }

  /// Returns the commands to send to the leader now. They stay in the queue until they are applied.
  std::vector<Bytes> take_proposals(Instant now) {
    queues_.wide_writes.propose_if_due(now);
    return queues_.proposals.take(now);
  }
  /// Sends all waiting writes and messages to the leader again, because it has changed.
  void leader_changed();

  /// Returns the id under which to request a read index for the new reads, or 0 if none is due.
  uint64_t start_read_batch(Instant now) { return queues_.reads.start_batch(now); }
  void confirm_read_batch(uint64_t id, Index index, Instant now) {
    freshness_.on_read_index(now, queues_.reads.confirm(id, index, now));
  }
  /// Raft has refused this read index. Its reads wait for the next one.
  void retry_read_batch(uint64_t id) { queues_.reads.retry_batch(id); }
  /// Executes reads whose read index has been applied.
  void serve_reads(StateMachine& machine, Instant now, const v2::Clock& clock, const RaftPosition& at);
  /// True if serve_reads() has left reads for its next call.
  [[nodiscard]] bool has_ready_reads() { return queues_.reads.has_ready() || service_->has_ready_reads(); }

  /// At a follower: returns the lease questions to send to the leader. Empty if there are none.
  Bytes take_lease_questions(Instant now) {
    return lease_coordinator_.take_questions_for_leader(now, limits_.retry_after);
  }
  /// At the leader: makes the new lease questions wait for a read index.
  void confirm_lease_questions(Instant now);

  /// Answers the writes that were applied, and notifies watchers and parked calls.
  void applied(Effects& effects, StateMachine& machine, Instant now, const RaftPosition& at);
  /// A snapshot has replaced the state. Ends v2 watches and the writes that the snapshot contains.
  void state_replaced(const StateMachine& machine, Instant now, const RaftPosition& at);
  /// Fails the calls whose deadline has passed. Cheap enough for every tick.
  void expire(Instant now, const RaftPosition& at);
  /// Does expire() and the less urgent periodic work, such as retrying lost read indexes.
  void tick(const StateMachine& machine, Instant now, const RaftPosition& at);
  /// Delivers the replies of this turn, in one batch for each net loop.
  void flush();

  V2Requests& v2() { return v2_; }
  V3Requests& v3() { return v3_; }
  [[nodiscard]] const V3Requests& v3() const { return v3_; }
  CallService& service() { return *service_; }
  LeaseCoordinator& lease_coordinator() { return lease_coordinator_; }
  RenewalRelay& renewal_relay() { return relay_; }
  Replies& replies() { return queues_.replies; }
  Proposals& proposals() { return queues_.proposals; }
  WideWrites& wide_writes() { return queues_.wide_writes; }
  LongReads& long_reads() { return queues_.long_reads; }

  /// True if no call needs a tick before `until`.
  [[nodiscard]] bool is_calm(Instant until) const;
  [[nodiscard]] size_t writes_waiting() const {
    return queues_.proposals.waiting() + queues_.wide_writes.waiting();
  }
  [[nodiscard]] OverloadView overload() const { return queues_.proposals.overload(); }
  [[nodiscard]] size_t watchers() const { return v2_.watchers(); }

  // Counts since the start.
  /// Reads of a few keys, renewals without a log entry, and reads of the service.
  [[nodiscard]] uint64_t small_reads() const { return keyless_reads_ + queues_.long_reads.small_reads(); }
  [[nodiscard]] uint64_t slow_reads() const { return queues_.reads.overdue_batches(); }
  [[nodiscard]] uint64_t writes_failed() const { return writes_timed_out_; }
  [[nodiscard]] const Histogram::Picture& write_durations() const { return queues_.proposals.durations(); }
  [[nodiscard]] uint64_t reads_failed() const { return reads_timed_out_; }

 private:
  void admit(Request&& request, const RequestContext& context, const v2::Clock& clock);
  void cancel(const CancelCall& request, const RequestContext& context);
  void write_applied(const Proposals::Waiter& waiter, Effects::Answer& answer, const RequestContext& context);
  void write_applied_by_snapshot(const Proposals::Waiter& waiter, const RequestContext& context);
  void write_refused(const Proposals::Waiter& waiter, Instant now, const RaftPosition& at);
  /// Returns true if the write must stay in the queue until it is applied.
  bool write_timed_out(const Proposals::Waiter& waiter, bool was_proposed, Instant now,
                       const RaftPosition& at);
  void read_timed_out(const WaitingRead& read, Instant now, const RaftPosition& at);

  NodeId self_;
  Limits limits_;
  RequestQueues queues_;
  LeaseCoordinator lease_coordinator_;  ///< at cluster version 1
  LeaseRenewals renewals_;              ///< from cluster version 2 on
  RenewalRelay relay_{self_, limits_.session, queues_.replies};
  V2Requests v2_;
  V3Requests v3_;
  WatchInbox watch_inbox_;
  Readiness readiness_;
  AccessGate gate_{queues_, v3_, readiness_};
  FreshnessTracker freshness_;
  const ServiceLinks links_;
  const std::unique_ptr<CallService> service_ =
      layer().make_calls({self_, limits_, queues_, freshness_, links_});
  RequestChecks checks_{{queues_, gate_, v2_, v3_, readiness_, freshness_}};
  PublishedPolicy policy_;
  Interceptor interceptor_;
  uint64_t keyless_reads_ = 0;
  uint64_t writes_timed_out_ = 0;
  uint64_t reads_timed_out_ = 0;
};

}  // namespace rallypoint::server
