// ProposalWindow: how much of its clients' writes a member may have proposed and not yet applied.
//
// Nothing can overtake a write in the log. So under a lasting overload, the window holds only what the
// cluster applies in about 30 ms. Further writes wait where they can be ordered and refused
// (server/coordination/calls/write_queue.h).
//
// It is a congestion window: a measured rate times a target delay. One write at a time is timed from its
// proposal until it is applied, which is a round trip. The rate is what was applied meanwhile. Distant
// members and slow syncs add a fixed delay, which a smaller window would not shorten, so the target is at
// least twice that delay. A lasting load hides it. So, as in BBR, all members with a full window drain it
// now and then, at the same cluster time. Below a few MB/s and in the first seconds of an overload, the
// target is up to 250 ms, because small batches cost throughput.
//
// Pure. Owned by Proposals.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>

#include "raft/base/units.h"

namespace rallypoint::server {

/// Writes count by their bytes, and a little more for the work that each takes.
constexpr uint64_t proposal_cost(size_t bytes, size_t writes = 1) {
  return bytes + 512 * writes;
}

class ProposalWindow {
 public:
  static constexpr Duration kTargetDelay = Duration::millis(30);
  /// Three full windows must stay below the leader's limit for uncommitted bytes.
  static constexpr uint64_t kSizeMin = 32 << 10, kSizeMax = 16 << 20;
  /// Further room for clients that have nothing waiting, which saves them a round trip.
  static constexpr uint64_t kReserve = 16 << 10;
  /// The cost per second that a cluster is taken to manage at least while no load shows its true rate.
  static constexpr double kAssumedRate = 4e6;

  [[nodiscard]] uint64_t size() const;
  /// The last write may exceed the window.
  [[nodiscard]] bool has_room() const { return used_ < size(); }
  [[nodiscard]] bool has_reserve_for(uint64_t cost) const { return reserve_used_ + cost <= kReserve; }
  /// How long a write that is proposed now will take at least. One slow round trip does not count.
  [[nodiscard]] Duration delay() const { return delay_; }
  /// False if no write was applied lately. Then writes wait for a leader or a disk, not for each other.
  [[nodiscard]] bool is_advancing(Instant now) const;

  /// The write counts until it or a later one is applied, also after its caller has given up.
  void add(uint64_t sequence, uint64_t cost, bool uses_reserve);
  /// The writes up to this one were just proposed for the first time.
  void on_proposed(uint64_t sequence, Instant now);
  /// Writes wait for room.
  void on_full() { was_full_ = true; }
  /// An entry was applied. It may have writes of all members.
  void on_entry_applied(uint64_t cost, Instant cluster_time);
  void on_write_applied(uint64_t sequence, Instant now);
  /// Forgets the writes under way, because the log may lack them.
  void clear();

 private:
  struct Write {
    uint64_t sequence, cost;
    bool uses_reserve;
  };
  struct TimedWrite {
    uint64_t sequence;
    Instant proposed;
    bool is_drained;
  };
  static constexpr size_t kLightRoundTrips = 3;
  static constexpr uint64_t kSaturatedRoundTrips = 16;

  [[nodiscard]] bool is_saturated() const { return full_round_trips_ >= kSaturatedRoundTrips; }
  [[nodiscard]] double target_seconds() const;
  [[nodiscard]] double assumed_rate() const;
  void measure(Duration took);
  void update_fixed_delay(Duration took);

  std::deque<Write> writes_;
  uint64_t used_ = 0, reserve_used_ = 0;
  uint64_t last_cost_ = 0;  ///< of the last write in used_
  std::optional<Instant> advanced_at_;

  // The present round trip.
  std::optional<TimedWrite> timed_;
  uint64_t applied_ = 0, own_applied_ = 0;
  bool was_full_ = false;

  double rate_ = kAssumedRate;
  Duration last_took_, delay_;
  uint64_t full_round_trips_ = 0;  ///< Each other one takes an eighth away.
  std::optional<Instant> saturated_at_;

  std::deque<Duration> light_round_trips_;  ///< the last ones with little load
  Duration fixed_delay_;                    ///< the shortest of them
  Instant cluster_time_;
  bool is_draining_ = false;
  size_t drained_round_trips_ = 0;
};

}  // namespace rallypoint::server
