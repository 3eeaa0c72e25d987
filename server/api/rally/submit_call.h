// Submits a call of rallypoint.v1, and tells the audit log if it changes something (server/rpc/requester.h).
#pragma once

#include <algorithm>
#include <type_traits>
#include <utility>

#include "rendezvous/store.pb.h"
#include "server/rpc/rpc.h"

namespace rallypoint::server {

/// `message` is the parsed form of the call's message.
template <class Message>
void submit_rally_call(Rpc& rpc, const Message& message, RallyCall call) {
  using enum rendezvous::Kind;
  // The node never holds these, so it may finish them after their client has gone.
  constexpr rendezvous::Kind kPromptKinds[] = {kLeave,  kClose,  kReopen,  kConfigure, kFail,  kPromise,
                                               kHealth, kSubmit, kMoveJob, kSetParam,  kReport};
  bool is_write = call.logged;
  bool may_wait = std::ranges::count(kPromptKinds, call.kind) == 0;
  if constexpr (std::is_same_v<Message, v1::StoreRequest>) {
    may_wait = message.operation() == v1::STORE_QUEUE_POP || message.operation() == v1::STORE_BARRIER;
    is_write = is_write || may_wait;
  }
  if (is_write) call.call = rpc.for_write(call.call, may_wait);
  rpc.submit(std::move(call));
}

}  // namespace rallypoint::server
