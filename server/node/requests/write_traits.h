// How each write of a client is treated under overload (server/coordination/calls/pending_write.h). Pure.
#pragma once

#include "rendezvous/dispatch.h"
#include "server/coordination/calls/pending_write.h"

namespace rallypoint::server {

/// The member's own writes, such as the cleanup of a lock, have no client that could repeat them.
inline WritePriority priority_of(const Call& call, bool is_urgent) {
  if (call.caller == auth::Caller::kMember) return WritePriority::kImmediate;
  return is_urgent ? WritePriority::kUrgent : WritePriority::kNormal;
}

inline WriteTraits traits_of(const V3Write& write) {
  using enum V3WriteKind;
  // A flood must not keep its own client from compacting, or an agent from getting the token for its workers.
  const bool is_urgent = write.kind == kCompact || write.kind == kAlarm || write.kind == kRunToken;
  return {.priority = priority_of(write.call, is_urgent),
          .is_retried = !write.idempotency_key.empty() || !write.temporary_key.empty()};
}

inline WriteTraits traits_of(const RallyCall& write) {
  const bool is_urgent = rendezvous::method_of(write.kind).handler == rendezvous::Handler::kRuns;
  return {.priority = priority_of(write.call, is_urgent), .is_retried = true, .ordered_stream = write.port};
}

/// A worker may exit right after a set, which has no reply. But a pop without a caller would lose an item.
inline bool outlasts_its_call(const RallyCall& write) {
  v1::StoreRequest request;
  return write.kind == rendezvous::Kind::kStoreCall &&
         request.ParseFromArray(write.message.data(), static_cast<int>(write.message.size())) &&
         request.operation() != v1::STORE_QUEUE_POP;
}

}  // namespace rallypoint::server
