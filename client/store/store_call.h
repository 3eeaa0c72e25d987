// StoreCall is one request of a worker on its way through an agent (client/store/store_caller.h). At any time
// one stage holds it. That stage finishes it or passes it to the next one. The loop's thread only.
#pragma once

#include <functional>
#include <map>
#include <memory>

#include "client/channel.h"
#include "rendezvous/store.pb.h"

namespace rallypoint::client {

using StoreDone = std::function<void(Result<v1::StoreResponse> answer)>;

struct StoreCall {
  CallId id = 0;  ///< grows in the order of arrival; 0 for a call that StoreMerger has made
  v1::StoreRequest request;
  Instant arrived;
  /// Takes the answer. The worker gets it in a later turn of the loop, so no stage is entered twice.
  StoreDone finish;
  /// Set by the stage that holds the call. Makes that stage forget it.
  std::function<void()> withdraw;
};

inline bool is_store_read(v1::StoreOperation operation) {
  return operation == v1::STORE_GET || operation == v1::STORE_WAIT || operation == v1::STORE_CHECK;
}

using StoreCallPtr = std::shared_ptr<StoreCall>;
using StoreCalls = std::map<CallId, StoreCallPtr>;

}  // namespace rallypoint::client
