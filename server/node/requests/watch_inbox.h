// WatchInbox: the messages of watch streams that wait for a later turn.
//
// A call has one request, and a connection has a limited number of calls. But one stream can ask for a
// hundred thousand watchers at once. So a turn takes only a few such messages as they arrive. The others wait
// here, where the connections take turns and each keeps its order. They have passed no check yet. A
// connection stops reading while many of its messages wait (server/clients/rpc/submit_window.h).
//
// Owned by Requests, single-threaded.
#pragma once

#include <cstddef>
#include <cstdint>
#include <utility>

#include "server/coordination/calls/fair_queue.h"
#include "server/coordination/calls/waiting_calls.h"

namespace rallypoint::server {

class WatchInbox {
 public:
  /// A turn handles so many new messages, and so many that have waited. Each takes up to 5 µs.
  static constexpr size_t kMessagesPerTurn = 256;

  /// Returns true if it has taken the message. Otherwise the caller must handle it now.
  bool defer(V3WatchMessage& message) {
    const Call call = message.call;
    if (left_in_turn_ > 0 && !lines_.uses_share(call.account)) {
      --left_in_turn_;
      message.unhandled = {};
      return false;
    }
    const auto position = lines_.push(call.account, messages_.next_number());
    messages_.add({call, {}, std::move(message), position});
    return true;
  }
  void end_turn() { left_in_turn_ = kMessagesPerTurn; }

  [[nodiscard]] bool is_empty() const { return messages_.empty(); }
  /// Removes the message whose turn it is. Requires one.
  V3WatchMessage pop() { return remove(messages_.find(lines_.next_line().front())); }
  /// Drops the messages of the call, which would open its stream again.
  void cancel(const Call& call) {
    for (auto it = messages_.find_call(call); it != messages_.end(); it = messages_.find_call(call))
      remove(it);
  }

 private:
  struct Item {
    Call call;
    Instant deadline;  ///< WaitingCalls needs one. A message waits for as long as its stream is open.
    V3WatchMessage message;
    FairQueue<uint64_t>::Position position;
  };

  V3WatchMessage remove(WaitingCalls<Item>::Iterator it) {
    lines_.erase(it->second.call.account, it->second.position);
    it->second.message.unhandled = {};
    return messages_.take(it).message;
  }

  WaitingCalls<Item> messages_;
  FairQueue<uint64_t> lines_;  ///< of the numbers in messages_
  size_t left_in_turn_ = kMessagesPerTurn;
};

}  // namespace rallypoint::server
