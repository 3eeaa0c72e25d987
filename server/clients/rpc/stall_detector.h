// StallDetector tells whether the client of a call or connection has stopped reading or sending. A few bytes
// do not count as progress. Stalled clients are ended when memory is scarce
// (server/common/protocol/memory_account.h).
#pragma once

#include <cstddef>
#include <optional>

#include "raft/base/units.h"

namespace rallypoint::server {

class StallDetector {
 public:
  static constexpr size_t kProgressBytes = 16 << 10;
  static constexpr Duration kStallTime = Duration::seconds(5);

  /// The client has taken or sent `bytes`, and `left` bytes still wait.
  void on_sent(size_t bytes, size_t left) {
    sent_ += bytes;
    if (sent_ >= kProgressBytes || left == 0) *this = {};
  }
  /// Call this periodically while bytes wait. The time counts from the first call after the last progress.
  [[nodiscard]] bool is_stalled(Instant now) {
    if (!waits_since_) waits_since_ = now;
    return now - *waits_since_ >= kStallTime;
  }

 private:
  std::optional<Instant> waits_since_;
  size_t sent_ = 0;
};

}  // namespace rallypoint::server
