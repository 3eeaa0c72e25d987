// What the request classes of all APIs share: the queues in which a request waits, and the view of the member
// that each step gets. server/node/requests/requests.h shows the path of a request through them.
//
// Owned by Requests, single-threaded.
#pragma once

#include <algorithm>
#include <cstdint>
#include <variant>

#include "server/common/protocol/api.h"
#include "server/coordination/calls/proposals.h"
#include "server/coordination/calls/replies.h"
#include "server/node/requests/long_reads.h"
#include "server/node/requests/read_index_batches.h"
#include "server/node/requests/wide_writes.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

struct PolicyChange;

/// The member at the time of a step.
struct RequestContext {
  const StateMachine& machine;
  Instant now;  ///< on the monotonic clock
  RaftPosition at;
};

/// A request that waits for a read index.
struct WaitingRead {
  /// Refers to a read of the CallService.
  struct ServiceRead {
    uint64_t id;
    bool is_of_client;  ///< Otherwise the service asks for itself.
  };
  /// Refers to a question in LeaseCoordinator.
  struct LeaseQuestionId {
    uint64_t id;
  };
  /// Refers to a request in AccessGate.
  struct GatedRequestId {
    uint64_t id;
  };
  /// Refers to a probe of the FreshnessTracker.
  struct FreshnessProbe {
    Instant asked;
  };

  Call call;  ///< empty if the owner of the id handles cancellation
  std::variant<V2Read, V2Write, V3Read, V3KeepAlive, ServiceRead, LeaseQuestionId, GatedRequestId,
               FreshnessProbe>
      request;
  Instant deadline;
};

struct RequestQueues {
  RequestQueues(NodeId self, const LongReads::Limits& limits)
      : proposals(self), long_reads(limits, replies) {}

  Proposals proposals;
  WideWrites wide_writes{proposals};
  ReadIndexBatches<WaitingRead> reads;
  Replies replies;
  LongReads long_reads;
};

/// A little before the client's own timeout, so that the client gets this member's error and not its own.
inline Instant deadline_before(Duration client_timeout, Instant now) {
  const Duration margin =
      std::clamp(Duration::micros(client_timeout.us / 5), Duration::millis(1), Duration::millis(100));
  return now + Duration::micros(std::max<int64_t>(0, client_timeout.us - margin.us));
}

}  // namespace rallypoint::server
