#include "server/coordination/calls/write_queue.h"

#include <algorithm>
#include <iterator>
#include <utility>

namespace rallypoint::server {
namespace {

/// Writes of this size have a line of their own, so that the small ones of their connection overtake them.
constexpr uint64_t kBulkWriteCost = 64 << 10;
constexpr Duration kRefusalMarginMax = Duration::millis(100);
/// An ordered write waits so much longer in an outage, because its retry would lose its place.
constexpr Duration kOrderedOutageMax = Duration::seconds(60);
/// A large write may go out of turn after this time. Then the lines get so many times its cost.
constexpr Duration kOutOfTurnAfter = Duration::millis(250);
constexpr uint64_t kOutOfTurnFactor = 3;

Sender sender_of(const PendingWrite& write) {
  const bool is_ordered = write.traits.ordered_stream != 0;
  const bool is_bulk = write.kind == PendingWrite::Kind::kV3 && write.cost >= kBulkWriteCost;
  Sender sender = is_ordered ? Sender() : Sender(write.call);
  sender.stream = is_bulk ? 1 : write.traits.ordered_stream;
  return sender;
}

/// Only the line of a connection's small writes has one.
FloodMark* mark_of(const Sender& sender) {
  return sender.stream == 0 ? sender.account.flood_mark() : nullptr;
}

Duration timeout_of(const PendingWrite& write) {
  return write.deadline - write.added;
}

}  // namespace

WriteQueue::Failures* WriteQueue::find_overload(const PendingWrite& write) {
  if (write.traits.ordered_stream != 0) return nullptr;
  const auto it = failures_.find(sender_of(write));
  if (it == failures_.end() || it->second.count < kLineFailures) return nullptr;
  // Writes with much more time may be a burst that will succeed.
  return timeout_of(write).us <= 2 * it->second.longest_timeout.us ? &it->second : nullptr;
}

void WriteQueue::set_mark(const PendingWrite& write, const Failures& failures) {
  if (FloodMark* mark = mark_of(sender_of(write)))
    mark->set(write.call.caller, Duration::micros(2 * failures.longest_timeout.us));
}

void WriteQueue::note_failure(const PendingWrite& write, Instant now) {
  Failures& failures = failures_[sender_of(write)];
  ++failures.count;
  failures.last = now;
  failures.longest_timeout = std::max(failures.longest_timeout, timeout_of(write));
  if (find_overload(write) != nullptr) set_mark(write, failures);
}

/// gRPC's clients also cancel at their deadline, which comes before ours if the call has waited on its way
/// here.
void WriteQueue::note_cancel(const PendingWrite& write, Instant now) {
  const FloodMark* const mark = write.call.account.flood_mark();
  const Instant earliest_start = write.added - (mark != nullptr ? mark->backlog_age() : Duration());
  if ((now - earliest_start).us >= timeout_of(write).us / 10 * 9) note_failure(write, now);
}

void WriteQueue::push(PendingWrite write, bool is_advancing) {
  const Sender sender = sender_of(write);
  const Instant now = write.added;
  const Duration margin = std::min(Duration::micros(timeout_of(write).us / 50), kRefusalMarginMax);
  const Instant deadline =
      write.traits.ordered_stream != 0 ? write.deadline + kOrderedOutageMax : write.deadline - margin;
  Failures* const overload = is_advancing ? find_overload(write) : nullptr;
  const auto position = lines_.push(sender, writes_.next_number(), write.cost);
  const auto it =
      writes_.find(writes_.add({write.call, deadline, std::move(write), position, overload != nullptr}));
  if (overload == nullptr) return;
  if (is_surplus(it->second.write, *overload)) writes_.set_deadline(it, now);
  set_mark(it->second.write, *overload);
}

bool WriteQueue::is_surplus(const PendingWrite& write, Failures& overload) {
  const Instant now = write.added;
  if (!overload.overloaded_since) overload.overloaded_since = now;
  if (!overload.waits_since) overload.waits_since = now;
  // A quick refusal would make a client that retries send even more.
  if (write.traits.is_retried) return false;
  if (now - *overload.waits_since < ProposalWindow::kTargetDelay) return false;
  if (FloodMark* mark = mark_of(sender_of(write))) mark->set_has_enough(true);
  overload.last = now;
  note_overload(now);
  return true;
}

PendingWrite WriteQueue::pop(Instant now) {
  PendingWrite write = remove(choose(now));
  if (write.traits.ordered_stream != 0) write.deadline = now + timeout_of(write);
  return write;
}

WaitingCalls<WriteQueue::Item>::Iterator WriteQueue::choose(Instant now) {
  // Among a thousand clients with small writes, the share of a large one would not suffice within its time.
  const PendingWrite& oldest = writes_.begin()->second.write;
  if (owed_to_lines_ == 0 && oldest.cost > 2 * last_cost_ && now - oldest.added >= kOutOfTurnAfter) {
    owed_to_lines_ = kOutOfTurnFactor * oldest.cost;
    return writes_.begin();
  }
  const auto it = choose_in(lines_.next_line());
  last_cost_ = it->second.write.cost;
  lines_.charge_line(last_cost_);
  owed_to_lines_ -= std::min(owed_to_lines_, last_cost_);
  return it;
}

WaitingCalls<WriteQueue::Item>::Iterator WriteQueue::choose_in(const std::list<uint64_t>& line) {
  const auto oldest = writes_.find(line.front());
  const Failures* const overload = find_overload(oldest->second.write);
  if (overload == nullptr || !overload->overloaded_since) return oldest;
  const auto newest = writes_.find(line.back());
  return find_overload(newest->second.write) != nullptr ? newest : oldest;
}

void WriteQueue::forget_failures(Instant now, bool is_advancing) {
  for (auto it = failures_.begin(); it != failures_.end();) {
    auto& [sender, failures] = *it;
    FloodMark* const mark = mark_of(sender);
    const uint64_t refused = mark != nullptr ? mark->take_refused() : 0;
    overload_.refused_writes += refused;
    if (refused != 0) failures.last = now;
    const bool is_over = (mark != nullptr && mark->take_closed()) || now - failures.last > kLongWait ||
                         now - failures.overloaded_since.value_or(now) > kLineOverloadMax;
    if (mark != nullptr && (is_over || !is_advancing || failures.count < kLineFailures)) mark->clear();
    it = is_over ? failures_.erase(it) : std::next(it);
  }
}

std::optional<PendingWrite> WriteQueue::take_refused(Instant now, Duration delay) {
  if (!is_empty() && now - writes_.begin()->second.write.added >= kLongWait) note_overload(now);
  const Instant soonest = now + delay;
  for (auto it = writes_.find_expired(soonest); it != writes_.end(); it = writes_.find_expired(soonest)) {
    const PendingWrite& write = it->second.write;
    if (write.traits.ordered_stream != 0) {
      writes_.set_deadline(it, soonest + kOrderedOutageMax);
      continue;
    }
    note_overload(now);
    ++overload_.refused_writes;
    note_failure(write, now);
    return remove(it);
  }
  return std::nullopt;
}

std::optional<PendingWrite> WriteQueue::take_expired(Instant now) {
  const auto it = writes_.find_expired(now);
  if (it == writes_.end()) return std::nullopt;
  return remove(it);
}

bool WriteQueue::withdraw(const Call& call, PendingWrite::Kind kind, Instant now) {
  const auto it = writes_.find_call(call);
  if (it == writes_.end() || it->second.write.kind != kind) return false;
  const PendingWrite write = remove(it);
  note_cancel(write, now);
  // A client that has given up all its writes, as by closing its connection, has not gone on sending.
  const auto failures = failures_.find(sender_of(write));
  if (failures != failures_.end() && !failures->second.overloaded_since &&
      lines_.size_of(failures->first) == 0)
    failures->second.count = 0;
  return true;
}

PendingWrite WriteQueue::remove(WaitingCalls<Item>::Iterator it) {
  const Sender sender = sender_of(it->second.write);
  lines_.erase(sender, it->second.position);
  const auto failures = failures_.find(sender);
  if (failures != failures_.end() &&
      (lines_.size_of(sender) == 0 ||
       !writes_.find(lines_.line_of(sender).back())->second.came_in_overload)) {
    failures->second.waits_since.reset();
    if (FloodMark* mark = mark_of(sender)) mark->set_has_enough(false);
  }
  return writes_.take(it).write;
}

bool WriteQueue::has_others_like(const PendingWrite& write) const {
  return lines_.uses_share(sender_of(write));
}

void WriteQueue::note_overload(Instant now) {
  if (!is_overloaded(now)) overload_.refused_before = overload_.refused_writes;
  overload_.seen_at = now;
  if (now < next_look_) return;
  next_look_ = now + kLongWait;
  const Call& busiest = writes_.find(lines_.busiest_line().back())->second.call;
  overload_.user = busiest.user;
  overload_.address = busiest.account.address();
}

bool WriteQueue::is_overloaded(Instant now) const {
  return overload_.seen_at && now < *overload_.seen_at + kOverloadLasts;
}

OverloadView WriteQueue::view(Instant now) const {
  OverloadView view = overload_;
  view.queued_writes = size();
  view.is_overloaded = is_overloaded(now);
  return view;
}

}  // namespace rallypoint::server
