#include "server/clients/rpc/returning_calls.h"

#include <cstdlib>

namespace rallypoint::server {
namespace {

using Try = ReturningCalls::Try;

/// The Go client pauses for 25 ms whenever it has made as many tries as a quorum has members.
constexpr Duration kRetryGapMin = Duration::millis(15), kRetryGapMax = Duration::millis(75);
constexpr uint32_t kQuickReturnsMax = 3;
/// So many tries of a call get the shortest hold.
constexpr uint32_t kShortTries = 5;
/// A loop that is not forgotten stays away for less than a second.
constexpr Duration kLongestHoldOfLoop = Duration::seconds(2);
/// A stream has any number of tries, so this only saves work.
constexpr Duration kStreamHold = Duration::millis(250);
/// So many of the 100 tries get the longest hold. A lone call has short ones at each member.
constexpr int64_t kLongTries = 65, kLongTriesAtSeveralMembers = 45;
/// Between two tries here, a call can be refused so often by other members.
constexpr int64_t kTriesElsewhereMax = 40;
constexpr size_t kRefusedMax = 4096;
/// A member waits so long for the retry of a watch that it has reset, because all others may reset it too.
constexpr Duration kResetMemory = Duration::seconds(5);

bool is_same(const Try& one, const Try& other) {
  if (one.hash != other.hash || one.deadline.has_value() != other.deadline.has_value()) return false;
  // The deadline travels as the time that is left, with eight digits. So it varies with each try.
  const Duration error =
      Duration::micros(100'000 + (one.deadline ? (*one.deadline - one.arrived).us / 100'000 : 0));
  return !one.deadline || std::abs(one.deadline->us - other.deadline->us) <= error.us;
}

bool is_alone_at_several_members(const Try& call) {
  return call.away && !call.has_no_other_member();
}

bool may_be_a_loop(const Try& call) {
  return !call.deadline && is_alone_at_several_members(call);
}

Duration longest_hold(const Try& call) {
  return {call.patience.us / (is_alone_at_several_members(call) ? kLongTriesAtSeveralMembers : kLongTries)};
}

/// `last_hold` is how long the try before was kept.
Duration hold_of(const Try& call, Duration last_hold) {
  if (call.is_stream) return call.has_no_other_member() ? kStreamHold : ReturningCalls::kShortestHold;
  if (call.refusals < kShortTries) return ReturningCalls::kShortestHold;
  Duration hold = std::min(Duration{8 * last_hold.us}, longest_hold(call));
  if (may_be_a_loop(call)) hold = std::min(hold, Duration{2 * call.away->us});
  return std::max(hold, ReturningCalls::kShortestHold);
}

}  // namespace

bool Try::keeps_returning() const {
  if (may_be_a_loop(*this) && hold <= kLongestHoldOfLoop) return false;
  return refusals >= kShortTries && arrived + hold - first_arrived >= kShortMemory;
}

ReturningCalls::Refused* ReturningCalls::find(const Try& call, Instant now) {
  const auto found = std::ranges::find_if(
      refused_, [&](const Refused& other) { return now <= other.forgotten_at && is_same(other.call, call); });
  return found == refused_.end() ? nullptr : &*found;
}

Try ReturningCalls::on_arrival(Try call, Instant now) {
  call.first_arrived = call.arrived = now;
  const Refused* earlier = find(call, now);
  if (earlier == nullptr) return call;
  const Try& last = earlier->call;
  const Duration gap = now - earlier->at;
  call.first_arrived = last.first_arrived;
  call.deadline = last.deadline;
  if (call.deadline) call.patience = last.patience;
  call.refusals = last.refusals + 1;
  call.away = last.away ? std::optional(std::max(gap, Duration{last.away->us * 3 / 4})) : std::nullopt;
  if (call.is_stream || (kRetryGapMin <= gap && gap.us <= kRetryGapMax.us + 2 * round_trip_.us)) {
    call.returns = last.returns + 1;
  } else if (gap < kRetryGapMin && last.quick_returns < kQuickReturnsMax) {
    call.returns = last.returns;
    call.quick_returns = last.quick_returns + 1;
  }
  // The gaps between overlapping calls do not show the client's pause.
  if (!call.away && !call.is_stream) call.returns = 0;
  call.hold = hold_of(call, earlier->at - last.arrived);
  return call;
}

void ReturningCalls::on_refusal(const Try& call, Instant now) {
  std::erase_if(refused_, [&](const Refused& other) { return other.forgotten_at < now; });
  Refused* entry = find(call, now);
  if (entry == nullptr) {
    if (refused_.size() == kRefusedMax) refused_.erase(refused_.begin());
    entry = &refused_.emplace_back(Refused{call, now, now});
  } else if (call.arrived < entry->at) {
    entry->call.away.reset();  // An equal call was refused while this one was here.
  } else {
    entry->call = call;
    entry->at = now;
  }
  // Other members hold only a call that has come back, so any other is soon forgotten.
  const bool has_come_back = !call.is_stream && entry->call.refusals > 0;
  const int64_t try_elsewhere_us = round_trip_.us + (has_come_back ? longest_hold(entry->call).us : 0);
  entry->forgotten_at = now + kShortMemory + Duration{kTriesElsewhereMax * try_elsewhere_us};
}

bool ReturningCalls::should_reset_watch(Instant now) {
  const bool is_first_try = now >= expects_retry_until_;
  expects_retry_until_ = is_first_try ? now + kResetMemory : Instant();
  return is_first_try;
}

bool ReturningCalls::has_call_without_member(Instant now) const {
  return std::ranges::any_of(refused_, [&](const Refused& entry) {
    return (now - entry.at).us <= kShortMemory.us + 2 * entry.call.hold.us && !entry.call.is_stream &&
           (entry.call.has_no_other_member() || entry.call.keeps_returning());
  });
}

void ReturningCalls::on_revision(int64_t revision) {
  if (revision <= newest_revision_) return;
  newest_revision_ = revision;
  // The counts are only lowered, because the streams and calls of an outage can name several revisions.
  for (Refused& entry : refused_)
    if (!entry.call.is_stream) entry.call.refusals -= std::min(entry.call.refusals, 3U);
}

}  // namespace rallypoint::server
