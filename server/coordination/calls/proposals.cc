#include "server/coordination/calls/proposals.h"

#include <algorithm>
#include <bit>
#include <iterator>
#include <utility>

#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {
/// What a waiting write takes in memory besides its command.
constexpr size_t kWriteOverhead = 320;
/// A larger command that the log lacks may still be on a slow link, where copies would delay it further. It
/// is repeated after 1, 2, 4 and then every kRetryPeriodsMax periods.
constexpr size_t kLargeCommandBytes = 16 << 10;
constexpr uint32_t kRetryPeriodsMax = 8;
constexpr Duration kLateProposal = Duration::millis(100);
/// If all writes in a full window have timed out, they may be lost. Then one more is proposed this often.
constexpr Duration kWindowProbeInterval = Duration::millis(500);

/// While the first try of a write waited here, its client may have repeated it at another member, and that
/// answer may have been dropped since. The state checks this only for writes that were sent before.
void mark_as_sent_before(Bytes& encoded, Duration waited) {
  const auto mark = [waited](auto& write) {
    if (write.answered_below() == 0 || write.first_sent_us() != 0) return false;
    write.set_first_sent_us(static_cast<uint64_t>(std::max<int64_t>(waited.us, 1)));
    return true;
  };
  pb::Command command;
  if (!command.ParseFromArray(encoded.data(), static_cast<int>(encoded.size()))) return;
  if ((command.has_v3_write() && mark(*command.mutable_v3_write())) ||
      (command.has_rally_write() && mark(*command.mutable_rally_write())))
    encoded = Bytes(command.SerializeAsString());
}
}  // namespace

void Proposals::add(Call call, Kind kind, std::string body, Instant deadline, WriteTraits traits) {
  Charge charge(call.account, Pool::kWaiting, body.size() + kWriteOverhead);
  Write write{call, kind, Bytes(std::move(body)), std::move(charge), deadline, now_, traits};
  if (traits.priority == WritePriority::kUrgent && !count_as_urgent(write))
    write.traits.priority = WritePriority::kNormal;
  if (kind == Kind::kInternal || kind == Kind::kRenewals || write.traits.priority != WritePriority::kNormal) {
    writes_.add(std::move(write));
  } else if (queue_.is_empty() && window_.has_room()) {
    release(std::move(write), /*uses_reserve=*/false);
  } else if (window_.has_reserve_for(write.cost) && !queue_.has_others_like(write)) {
    release(std::move(write), /*uses_reserve=*/true);
  } else {
    window_.on_full();
    queue_.push(std::move(write), window_.is_advancing(now_));
  }
}

void Proposals::add_once(std::string body) {
  add({}, Kind::kInternal, std::move(body), kNever);
  std::prev(writes_.end())->second.once = true;
}

bool Proposals::count_as_urgent(const Write& write) {
  uint64_t& cost = urgent_costs_[write.call.account];
  if (cost >= kUrgentCostMax) return false;
  cost += write.cost;
  return true;
}

void Proposals::release(Write write, bool uses_reserve) {
  released_at_ = now_;
  window_.add(writes_.next_number(), write.cost, uses_reserve);
  writes_.add(std::move(write));
}

void Proposals::release_queued(Instant now) {
  const auto must_probe = [&] { return writes_.empty() && now - released_at_ >= kWindowProbeInterval; };
  while (!queue_.is_empty() && (window_.has_room() || must_probe()))
    release(queue_.pop(now), /*uses_reserve=*/false);
}

Proposals::Waiter Proposals::end(const Write& write) {
  if (write.kind != Kind::kInternal) durations_.add(now_ - write.added);
  if (write.traits.priority == WritePriority::kUrgent) {
    auto& cost = urgent_costs_[write.call.account];
    cost -= write.cost;
    if (cost == 0) urgent_costs_.erase(write.call.account);
  }
  return {write.call, write.kind, write.traits.is_retried};
}

std::vector<Bytes> Proposals::take(Instant now) {
  std::vector<Bytes> commands;
  if (incarnation_ == 0) return commands;
  release_queued(now);
  uint64_t newest = 0;
  const auto propose = [&](WaitingCalls<Write>::Iterator it) {
    Write& write = it->second;
    if (write.traits.is_retried && (write.proposed || now - write.added >= kLateProposal))
      mark_as_sent_before(write.command, now - write.added);
    if (!std::exchange(write.proposed, true)) {
      if (!write.once) newest = it->first;
      // Protobuf messages concatenate: the origin is put before the body.
      pb::Command origin;
      origin.set_node(self_.value());
      origin.set_incarnation(incarnation_);
      origin.set_sequence(it->first);
      origin.set_caller(
          static_cast<uint64_t>(write.kind == Kind::kInternal ? auth::Caller::kMember : write.call.caller));
      origin.set_low_water(writes_.begin()->first);
      std::string command;
      command.reserve(48 + write.command.size());
      origin.AppendToString(&command);
      command.append(write.command.view());
      write.command = Bytes(std::move(command));
    }
    commands.push_back(write.command);
    // Whatever is encoded from now on has a higher low water and stands behind it in the log.
    if (write.once)
      end(writes_.take(it));
    else
      to_check_.emplace_back(now, it->first);
  };
  for (const uint64_t sequence : std::exchange(lost_, {}))
    if (const auto it = writes_.find(sequence); it != writes_.end()) propose(it);
  for (auto next = writes_.lower_bound(propose_from_); next != writes_.end();) propose(next++);
  propose_from_ = writes_.next_number();
  if (newest != 0) window_.on_proposed(newest, now);
  if (!queue_.is_empty()) window_.on_full();
  return commands;
}

void Proposals::again() {
  propose_from_ = 1;
  lost_.clear();
  window_.clear();
  to_check_.clear();
  for (auto& [sequence, write] : writes_) write.times_missing = 0;
}

void Proposals::retry(Instant now, Duration retry_after, const std::function<bool(uint64_t)>& is_logged) {
  for (; !to_check_.empty() && to_check_.front().first + retry_after < now; to_check_.pop_front()) {
    const auto it = writes_.find(to_check_.front().second);
    if (it == writes_.end() || is_logged(it->first)) continue;
    const uint32_t times = ++it->second.times_missing;
    if (it->second.charge.bytes() < kLargeCommandBytes || std::has_single_bit(times) ||
        times % kRetryPeriodsMax == 0)
      lost_.push_back(it->first);
    else
      to_check_.emplace_back(now, it->first);
  }
}

std::optional<Proposals::Waiter> Proposals::finish(uint64_t sequence) {
  window_.on_write_applied(sequence, now_);
  const auto it = writes_.find(sequence);
  if (it == writes_.end()) return std::nullopt;
  return end(writes_.take(it));
}

bool Proposals::withdraw(const Call& call, Kind kind) {
  if (queue_.withdraw(call, kind, now_)) return true;
  // If the writes run out of time in the socket and not here, only their cancels show that.
  if (const auto it = writes_.find_call(call);
      it != writes_.end() && it->second.kind == kind && window_.is_advancing(now_))
    queue_.note_cancel(it->second, now_);
  return false;
}

bool Proposals::withdraw_unproposed(const Call& call, Kind kind) {
  if (queue_.withdraw(call, kind, now_)) return true;
  const auto it = writes_.find_call(call);
  if (it == writes_.end() || it->second.kind != kind || it->second.proposed) return false;
  end(writes_.take(it));
  return true;
}

void Proposals::refuse_late(Instant now, const std::function<void(const Waiter&)>& refused) {
  queue_.forget_failures(now, window_.is_advancing(now));
  if (!window_.is_advancing(now)) return;
  while (const auto write = queue_.take_refused(now, window_.delay())) refused(end(*write));
}

void Proposals::expire(Instant now, const std::function<bool(const Waiter&, bool)>& late) {
  while (const auto write = queue_.take_expired(now)) late(end(*write), /*proposed=*/false);
  for (auto it = writes_.find_expired(now); it != writes_.end(); it = writes_.find_expired(now)) {
    if (late({it->second.call, it->second.kind}, it->second.proposed))
      writes_.set_deadline(it, kNever);
    else
      end(writes_.take(it));
  }
}

void Proposals::finish_if(const std::function<bool(uint64_t)>& is_applied,
                          const std::function<void(const Waiter&)>& ended) {
  window_.clear();
  for (auto it = writes_.begin(); it != writes_.end();) {
    const auto write = it++;
    if (is_applied(write->first)) ended(end(writes_.take(write)));
  }
}

}  // namespace rallypoint::server
