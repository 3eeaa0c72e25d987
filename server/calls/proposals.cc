#include "server/calls/proposals.h"

#include <algorithm>
#include <bit>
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

uint64_t Proposals::add(Call call, Kind kind, std::string body, Instant deadline) {
  Charge charge(call.account, Pool::kWaiting, body.size() + kWriteOverhead);
  return writes_.add({call, kind, Bytes(std::move(body)), std::move(charge), deadline, now_});
}

void Proposals::add_once(std::string body) {
  writes_.find(add({}, Kind::kInternal, std::move(body), kNever))->second.once = true;
}

Proposals::Waiter Proposals::end(WaitingCalls<Write>::Iterator it) {
  const Write write = writes_.take(it);
  if (write.kind != Kind::kInternal) durations_.add(now_ - write.added);
  if (write.proposed && write.is_bulk()) proposed_bulk_bytes_ -= write.charge.bytes();
  return {write.call, write.kind};
}

std::vector<Bytes> Proposals::take(Instant now) {
  std::vector<Bytes> commands;
  if (incarnation_ == 0) return commands;
  const auto propose = [&](WaitingCalls<Write>::Iterator it) {
    Write& write = it->second;
    // A bulk write that has not been proposed is withdrawn when its client goes.
    if (write.proposed || (!write.is_bulk() && now - write.added >= kLateProposal))
      mark_as_sent_before(write.command, now - write.added);
    if (!std::exchange(write.proposed, true)) {
      if (write.is_bulk()) proposed_bulk_bytes_ += write.charge.bytes();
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
      end(it);
    else
      to_check_.emplace_back(now, it->first);
  };
  for (const uint64_t sequence : std::exchange(lost_, {}))
    if (const auto it = writes_.find(sequence); it != writes_.end()) propose(it);
  for (auto next = writes_.lower_bound(propose_from_); next != writes_.end();) {
    const auto it = next++;
    if (it->second.is_bulk() && !it->second.proposed)
      held_.emplace_back(now + Duration::micros((it->second.deadline - now).us / 2), it->first);
    else
      propose(it);
  }
  propose_from_ = writes_.next_number();
  for (; can_release_bulk() || (!held_.empty() && held_.front().first <= now); held_.pop_front())
    if (const auto it = writes_.find(held_.front().second); it != writes_.end()) propose(it);
  return commands;
}

bool Proposals::withdraw_bulk(const Call& call) {
  const auto it = writes_.find_call(call);
  if (it == writes_.end() || it->second.proposed || !it->second.is_bulk()) return false;
  end(it);
  return true;
}

void Proposals::again() {
  propose_from_ = 1;
  lost_.clear();
  held_.clear();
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
  const auto it = writes_.find(sequence);
  if (it == writes_.end()) return std::nullopt;
  return end(it);
}

void Proposals::expire(Instant now, const std::function<bool(const Waiter&, bool)>& late) {
  for (auto it = writes_.find_expired(now); it != writes_.end(); it = writes_.find_expired(now)) {
    if (late({it->second.call, it->second.kind}, it->second.proposed))
      writes_.set_deadline(it, kNever);
    else
      end(it);
  }
}

void Proposals::finish_if(const std::function<bool(uint64_t)>& is_applied,
                          const std::function<void(const Waiter&)>& ended) {
  for (auto it = writes_.begin(); it != writes_.end();) {
    const auto write = it++;
    if (is_applied(write->first)) ended(end(write));
  }
}

}  // namespace rallypoint::server
