#include "server/coordination/calls/write_queue.h"

#include <algorithm>
#include <utility>

namespace rallypoint::server {
namespace {

/// Writes of this size have a line of their own, so that the small ones of their connection overtake them.
constexpr uint64_t kBulkWriteCost = 64 << 10;
constexpr Duration kRefusalMarginMax = Duration::millis(100);
/// A write that is cancelled after this wait may have run out of time in its client.
constexpr Duration kCancelledLate = Duration::millis(100);
/// A refusal takes time too. If the backlog of a flood were refused faster, that would stall all clients.
constexpr Duration kBacklogRefusalInterval = Duration::millis(2);
constexpr Duration kFloodMarkLasts = Duration::millis(200);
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

Duration timeout_of(const PendingWrite& write) {
  return write.deadline - write.added;
}

}  // namespace

bool WriteQueue::Failures::concern(const PendingWrite& write) const {
  return count >= kFloodFailures && timeout_of(write).us <= 2 * longest_timeout.us;
}

void WriteQueue::note_failure(const PendingWrite& write, Instant now) {
  Failures& failures = failures_[sender_of(write)];
  ++failures.count;
  failures.last = now;
  failures.longest_timeout = std::max(failures.longest_timeout, timeout_of(write));
}

bool WriteQueue::refuse_at_once(const PendingWrite& write, Duration delay) {
  // A quick refusal would make a client that retries send even more.
  if (write.traits.is_retried || write.traits.priority != WritePriority::kNormal) return false;
  const auto found = failures_.find(sender_of(write));
  if (found == failures_.end()) return false;
  auto& [sender, failures] = *found;
  if (!failures.concern(write) || lines_.size_of(sender) == 0) return false;
  const Instant now = write.added;
  const std::list<uint64_t>& line = lines_.line_of(sender);
  if (now - writes_.find(line.front())->second.write.added < std::max(delay, ProposalWindow::kTargetDelay))
    return false;
  if (!failures.floods_since) {
    failures.floods_since = now;
    Instant next = now + delay;
    for (const uint64_t number : line) {
      const auto it = writes_.find(number);
      next = next + kBacklogRefusalInterval;
      if (failures.concern(it->second.write) && next < it->second.deadline) writes_.set_deadline(it, next);
    }
  }
  if (FloodMark* mark = sender.account.flood_mark(); mark != nullptr && sender.stream == 0)
    mark->set(write.call.caller, Duration::micros(2 * failures.longest_timeout.us));
  failures.last = failures.marked = now;
  note_overload(now);
  ++overload_.refused_writes;
  return true;
}

void WriteQueue::push(PendingWrite write) {
  const auto position = lines_.push(sender_of(write), writes_.next_number(), write.cost);
  Duration margin = std::min(Duration::micros(timeout_of(write).us / 50), kRefusalMarginMax);
  // In a line that is too long, each write would be proposed at its last moment, and many would be late.
  if (const auto it = failures_.find(sender_of(write)); it != failures_.end() && it->second.concern(write))
    margin.us = timeout_of(write).us / 4;
  const Instant deadline =
      write.traits.ordered_stream != 0 ? write.deadline + kOrderedOutageMax : write.deadline - margin;
  writes_.add({write.call, deadline, std::move(write), position});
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
  const auto it = writes_.find(lines_.next_line().front());
  last_cost_ = it->second.write.cost;
  lines_.charge_line(last_cost_);
  owed_to_lines_ -= std::min(owed_to_lines_, last_cost_);
  return it;
}

void WriteQueue::forget_failures(Instant now) {
  std::erase_if(failures_, [&](const auto& line) {
    const auto& [sender, failures] = line;
    const bool is_over =
        now - failures.last > kLongWait || now - failures.floods_since.value_or(now) > kFloodLastsMax;
    if (is_over || now - failures.marked > kFloodMarkLasts) clear_mark(sender);
    return is_over;
  });
}

void WriteQueue::clear_mark(const Sender& sender) {
  if (FloodMark* mark = sender.account.flood_mark()) overload_.refused_writes += mark->clear();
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
  // A closed connection empties its line, and the next one may get its account.
  if (lines_.size_of(sender_of(write)) == 0)
    failures_.erase(sender_of(write));
  else if (now - write.added >= kCancelledLate)
    note_failure(write, now);
  return true;
}

PendingWrite WriteQueue::remove(WaitingCalls<Item>::Iterator it) {
  const Sender sender = sender_of(it->second.write);
  lines_.erase(sender, it->second.position);
  if (!failures_.empty() && lines_.size_of(sender) == 0) clear_mark(sender);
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
