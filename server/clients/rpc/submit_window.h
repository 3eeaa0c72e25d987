// SubmitWindow: keeps one connection from filling the node's mailbox.
//
// Most requests wait for their answer, and the open calls are limited. But the messages of a stream, and
// calls that the client cancels, go to the node as fast as they are parsed. So a connection's input is
// counted in portions, and it waits at the end of a portion until the node has taken the portion before it.
//
// The node may take a message of a watch stream and handle it later (server/node/requests/watch_inbox.h). So
// a connection also waits while many of those are not handled.
//
// Each connection that can submit without waiting for an answer owns one. The net loop's thread only.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "raft/base/units.h"
#include "server/clients/rpc/net_loop.h"

namespace rallypoint::server {

class SubmitWindow {
 public:
  static constexpr size_t kPortionBytes = 2 << 20;
  /// About the memory of a request and its reply, without their contents.
  static constexpr size_t kRequestBytes = 512;
  /// The shortest pause().
  static constexpr Duration kPause = Duration::millis(1);
  /// Of unhandled watch messages. The connection waits from here until half of them are handled.
  static constexpr size_t kBacklogBytesMax = 128 * kRequestBytes;

  void count_input(size_t bytes) { bytes_ += bytes; }
  void count_request(Request& request) {
    bytes_ += kRequestBytes;
    if (auto* watch = std::get_if<V3WatchMessage>(&request))
      watch->unhandled = backlog_.add(kRequestBytes + watch->message->ByteSizeLong());
  }

  /// True if the connection must not parse more input now. It asks again after pause().
  bool is_full(NetLoop& loop) {
    if (backlog_.bytes() >= (waited_.us == 0 ? kBacklogBytesMax : kBacklogBytesMax / 2)) {
      waited_.us += pause().us;
      return true;
    }
    waited_ = {};
    if (bytes_ < kPortionBytes) return false;
    if (loop.backend().batches().taken < last_batch_) return true;
    loop.flush_requests();
    last_batch_ = loop.backend().batches().submitted;
    bytes_ = 0;
    return false;
  }
  /// It grows with the wait for the backlog, or thousands of waiting connections would keep the loop busy.
  [[nodiscard]] Duration pause() const { return std::max(kPause, Duration::micros(waited_.us / 4)); }

 private:
  Backlog backlog_;
  Duration waited_;          ///< For the backlog, since it became too large.
  size_t bytes_ = 0;         ///< Of the current portion.
  uint64_t last_batch_ = 0;  ///< The portion before it is in the batches up to this one.
};

}  // namespace rallypoint::server
