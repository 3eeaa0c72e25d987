// The requests that the clients of one member have sent only in part, and what the member does as they grow:
//
//   above half of the limit   connections whose clients have stopped sending are ended
//   above the limit           a connection is ended as soon as it adds to them
//
// Connections that hold little are never ended, so small requests always work. Each connection owns one
// PartialRequests; the total is shared by all net loops.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <utility>

#include "raft/base/units.h"
#include "server/rpc/unsent_bytes.h"

namespace rallypoint::server {

class PartialRequests {
 public:
  /// A connection that holds at most this is not counted.
  static constexpr size_t kFreeBytes = 64 << 10;
  static constexpr const char* kRefusal = "too many large requests are being received; try again later";

  PartialRequests(std::atomic<uint64_t>& total, size_t limit) : total_(total), limit_(limit) {}
  ~PartialRequests() { set(0); }
  PartialRequests(const PartialRequests&) = delete;
  PartialRequests& operator=(const PartialRequests&) = delete;

  /// Sets this connection's part of the total. Returns false if the connection must be ended.
  bool set(size_t bytes) {
    if (bytes <= kFreeBytes) bytes = 0;
    if (bytes == own_) return true;
    const size_t before = std::exchange(own_, bytes);
    stall_.on_sent(bytes > before ? bytes - before : before - bytes, bytes);
    total_ += bytes - before;  // A smaller part subtracts, by unsigned overflow.
    return bytes < before || total_ <= limit_;
  }
  [[nodiscard]] bool is_counted() const { return own_ != 0; }
  /// Call this periodically while is_counted().
  [[nodiscard]] bool must_evict(Instant now) {
    return is_counted() && stall_.is_stalled(now) && total_ > limit_ / 2;
  }

 private:
  std::atomic<uint64_t>& total_;
  const size_t limit_;
  size_t own_ = 0;
  StallDetector stall_;
};

}  // namespace rallypoint::server
