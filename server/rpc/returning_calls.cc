#include "server/rpc/returning_calls.h"

#include <cstdlib>

namespace rallypoint::server {
namespace {

using Try = ReturningCalls::Try;

/// The Go client pauses for 25 ms whenever it has made as many tries as a quorum has members.
constexpr Duration kRetryGapMin = Duration::millis(15), kRetryGapMax = Duration::millis(100);
constexpr uint32_t kQuickReturnsMax = 3;
/// The deadline travels as the time that is left, so it varies with the delay of each try.
constexpr Duration kDeadlineError = Duration::millis(100);
/// So many tries of a call get the shortest hold.
constexpr uint32_t kShortTries = 4;
/// A stream has any number of tries, so this only saves work.
constexpr Duration kStreamHold = Duration::millis(250);
/// The tries of a call are planned as fewer than 100, because other members may not make up for short ones.
constexpr int64_t kTriesOfPatience = 70, kTriesOfDeadline = 50;
/// Between two tries here, a call can be refused so often by other members.
constexpr int64_t kTriesElsewhereMax = 16;
/// For a call that has come back, and that other members may now hold.
constexpr Duration kLongMemory = Duration::seconds(600);
constexpr size_t kRefusedMax = 4096;

bool is_same(const Try& one, const Try& other) {
  if (one.hash != other.hash || one.deadline.has_value() != other.deadline.has_value()) return false;
  return !one.deadline || std::abs(one.deadline->us - other.deadline->us) <= kDeadlineError.us;
}

/// `last_hold` is how long the try before was kept.
Duration hold_of(const Try& call, Duration last_hold) {
  if (call.is_stream) return call.has_no_other_member() ? kStreamHold : ReturningCalls::kShortestHold;
  if (call.refusals < kShortTries) return ReturningCalls::kShortestHold;
  int64_t hold_us = std::min(8 * last_hold.us, call.share.us + std::min(call.owed, call.share).us);
  if (!call.has_no_other_member()) hold_us = std::min(hold_us, 2 * call.away.us);
  return std::max(ReturningCalls::kShortestHold, Duration{hold_us});
}

}  // namespace

Try ReturningCalls::on_arrival(Try call, Duration round_trip, Instant now) {
  call.arrived = now;
  call.share = {call.deadline ? (*call.deadline - now).us / kTriesOfDeadline
                              : call.patience.us / kTriesOfPatience};
  const auto earlier = std::find_if(refused_.rbegin(), refused_.rend(), [&](const Refused& other) {
    return now <= other.forgotten_at && is_same(other.call, call);
  });
  if (earlier == refused_.rend()) return call;
  const Try& last = earlier->call;
  const Duration gap = now - earlier->at, last_hold = earlier->at - last.arrived;
  call.deadline = last.deadline;
  if (call.deadline) call.share = last.share;
  call.refusals = last.refusals + 1;
  call.away = std::max(gap, Duration{last.away.us / 2});
  call.owed = {std::max<int64_t>(last.owed.us + last.share.us - last_hold.us, 0)};
  if (call.is_stream || (kRetryGapMin <= gap && gap.us <= kRetryGapMax.us + 2 * round_trip.us)) {
    call.returns = last.returns + 1;
  } else if (gap < kRetryGapMin && last.quick_returns < kQuickReturnsMax) {
    call.returns = last.returns;
    call.quick_returns = last.quick_returns + 1;
  }
  call.hold = hold_of(call, last_hold);
  refused_.erase(std::next(earlier).base());
  return call;
}

void ReturningCalls::on_refusal(const Try& call, Duration round_trip, Instant now) {
  std::erase_if(refused_, [&](const Refused& other) { return other.forgotten_at < now; });
  if (refused_.size() == kRefusedMax) refused_.erase(refused_.begin());
  // A slow loop of the program is forgotten each time, so it is never held.
  const Instant soon = now + kShortMemory + Duration{kTriesElsewhereMax * round_trip.us};
  const bool has_come_back = !call.is_stream && call.refusals > 0;
  refused_.push_back({call, now, has_come_back ? call.deadline.value_or(now + kLongMemory) : soon});
}

void ReturningCalls::on_revision(int64_t revision) {
  if (revision <= newest_revision_) return;
  newest_revision_ = revision;
  std::erase_if(refused_, [](const Refused& other) { return !other.call.is_stream; });
}

}  // namespace rallypoint::server
