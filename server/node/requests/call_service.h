// CallService: takes the calls of the service that is layered on the store (RallyCall), at one member. It
// uses the same queues as the calls for keys (server/node/requests/requests.h):
//
//   admit() --+--> [proposals] --> ReplicatedService::apply() --> write_applied() --+--> [replies]
//             +--> [reads] --> execute_read() --------------------------------------+
//
// It may hold a call until the state changes, and may exchange messages with the other members. Requests owns
// it, and only the node loop calls it.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "server/common/system/clock.h"
#include "server/node/requests/freshness_tracker.h"
#include "server/node/requests/request_limits.h"
#include "server/node/requests/request_queues.h"

namespace rallypoint::server {

/// The member around the service. Tests without a node loop may leave both out.
struct ServiceLinks {
  const Clock* clock = nullptr;
  /// The message may be lost. PeerAppType says which types the service has.
  std::function<void(NodeId to, uint8_t type, Bytes payload)> send = [](NodeId, uint8_t, const Bytes&) {};
};

/// The references outlive the service.
struct CallHost {
  NodeId self;
  const RequestLimits& limits;
  RequestQueues& queues;
  const FreshnessTracker& freshness;
  const ServiceLinks& links;
};

struct MemberRole {
  NodeId leader;  ///< 0 = none is known.
  bool is_leader = false;
  bool is_established_leader = false;  ///< Its state has all that earlier leaders have committed.
  Duration elected_early_by = {};      ///< A leader may be replaced so much sooner than the election timeout.
};

/// Samples the member and the service. Any thread may call the const methods.
class ServiceMonitor {
 public:
  [[nodiscard]] virtual bool is_due(Instant now) const = 0;
  /// Unless `is_current`, the state may be old.
  virtual void sample(const ClusterView& view, const RequestContext& context, bool is_current) = 0;
  /// See Backend for these two.
  [[nodiscard]] virtual Result<Bytes> read_series(const auth::Policy& policy, auth::Caller caller,
                                                  std::string_view request) const = 0;
  virtual void append_metrics(std::string& out, const auth::Policy& policy, auth::Caller caller) const = 0;

 protected:
  ~ServiceMonitor() = default;
};

class CallService {
 public:
  /// The places of NodeLoop::turn() at which the service may work, in their order.
  enum class Step : uint8_t {
    kSlowTick,         ///< Ten times a second.
    kLeaderTick,       ///< At each tick of an established leader.
    kBeforeProposals,  ///< Commands that it adds now share the log write of this turn.
    kAfterProposals,
    kBeforeReads,
    kAfterReads,  ///< The member has just decided whether it is current.
    kBeforeReplies,
  };
  virtual ~CallService() = default;

  // ---- Calls. Each one must get a reply, unless it is cancelled.
  virtual void admit(RallyCall&& call, const RequestContext& context) = 0;
  /// It also gets the calls of the other APIs, and ignores them.
  virtual void cancel(const CancelCall& request, Instant now) = 0;
  /// One of these two ends each read that the service has queued.
  virtual void execute_read(WaitingRead::ServiceRead read, const RequestContext& context) = 0;
  virtual void fail_read(WaitingRead::ServiceRead read, Status status, Instant now,
                         const RaftPosition& at) = 0;
  /// One of these two ends each proposal of the kind kRally.
  virtual void write_applied(Call call, service::Answer answer, const RequestContext& context) = 0;
  virtual void fail_write(Call call, Status status, Instant now, const RaftPosition& at) = 0;

  // ---- The state
  virtual void entries_applied(const Effects& effects, const RequestContext& context) = 0;
  virtual void state_replaced(const RequestContext& context) = 0;
  virtual void policy_changed(const PolicyChange& change, const RequestContext& context) = 0;

  // ---- The other members
  /// It is called whenever the role may have changed.
  virtual void set_role(const MemberRole& role, const RequestContext& context) = 0;
  /// What was sent to the former leader must be sent again.
  virtual void leader_changed() = 0;
  /// Ignores types that are not its own.
  virtual void receive(NodeId from, uint8_t type, const Bytes& payload, const RequestContext& context) = 0;
  virtual void member_gone(NodeId member, const RequestContext& context) = 0;

  // ---- Time
  virtual void step(Step step, const RequestContext& context) = 0;
  /// Fails the calls whose deadline has passed. It is called at each tick.
  virtual void expire(Instant now, const RaftPosition& at) = 0;
  /// The replies that were collected are about to leave.
  virtual void end_turn() = 0;
  /// The loop was blocked for so long, and has heard nobody meanwhile.
  virtual void extend_deadlines(Duration blocked) = 0;
  /// The loop may skip ticks until this time.
  [[nodiscard]] virtual Instant next_deadline() const = 0;
  /// True if it needs another turn at once.
  [[nodiscard]] virtual bool has_ready_reads() const = 0;

  virtual ServiceMonitor& monitor() = 0;
};

}  // namespace rallypoint::server
