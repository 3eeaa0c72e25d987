// FloodMark: tells a net loop that an overloaded connection has enough new writes waiting
// (server/coordination/calls/write_queue.h). The net loop refuses further ones for half of the CPU time that
// the node would need, which is left for other writes.
//
// Any thread may use it.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>

#include "raft/base/units.h"
#include "storage/auth/caller.h"

namespace rallypoint::server {

class FloodMark {
 public:
  /// Larger writes may have another line in the queue, so the node decides on them.
  static constexpr size_t kBytesMax = 32 << 10;

  void set(auth::Caller caller, Duration timeout_max) {
    caller_ = caller;
    timeout_max_us_ = timeout_max.us;
  }
  /// Returns how many writes were refused since the last call.
  uint64_t clear() {
    timeout_max_us_ = 0;
    return refused_.exchange(0);
  }
  /// True if the write must be refused. Only the node knows the time of one whose `timeout` is 0.
  bool refuse(auth::Caller caller, size_t bytes, Duration timeout) {
    if (timeout.us <= 0 || timeout.us > timeout_max_us_ || bytes > kBytesMax || caller != caller_)
      return false;
    ++refused_;
    return true;
  }

  /// The connection's writes wait long, so it must not hold more of them back
  /// (server/clients/rpc/input_pacer.h).
  void report_overload() { is_reported_ = true; }
  /// True if that was reported since the last call.
  bool take_report() { return is_reported_ && is_reported_.exchange(false); }

 private:
  std::atomic<bool> is_reported_ = false;
  std::atomic<auth::Caller> caller_ = auth::Caller::kAnonymous;
  std::atomic<int64_t> timeout_max_us_ = 0;
  std::atomic<uint64_t> refused_ = 0;
};

}  // namespace rallypoint::server
