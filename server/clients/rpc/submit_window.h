// SubmitWindow: keeps one connection from filling the node's mailbox.
//
// Most requests wait for their answer, and the open calls are limited. But the messages of a stream, and
// calls that the client cancels, go to the node as fast as they are parsed. So a connection's input is
// counted in portions, and it waits at the end of a portion until the node has taken the portion before it.
//
// Each connection that can submit without waiting for an answer owns one. The net loop's thread only.
#pragma once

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
  /// The connection asks again after this time.
  static constexpr Duration kPause = Duration::millis(1);

  void count_input(size_t bytes) { bytes_ += bytes; }
  void count_request() { bytes_ += kRequestBytes; }

  /// True if the connection must not parse more input now.
  bool is_full(NetLoop& loop) {
    if (bytes_ < kPortionBytes) return false;
    if (loop.backend().batches().taken < last_batch_) return true;
    loop.flush_requests();
    last_batch_ = loop.backend().batches().submitted;
    bytes_ = 0;
    return false;
  }

 private:
  size_t bytes_ = 0;         ///< Of the current portion.
  uint64_t last_batch_ = 0;  ///< The portion before it is in the batches up to this one.
};

}  // namespace rallypoint::server
