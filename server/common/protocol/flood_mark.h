// FloodMark lets a net loop refuse the surplus of an overloaded connection, which takes half of the CPU time
// that the node would need (server/coordination/calls/write_queue.h).
//
// The node sets the mark while the connection is overloaded. A write is then refused if enough others wait at
// the node, or if it has waited in the socket behind many others. So the newest writes are served.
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

  // The node calls these.
  /// The mark concerns the writes of this caller that have at most so much time.
  void set(auth::Caller caller, Duration timeout_max) {
    caller_ = caller;
    timeout_max_us_ = timeout_max.us;
  }
  void clear() {
    timeout_max_us_ = 0;
    has_enough_ = false;
  }
  void set_has_enough(bool has_enough) { has_enough_ = has_enough; }
  /// Returns how many writes were refused since the last call.
  uint64_t take_refused() { return refused_.exchange(0); }
  /// The longest time that a call can have waited in the client or in the socket.
  [[nodiscard]] Duration backlog_age() const { return {backlog_age_us_.load()}; }
  /// True if a connection has closed since the last call.
  bool take_closed() { return is_closed_.exchange(false); }

  // The connection calls these.
  [[nodiscard]] bool is_set() const { return timeout_max_us_ != 0; }
  /// True while its socket has not been empty for a long time.
  void set_is_behind(bool is_behind) { is_behind_.store(is_behind, std::memory_order_relaxed); }
  void set_backlog_age(Duration age) { backlog_age_us_.store(age.us, std::memory_order_relaxed); }
  /// True if the write must be refused. Only the node knows the time of one whose `timeout` is 0.
  bool refuse(auth::Caller caller, size_t bytes, Duration timeout) {
    if (timeout.us <= 0 || timeout.us > timeout_max_us_ || bytes > kBytesMax || caller != caller_)
      return false;
    if (!has_enough_ && !is_behind_) return false;
    ++refused_;
    return true;
  }
  /// The next connection may get this mark, and must not inherit the overload.
  void on_closed() {
    clear();
    is_behind_ = false;
    backlog_age_us_ = 0;
    is_closed_ = true;
  }

 private:
  std::atomic<auth::Caller> caller_ = auth::Caller::kAnonymous;
  std::atomic<int64_t> timeout_max_us_ = 0, backlog_age_us_ = 0;
  std::atomic<uint64_t> refused_ = 0;
  std::atomic<bool> has_enough_ = false, is_behind_ = false, is_closed_ = false;
};

}  // namespace rallypoint::server
