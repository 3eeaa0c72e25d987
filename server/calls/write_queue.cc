#include "server/calls/write_queue.h"

#include <algorithm>
#include <utility>

#include "server/obs/logging.h"

namespace rallypoint::server {
namespace {

/// Writes of this size have a line of their own, so that the small ones of their connection overtake them.
constexpr uint64_t kBulkWriteCost = 64 << 10;
constexpr Duration kRefusalMarginMax = Duration::millis(100);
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

void WriteQueue::push(PendingWrite write) {
  const auto position = lines_.push(sender_of(write), writes_.next_number(), write.cost);
  const Duration margin = std::min(Duration::micros(timeout_of(write).us / 50), kRefusalMarginMax);
  writes_.add({write.call, write.deadline - margin, std::move(write), position});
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
  const std::list<uint64_t>& line = lines_.next_line();
  auto it = writes_.find(line.front());
  if (const auto turns = newest_first_.find(sender_of(it->second.write)); turns != newest_first_.end()) {
    it = writes_.find(line.back());
    if (--turns->second == 0) newest_first_.erase(turns);
  }
  last_cost_ = it->second.write.cost;
  lines_.charge_line(last_cost_);
  owed_to_lines_ -= std::min(owed_to_lines_, last_cost_);
  return it;
}

std::optional<PendingWrite> WriteQueue::take_refused(Instant now, Duration delay) {
  if (!is_empty() && now - writes_.begin()->second.write.added >= kLongWait) note_overload(now);
  const Instant soonest = now + delay;
  for (auto it = writes_.find_expired(soonest); it != writes_.end(); it = writes_.find_expired(soonest)) {
    const PendingWrite& write = it->second.write;
    if (write.traits.ordered_stream != 0) {
      writes_.set_deadline(it, soonest + std::max(timeout_of(write), kLongWait));
      continue;
    }
    note_overload(now);
    ++overload_.refused_writes;
    // The limit restores the order soon after a long flood.
    size_t& turns = newest_first_[sender_of(write)];
    turns = std::min(turns, lines_.size_of(sender_of(write)) / 8) + 1;
    return remove(it);
  }
  return std::nullopt;
}

std::optional<PendingWrite> WriteQueue::take_expired(Instant now) {
  const auto it = writes_.find_expired(now);
  if (it == writes_.end()) return std::nullopt;
  return remove(it);
}

bool WriteQueue::withdraw(const Call& call, PendingWrite::Kind kind) {
  const auto it = writes_.find_call(call);
  if (it == writes_.end() || it->second.write.kind != kind) return false;
  remove(it);
  return true;
}

PendingWrite WriteQueue::remove(WaitingCalls<Item>::Iterator it) {
  const Sender sender = sender_of(it->second.write);
  lines_.erase(sender, it->second.position);
  if (!newest_first_.empty() && lines_.size_of(sender) == 0) newest_first_.erase(sender);
  return writes_.take(it).write;
}

bool WriteQueue::has_others_like(const PendingWrite& write) const {
  return lines_.uses_share(sender_of(write));
}

void WriteQueue::note_overload(Instant now) {
  const bool is_new = !is_overloaded(now);
  overload_.seen_at = now;
  if (now < next_look_) return;
  next_look_ = now + kLongWait;
  const Call& busiest = writes_.find(lines_.busiest_line().back())->second.call;
  overload_.user = busiest.user;
  overload_.address = busiest.account.address();
  if (!is_new) return;
  overload_.refused_before = overload_.refused_writes;
  log_warning("clients write more than the cluster can apply; `rallypoint doctor` names the busiest one",
              {{"waiting_writes", uint64_t{size()}}});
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
