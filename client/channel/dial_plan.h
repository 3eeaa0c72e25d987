// DialPlan: decides which endpoint a channel dials next, and when. Endpoints take turns. The next dial starts
// when one fails, or in parallel after liveness::kDialDelay, so a dead address costs only that delay. Failed
// endpoints are dialled again after a growing pause, so a member that restarts is found while the dials of
// dead addresses are still pending. Each address of a name counts as an endpoint here.
//
// Pure; owned by a channel.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <vector>

#include "raft/base/random.h"
#include "raft/base/units.h"

namespace rallypoint::client {

/// The pause before the next try after `failures` (at least 1) in a row: from 20 ms to 1 s, with jitter.
Duration retry_pause(size_t failures, Random& random);

class DialPlan {
 public:
  explicit DialPlan(size_t endpoints = 0) : endpoints_(endpoints) {}

  /// Returns the endpoint to dial now, if there is one, and counts its dial as pending.
  std::optional<size_t> take(Instant now);
  /// When take() will return an endpoint; nullopt if all dials are pending.
  [[nodiscard]] std::optional<Instant> next_time() const;
  void failed(size_t endpoint, Instant now, Random& random);
  /// The caller abandons the other dials. When this connection ends, its endpoint is tried last.
  void succeeded(size_t endpoint);
  /// The endpoint that succeeded last accepts connections but answers no call, so it must not win against
  /// slower ones. It is not dialled until another dial has failed. Requires another endpoint.
  void avoid_last();
  /// Adds an endpoint with the highest index.
  void add() { endpoints_.emplace_back(); }
  /// The higher indexes move down. A pending dial of this endpoint ends, and the next one may start at once.
  void remove(size_t endpoint);

 private:
  struct Attempts {
    bool is_pending = false;
    Instant retry_at;
  };
  std::vector<Attempts> endpoints_;
  size_t next_ = 0;
  Instant not_before_;
  std::optional<size_t> avoided_;
  size_t pauses_ = 0;  ///< since the last success
  Instant pause_end_;
};

}  // namespace rallypoint::client
