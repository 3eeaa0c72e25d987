// AccessGate checks the permissions of a request when it arrives at the node loop.
//
// This member may be behind the cluster, so a refusal is not final at once: the request waits for a read
// index and is checked again. Thus a right that was just granted works on every member, and a refused write
// costs no log entry. A right that was just revoked may pass the gate, so there is a second check:
//
//   write                       when it is applied (server/state/access_rules.h)
//   linearizable read, renewal  at its read index; the gate skips these
//   watch, parked call, stream  whenever users or roles change
//   membership change           it always waits here for a read index
//   serializable read           none: its data are as old as the permissions
//
// Auth commands also wait here for cluster version 4, which a new cluster reaches just after its election.
// Requests that this member answers from its own state wait for a read index while it is not ready
// (server/node/requests/readiness.h).
//
// Owned by Requests, single-threaded.
#pragma once

#include <cstdint>
#include <optional>

#include "server/coordination/calls/waiting_calls.h"
#include "server/node/requests/readiness.h"
#include "server/node/requests/request_queues.h"
#include "server/node/requests/v3_requests.h"

namespace rallypoint::server {

class AccessGate {
 public:
  /// Then an auth command fails, because some member runs an older release or is down.
  static constexpr Duration kVersionWaitMax = Duration::seconds(3);
  /// A member without data may need minutes to get it, so its clients soon ask another one.
  static constexpr Duration kDataWaitMax = Duration::seconds(1);

  AccessGate(RequestQueues& queues, V3Requests& v3, const Readiness& readiness)
      : queues_(queues), v3_(v3), readiness_(readiness) {}

  /// Returns true if the request may go on now. Otherwise the gate has taken it.
  bool admit(Request& request, const RequestContext& context);
  /// Decides a waiting request at its read index. Returns it if it may go on.
  std::optional<Request> execute_read(uint64_t id, const RequestContext& context);
  /// Drops the call's requests without a reply.
  void cancel(const Call& call) { waiting_.cancel(call); }
  /// Fails the call of a request whose read index has not come in time.
  void time_out(uint64_t id, const RaftPosition& at);

 private:
  struct Waiting {
    Call call;
    Instant deadline;
    Instant arrived;
    Charge charge;
    Request request;
  };

  [[nodiscard]] bool must_wait(const Request& request, const StateMachine& machine);
  [[nodiscard]] bool waits_for_readiness(const Request& request) const;
  void wait(Request&& request, const RequestContext& context);
  /// Answers the request and returns true if it must not go on.
  bool answer_here(const Waiting& waiting, const RequestContext& context);

  RequestQueues& queues_;
  V3Requests& v3_;
  const Readiness& readiness_;
  WaitingCalls<Waiting> waiting_;
};

}  // namespace rallypoint::server
