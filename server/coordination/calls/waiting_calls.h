// WaitingCalls: requests that wait for something, numbered in order of arrival. A request is found by its
// number, by its call or by its deadline in logarithmic time, so that cancelling or expiring one of many
// does not visit the others.
//
// Most requests end before the next tick. So a request enters the indexes by call and by deadline only when
// one of them is used.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <utility>

#include "server/common/protocol/api.h"

namespace rallypoint::server {

using CallKey = std::pair<ReplySink*, uint64_t>;
inline CallKey call_key(const Call& call) {
  return {call.sink, call.token};
}

/// `Item` has `Call call`, which never changes, and `Instant deadline`, which only set_deadline() changes.
template <class Item>
class WaitingCalls {
 public:
  using Iterator = typename std::map<uint64_t, Item>::iterator;
  explicit WaitingCalls(uint64_t first_number = 1) : next_number_(first_number) {}

  /// Returns the number of the item.
  uint64_t add(Item item) {
    items_.emplace_hint(items_.end(), next_number_, std::move(item));
    return next_number_++;
  }
  /// Removes the item and returns it.
  Item take(Iterator it) {
    if (it->first < indexed_below_) {
      by_call_.erase({call_key(it->second.call), it->first});
      by_deadline_.erase({it->second.deadline, it->first});
    }
    return std::move(items_.extract(it).mapped());
  }
  /// Removes all items of the call.
  void cancel(const Call& call) {
    for (auto it = find_call(call); it != end(); it = find_call(call)) take(it);
  }
  /// The oldest item of the call, or end().
  Iterator find_call(const Call& call) {
    update_indexes();
    const auto it = by_call_.lower_bound({call_key(call), 0});
    return it != by_call_.end() && it->first == call_key(call) ? find(it->second) : end();
  }
  /// The item with the earliest deadline if that is `now` or earlier, else end().
  Iterator find_expired(Instant now) {
    update_indexes();
    if (by_deadline_.empty() || now < by_deadline_.begin()->first) return end();
    return find(by_deadline_.begin()->second);
  }
  void set_deadline(Iterator it, Instant deadline) {
    if (by_deadline_.erase({it->second.deadline, it->first}) != 0) by_deadline_.emplace(deadline, it->first);
    it->second.deadline = deadline;
  }

  Iterator begin() { return items_.begin(); }
  Iterator end() { return items_.end(); }
  Iterator find(uint64_t number) { return items_.find(number); }
  Iterator lower_bound(uint64_t number) { return items_.lower_bound(number); }
  [[nodiscard]] bool empty() const { return items_.empty(); }
  [[nodiscard]] size_t size() const { return items_.size(); }
  /// The number that the next item gets.
  [[nodiscard]] uint64_t next_number() const { return next_number_; }

 private:
  void update_indexes() {
    for (auto it = lower_bound(indexed_below_); it != end(); ++it) {
      by_call_.emplace(call_key(it->second.call), it->first);
      by_deadline_.emplace(it->second.deadline, it->first);
    }
    indexed_below_ = next_number_;
  }

  std::map<uint64_t, Item> items_;
  uint64_t next_number_;
  uint64_t indexed_below_ = 0;  ///< exactly the items with lower numbers are in both indexes
  std::set<std::pair<CallKey, uint64_t>> by_call_;
  std::set<std::pair<Instant, uint64_t>> by_deadline_;
};

}  // namespace rallypoint::server
