// A write from the moment a member takes it until it is applied there
// (server/coordination/calls/proposals.h).
#pragma once

#include <cstdint>

#include "server/common/protocol/api.h"
#include "server/coordination/calls/proposal_window.h"

namespace rallypoint::server {

enum class WritePriority : uint8_t {
  kNormal,
  kUrgent,     ///< It does not wait, unless its connection has many such writes under way.
  kImmediate,  ///< It never waits.
};

/// How a client's write is treated under overload.
struct WriteTraits {
  WritePriority priority = WritePriority::kNormal;
  /// Its client sends it again after Unavailable, and gives up after any other error.
  bool is_retried = false;
  /// Writes with the same number keep their order, whoever sends them, and are never refused. 0 = none.
  uint64_t ordered_stream = 0;
};

struct PendingWrite {
  /// Who waits for it.
  enum class Kind : uint8_t {
    kV2,
    kV3,
    kRally,
    kRenewals,  ///< server/coordination/lease_renewals.h
    kInternal,  ///< nobody
  };

  Call call;
  Kind kind = Kind::kInternal;
  Bytes command;  ///< without its origin until it is first proposed
  Charge charge;
  Instant deadline;
  Instant added;
  WriteTraits traits;
  uint64_t cost = proposal_cost(command.size());
  bool proposed = false;
  bool once = false;           ///< see Proposals::add_once()
  uint32_t times_missing = 0;  ///< how often it was not found in the log of the present leader
};

}  // namespace rallypoint::server
