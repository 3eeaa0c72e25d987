// ReturningCalls tells whether the client of one connection has another member to go to.
//
// etcd's Go client does not say how many endpoints it has. With several, it sends a refused call to the next
// one. With one, or while no member is current, the same call keeps returning, and refusing it again would
// only make it fail or lose its watch. Such a call is served like those of other clients.
//
// A call is recognized by its method, its first message and its deadline. Equal calls may also be a loop of
// the program, so they count only if they return after the pause that the client makes between two tries.
//
// The client takes its endpoints in turn, and opens a stream of renewals again 0.5 s after an error. Since
// refused calls skip this member, a program that makes its calls in pairs would send that stream here each
// time, and lose its lease. So refusals wait until the stream is open again, and the turn stays with the next
// member. One pair in that time never gets here, so every third stream is delayed to change the rhythm.
//
// Owned by the connection; the net loop's thread only. Pure.
#pragma once

#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <optional>
#include <vector>

#include "raft/base/units.h"

namespace rallypoint::server {

class ReturningCalls {
 public:
  /// A client with three endpoints returns by chance with a probability of a third each time.
  static constexpr uint32_t kReturnsMin = 8;

  static constexpr Duration kReopenTime = Duration::millis(550);

  struct Try {
    uint64_t hash = 0;
    std::optional<Instant> deadline;
    bool is_stream = false;
    uint32_t refusals = 0;       ///< Of equal calls just before this one.
    uint32_t returns = 0;        ///< How many of these were surely earlier tries of the same call.
    uint32_t quick_returns = 0;  ///< How many of the last ones came without a pause.
  };

  /// Returns `call` with its counts. `members` is the size of the cluster.
  [[nodiscard]] Try on_arrival(Try call, int64_t members, Instant now) {
    const auto earlier = std::find_if(refused_.rbegin(), refused_.rend(), [&](const Refused& other) {
      return now - other.at <= kMemory && is_same(other.call, call);
    });
    if (earlier == refused_.rend()) return call;
    const Duration gap = now - earlier->at;
    const Try& last = earlier->call;
    call.deadline = last.deadline;
    call.refusals = last.refusals + 1;
    const Duration gap_max{kRetryGapPerMember.us * std::max<int64_t>(members, 3)};
    if (call.is_stream || (kRetryGapMin <= gap && gap <= gap_max)) {
      call.returns = last.returns + 1;
    } else if (gap < kRetryGapMin && last.quick_returns < kQuickReturnsMax) {
      call.returns = last.returns;
      call.quick_returns = last.quick_returns + 1;
    }
    refused_.erase(std::next(earlier).base());
    return call;
  }

  void on_refusal(const Try& call, Instant now) {
    const auto is_recent = [&](const Refused& other) { return now - other.at <= kMemory; };
    refused_.erase(refused_.begin(), std::ranges::find_if(refused_, is_recent));
    if (refused_.size() < kRefusedMax) refused_.push_back({call, now});
  }

  /// A stream that has kept returning is open. It speaks for all calls of the connection, because a program
  /// does not open one stream again and again.
  void on_returned_stream(Instant now) { depends_until_ = now + kMemory; }
  [[nodiscard]] bool depends_on_member(Instant now) const { return now < depends_until_; }

  [[nodiscard]] bool must_delay_keep_alive() { return keep_alives_++ % 3 == 0; }
  void on_ended_keep_alive(Instant now) { reopened_at_ = now + kReopenTime; }
  /// A call keeps half of its `time_left` for another member. Zero means that it has no deadline.
  [[nodiscard]] Duration time_to_reopening(Duration time_left, Instant now) const {
    const Duration wait = std::max(Duration(), reopened_at_ - now);
    return time_left.us == 0 ? wait : std::min(wait, Duration{time_left.us / 2});
  }

 private:
  static constexpr Duration kMemory = Duration::seconds(1);
  /// The Go client pauses for 25 ms whenever it has made as many tries as a quorum has members. If no member
  /// is current, each of the others refuses the call in between.
  static constexpr Duration kRetryGapMin = Duration::millis(15), kRetryGapPerMember = Duration::millis(50);
  static constexpr uint32_t kQuickReturnsMax = 3;
  /// The deadline travels as the time that is left, so it varies with the delay of each try.
  static constexpr Duration kDeadlineError = Duration::millis(100);
  /// Further refusals are not remembered, so their calls count as new.
  static constexpr size_t kRefusedMax = 4096;

  struct Refused {
    Try call;
    Instant at;
  };

  static bool is_same(const Try& one, const Try& other) {
    if (one.hash != other.hash || one.deadline.has_value() != other.deadline.has_value()) return false;
    return !one.deadline || std::abs(one.deadline->us - other.deadline->us) <= kDeadlineError.us;
  }

  std::vector<Refused> refused_;  ///< The oldest is first.
  Instant depends_until_;
  uint32_t keep_alives_ = 0;
  Instant reopened_at_;
};

}  // namespace rallypoint::server
