// What the handles of the C interface point to.
//
// A client has a channel on a loop thread. Each of its calls, streams, watches, leases and agents is an
// Operation, which runs on that loop and delivers its results to an inbox. The application's threads convert
// between JSON and protobuf, so that a large message does not delay the loop.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include "client/c/arguments.h"
#include "client/c/fork_safety.h"
#include "client/c/inbox.h"
#include "client/c/rallypoint_c.h"
#include "client/channel.h"

namespace rallypoint::client {
class Watcher;
}

namespace rallypoint::client::binding {

struct Operation {
  static constexpr int64_t kUnset = -1;

  MethodTypes types;
  Inbox inbox;
  std::atomic<int64_t> lease_end_us = kUnset;  ///< A kept lease lives at least until this instant.

  // Only the loop uses these. rp_client::finish() clears them, which frees what the functions have captured.
  std::function<void()> stop;
  std::function<void()> resume;  ///< Called when a full inbox has room again.
  std::shared_ptr<Stream> stream;
  uint64_t token = 0;  ///< For rp_cancel().
};
using OperationPointer = std::shared_ptr<Operation>;

}  // namespace rallypoint::client::binding

struct rp_client {
  using OperationPointer = rallypoint::client::binding::OperationPointer;

  /// Creates an operation and calls `begin` on the loop, unless the client was shut down. It does not wait.
  OperationPointer start(rallypoint::client::MethodTypes types,
                         std::function<void(const OperationPointer&)> begin);
  /// Ends the operation unless it has ended. Only the loop may call these two.
  void finish(const OperationPointer& operation, const rallypoint::Status& status,
              std::optional<std::string> answer = std::nullopt);
  void cancel(const OperationPointer& operation);

  rallypoint::client::binding::LoopThread loop;
  // Only the loop uses these.
  std::unique_ptr<rallypoint::client::Channel> channel;
  std::set<OperationPointer> operations;
  std::weak_ptr<rallypoint::client::Watcher> watcher;  ///< The open watches share and own it.
  bool is_shut_down = false;
};

struct rp_stream {
  rp_client* client;
  rallypoint::client::binding::OperationPointer operation;
};
