// ReadIndexBatches: reads that wait for a read index. One round is under way at a time and what comes meanwhile shares the next
// (thesis 6.4), so that the cost of a round is shared by more reads the more of them there are. Members far apart answer
// late; then a new round starts every few milliseconds all the same. Readings that are patient (polls) make a round of their
// own only every few milliseconds: ten thousand of them a second, each alone, would cost a core. A round has an id that never repeats in a process;
// one whose answer is lost is asked for again under a new id, so that an old confirmation can never serve a younger read
// (etcd#20418).
//
// Owned by the node loop, single-threaded.
#pragma once

#include <algorithm>
#include <cstdint>
#include <limits>
#include <map>
#include <utility>
#include <vector>

#include "raft/base/units.h"
#include "server/calls/waiting_calls.h"

namespace rallypoint::server {

template <class Reading>  // has `Call call` and `Instant deadline`
class ReadIndexBatches {
 public:
  /// `patient`: it may wait for others, up to kPatientRounds after the round before; alone it need not.
  void add(Reading reading, bool patient = false) {
    urgent_ |= !patient;
    readings_.add(std::move(reading));
  }

  [[nodiscard]] bool is_empty() const { return readings_.empty() && rounds_.empty(); }
  /// A read index must be asked for: everything new waits for it under this id; 0 = nothing new, or not yet.
  uint64_t take(Instant now) {
    if (readings_.lower_bound(asked_below_) == readings_.end() || (!urgent_ && now < last_asked_ + kPatientRounds)) return 0;
    const auto is_under_way = [&](const auto& round) { return !round.second.confirmed && now < round.second.asked + kPatience; };
    if (std::any_of(rounds_.begin(), rounds_.end(), is_under_way)) return 0;
    urgent_ = false;
    last_asked_ = now;
    const uint64_t id = next_++;
    rounds_.emplace(id, Round{asked_below_, readings_.next_number(), now, {}, false});
    asked_below_ = readings_.next_number();
    return id;
  }
  void confirmed(uint64_t id, Index index) {
    if (auto it = rounds_.find(id); it != rounds_.end()) it->second.index = index, it->second.confirmed = true;
  }
  void failed(uint64_t id) {
    auto it = rounds_.find(id);
    if (it == rounds_.end()) return;
    asked_below_ = std::min(asked_below_, it->second.first);
    urgent_ = true;
    rounds_.erase(it);
  }
  /// The readings whose index has been applied, kReadyMax at a time.
  std::vector<Reading> take_ready(Index applied) {
    std::vector<Reading> ready;
    for (auto it = rounds_.begin(); it != rounds_.end();) {
      if (!it->second.confirmed || applied < it->second.index) {
        ++it;
        continue;
      }
      // A read index is valid for every reading that came before it was asked for.
      ready_below_ = std::max(ready_below_, it->second.end);
      it = rounds_.erase(it);
    }
    while (has_ready() && ready.size() < kReadyMax) ready.push_back(readings_.take(readings_.begin()));
    return ready;
  }
  /// True if take_ready() has left some for its next call.
  [[nodiscard]] bool has_ready() { return !readings_.empty() && readings_.begin()->first < ready_below_; }
  /// Asks again for what was not confirmed within `retry_after`.
  void retry(Instant now, Duration retry_after) {
    std::vector<uint64_t> lost;
    for (const auto& [id, round] : rounds_)
      if (!round.confirmed && round.asked + retry_after < now) lost.push_back(id);
    slow_ += lost.size();
    for (uint64_t id : lost) failed(id);
  }
  /// How often that was, since the start.
  [[nodiscard]] uint64_t slow() const { return slow_; }
  /// Takes out what is too old; cheap when nothing is.
  std::vector<Reading> take_expired(Instant now) {
    std::vector<Reading> old;
    for (auto it = readings_.find_expired(now); it != readings_.end(); it = readings_.find_expired(now)) old.push_back(readings_.take(it));
    return old;
  }
  /// Drops the readings of the call.
  void cancel(const Call& call) { readings_.cancel(call); }

 private:
  struct Round {
    uint64_t first = 0, end = 0;  ///< numbers of the readings that it was asked for
    Instant asked;
    Index index;
    bool confirmed = false;
  };
  static constexpr Duration kPatience = Duration::millis(5);
  /// A tick of the node loop (NodeSettings::tick) wakes who waits for it.
  static constexpr Duration kPatientRounds = Duration::millis(8);
  /// After an outage very many readings become ready at once. The rest waits for the next turn.
  static constexpr size_t kReadyMax = 512;
  WaitingCalls<Reading> readings_;
  uint64_t asked_below_ = 0;  ///< readings with lower numbers have a round
  uint64_t ready_below_ = 0;  ///< readings with lower numbers may be served
  bool urgent_ = false;  ///< a reading without a round is not patient
  Instant last_asked_{std::numeric_limits<int64_t>::min() / 2};
  std::map<uint64_t, Round> rounds_;
  uint64_t next_ = 1;
  uint64_t slow_ = 0;
};

}  // namespace rallypoint::server
