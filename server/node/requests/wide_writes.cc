#include "server/node/requests/wide_writes.h"

#include <algorithm>
#include <utility>

#include "server/node/requests/step_pause.h"

namespace rallypoint::server {
namespace {

/// What a waiting write takes in memory besides its command.
constexpr size_t kWideWriteOverhead = 512;
/// A quiet loop notices the end of a pause only at its next tick. So this much of the time since the last
/// pause counts towards the next ones; otherwise even the cheapest wide write would take a whole tick.
constexpr Duration kPauseCreditMax = Duration::millis(10);

/// Adds up what the compares and deletes of a write visit, and stops as soon as the write is wide.
struct WriteWidth {
  const mvcc::Keyspace& keyspace;
  mvcc::Keyspace::Cost total = {};

  [[nodiscard]] bool is_wide() const {
    return total.keys > WideWrites::kNarrowKeysMax || total.bytes > WideWrites::kNarrowBytesMax;
  }
  void add(const std::string& key, const std::string& range_end, bool reads_values) {
    if (is_wide() || (range_end.empty() && !reads_values)) return;
    etcdserverpb::RangeRequest range;
    range.set_key(key);
    range.set_range_end(range_end);
    range.set_count_only(!reads_values);
    const auto cost = keyspace.cost_of(range, WideWrites::kNarrowKeysMax - total.keys);
    total.keys += cost.keys;
    total.bytes += cost.bytes;
  }
  void add(const etcdserverpb::DeleteRangeRequest& request) {
    add(request.key(), request.range_end(), false);
  }
  void add(const etcdserverpb::TxnRequest& txn) {
    for (const etcdserverpb::Compare& compare : txn.compare())
      add(compare.key(), compare.range_end(), compare.target() == etcdserverpb::Compare::VALUE);
    for (const auto* branch : {&txn.success(), &txn.failure()}) {
      for (const etcdserverpb::RequestOp& operation : *branch) {
        if (operation.has_request_delete_range()) add(operation.request_delete_range());
        if (operation.has_request_txn()) add(operation.request_txn());
      }
    }
  }
};

}  // namespace

bool WideWrites::is_wide(const etcdserverpb::TxnRequest& write, const mvcc::Keyspace& keyspace) {
  WriteWidth width{keyspace};
  width.add(write);
  return width.is_wide();
}

void WideWrites::add(const Call& call, std::string command, Instant deadline, Instant now,
                     WriteTraits traits) {
  Charge charge(call.account, Pool::kWaiting, command.size() + kWideWriteOverhead);
  const Instant urgent_at = now + Duration::micros((deadline - now).us / 2);
  const auto queued = queue_.push(call, writes_.next_number());
  writes_.add({call, std::move(command), urgent_at, deadline, std::move(charge), traits, queued});
}

uint64_t WideWrites::add_cold(const Call& call, std::string command, Instant deadline,
                              std::weak_ptr<mvcc::EngineRead> load, WriteTraits traits) {
  Charge charge(call.account, Pool::kWaiting, command.size() + kWideWriteOverhead);
  return writes_.add({call, std::move(command), deadline, deadline, std::move(charge), traits, std::nullopt,
                      std::move(load)});
}

void WideWrites::on_loaded(uint64_t number) {
  const auto it = writes_.find(number);
  if (it == writes_.end()) return;
  Write write = remove(it);
  proposals_.add(write.call, Proposals::Kind::kV3, std::move(write.command), write.fails_at, write.traits);
}

WideWrites::Write WideWrites::remove(WaitingCalls<Write>::Iterator it) {
  if (const auto& queued = it->second.queued) queue_.erase(it->second.call, *queued);
  if (const auto load = it->second.load.lock()) load->cancel();
  if (it->second.is_urgent) --urgent_writes_;
  return writes_.take(it);
}

void WideWrites::cancel(const Call& call) {
  if (const auto it = writes_.find_call(call); it != writes_.end()) remove(it);
}

std::vector<Call> WideWrites::take_expired(Instant now) {
  std::vector<Call> expired;
  for (auto it = writes_.find_expired(now); it != writes_.end(); it = writes_.find_expired(now)) {
    if (!it->second.queued || std::exchange(it->second.is_urgent, true)) {
      expired.push_back(remove(it).call);
    } else {
      ++urgent_writes_;
      writes_.set_deadline(it, it->second.fails_at);
    }
  }
  return expired;
}

bool WideWrites::is_due(Instant now) {
  if (!queue_.has_ready() || (now < paused_until_ && urgent_writes_ == 0)) return false;
  return !proposed_ || !proposals_.has(*proposed_, Proposals::Kind::kV3);
}

void WideWrites::propose_if_due(Instant now) {
  if (!is_due(now)) return;
  Write write = remove(writes_.find(queue_.next_line().front()));
  proposed_ = write.call;
  write.traits.priority = WritePriority::kImmediate;  // All other wide writes wait for it.
  proposals_.add(write.call, Proposals::Kind::kV3, std::move(write.command), write.fails_at, write.traits);
}

void WideWrites::on_applied(Instant from, Instant to) {
  if (!proposed_ || proposals_.has(*proposed_, Proposals::Kind::kV3)) return;
  proposed_.reset();
  const Instant pause_begins = std::clamp(paused_until_, Instant{to.us - kPauseCreditMax.us}, to);
  paused_until_ = pause_begins + pause_after_step(to - from);
}

}  // namespace rallypoint::server
