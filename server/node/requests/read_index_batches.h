// ReadIndexBatches: linearizable reads that wait for a read index (Raft thesis 6.4).
//
//   new --start_batch()--> unconfirmed --confirm()--> confirmed --index applied--> take_ready()
//    ^                          |
//    +------ retry_batch() -----+
//
// One batch is unconfirmed at a time, and the reads that arrive meanwhile share the next one. A batch id is
// never reused, so a late confirmation cannot serve a newer read (etcd#20418).
//
// Owned by the node loop, single-threaded.
#pragma once

#include <algorithm>
#include <cstdint>
#include <limits>
#include <map>
#include <optional>
#include <utility>
#include <vector>

#include "raft/base/units.h"
#include "server/coordination/calls/waiting_calls.h"

namespace rallypoint::server {

/// `Read` has `Call call` and `Instant deadline`.
template <class Read>
class ReadIndexBatches {
 public:
  /// A poll may wait up to kPollInterval for other reads to share its batch.
  void add(Read read, bool is_poll = false) {
    has_urgent_read_ |= !is_poll;
    reads_.add(std::move(read));
  }

  /// Puts all new reads into a batch. Returns the id under which to request its read index, or 0 if no batch
  /// is due.
  uint64_t start_batch(Instant now) {
    if (reads_.lower_bound(batched_below_) == reads_.end()) return 0;
    if (!has_urgent_read_ && now < last_started_ + kPollInterval) return 0;
    for (const auto& [id, batch] : batches_)
      if (!batch.index && now < batch.started + kOverlapAfter) return 0;
    has_urgent_read_ = false;
    last_started_ = now;
    batches_.emplace(next_id_, Batch{batched_below_, reads_.next_number(), now, std::nullopt});
    batched_below_ = reads_.next_number();
    return next_id_++;
  }

  /// Records the read index of a batch, and returns how long it took. Unknown ids are ignored.
  std::optional<Duration> confirm(uint64_t id, Index index, Instant now) {
    const auto it = batches_.find(id);
    if (it == batches_.end()) return std::nullopt;
    it->second.index = index;
    return now - it->second.started;
  }

  /// Moves the reads of a batch into the next one. Unknown ids are ignored.
  void retry_batch(uint64_t id) {
    const auto it = batches_.find(id);
    if (it == batches_.end()) return;
    batched_below_ = std::min(batched_below_, it->second.first);
    has_urgent_read_ = true;
    batches_.erase(it);
  }

  /// Retries the batches that were not confirmed within `retry_after`.
  void retry_overdue(Instant now, Duration retry_after) {
    for (auto it = batches_.begin(); it != batches_.end();) {
      const auto& [id, batch] = *it++;
      if (batch.index || now <= batch.started + retry_after) continue;
      ++overdue_batches_;
      retry_batch(id);
    }
  }

  /// Removes and returns up to kReadyMax reads whose read index has been applied.
  std::vector<Read> take_ready(Index applied) {
    std::erase_if(batches_, [&](const auto& entry) {
      const Batch& batch = entry.second;
      if (!batch.index || applied < *batch.index) return false;
      // A read index is valid for every read that arrived before it was requested.
      ready_below_ = std::max(ready_below_, batch.end);
      return true;
    });
    std::vector<Read> ready;
    while (has_ready() && ready.size() < kReadyMax) ready.push_back(reads_.take(reads_.begin()));
    return ready;
  }

  /// Removes and returns the reads whose deadline has passed.
  std::vector<Read> take_expired(Instant now) {
    std::vector<Read> expired;
    for (auto it = reads_.find_expired(now); it != reads_.end(); it = reads_.find_expired(now))
      expired.push_back(reads_.take(it));
    // A member that applies nothing would otherwise keep the batches of all its expired reads.
    const uint64_t oldest = reads_.empty() ? reads_.next_number() : reads_.begin()->first;
    if (!expired.empty())
      std::erase_if(batches_,
                    [&](const auto& entry) { return entry.second.index && entry.second.end <= oldest; });
    return expired;
  }

  /// Drops the reads of the call.
  void cancel(const Call& call) { reads_.cancel(call); }

  [[nodiscard]] bool is_empty() const { return reads_.empty() && batches_.empty(); }
  /// True if take_ready() has left reads for its next call.
  [[nodiscard]] bool has_ready() { return !reads_.empty() && reads_.begin()->first < ready_below_; }
  /// How many batches retry_overdue() has retried.
  [[nodiscard]] uint64_t overdue_batches() const { return overdue_batches_; }

 private:
  struct Batch {
    uint64_t first = 0, end = 0;  ///< the numbers of its reads in reads_
    Instant started;
    std::optional<Index> index;  ///< set when the batch is confirmed
  };
  /// Distant members confirm late. After this time the next batch starts anyway.
  static constexpr Duration kOverlapAfter = Duration::millis(5);
  /// Ten thousand polls a second would use a whole core if each had its own batch.
  static constexpr Duration kPollInterval = Duration::millis(8);
  /// After an outage very many reads become ready at once. The rest waits for the next turn.
  static constexpr size_t kReadyMax = 512;

  WaitingCalls<Read> reads_;
  uint64_t batched_below_ = 0;    ///< reads with lower numbers are in a batch
  uint64_t ready_below_ = 0;      ///< reads with lower numbers may be executed
  bool has_urgent_read_ = false;  ///< one of the new reads is not a poll
  Instant last_started_{std::numeric_limits<int64_t>::min() / 2};
  std::map<uint64_t, Batch> batches_;
  uint64_t next_id_ = 1;
  uint64_t overdue_batches_ = 0;
};

}  // namespace rallypoint::server
