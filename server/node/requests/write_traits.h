// How each write of a client is treated under overload (server/coordination/calls/pending_write.h). Pure.
#pragma once

#include "server/coordination/calls/pending_write.h"

namespace rallypoint::server {

/// The member's own writes, such as the cleanup of a lock, have no client that could repeat them.
inline WritePriority priority_of(const Call& call, bool is_urgent) {
  if (call.caller == auth::Caller::kMember) return WritePriority::kImmediate;
  return is_urgent ? WritePriority::kUrgent : WritePriority::kNormal;
}

inline WriteTraits traits_of(const V3Write& write) {
  using enum V3WriteKind;
  // A flood must not keep its own client from compacting, or from getting a token.
  const bool is_urgent = write.kind == kCompact || write.kind == kAlarm || write.kind == kRunToken;
  return {.priority = priority_of(write.call, is_urgent),
          .is_retried = !write.idempotency_key.empty() || !write.temporary_key.empty()};
}

}  // namespace rallypoint::server
