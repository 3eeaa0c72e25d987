// DeadlineHeap: which of many things is due next. Each thing knows its own place in the heap, so that it can be taken out
// in O(log n) and nothing stale is ever kept: a heap with lazy deletion grows with every lease that is granted for a year
// and revoked at once. 16 bytes per thing; the place is kept by its owner.
//
// Pure. Equal deadlines come out in the order of Traits::order, so what comes next does not depend on what was done before.
#pragma once

#include <cstdint>
#include <queue>
#include <utility>
#include <vector>

#include "raft/base/check.h"
#include "raft/base/units.h"

namespace rallypoint::lease {

/// `Traits::place(T&)` gives a reference to the thing's uint32_t, kNowhere = not in the heap; `Traits::order(const T&)` something that
/// no other thing has.
template <class T, class Traits>
class DeadlineHeap {
 public:
  static constexpr uint32_t kNowhere = UINT32_MAX;

  [[nodiscard]] bool empty() const { return items_.empty(); }
  [[nodiscard]] size_t size() const { return items_.size(); }
  [[nodiscard]] Instant next() const { return items_.front().at; }
  [[nodiscard]] T& top() const { return *items_.front().what; }

  /// `what` must not be in the heap.
  void push(Instant at, T& what) {
    RALLY_CHECK(Traits::place(what) == kNowhere && items_.size() < kNowhere, "place", Traits::place(what), "size", items_.size());
    items_.push_back({at, &what});
    rise(items_.size() - 1);
  }
  /// Nothing if it is not there.
  void erase(T& what) {
    const uint32_t place = std::exchange(Traits::place(what), kNowhere);
    if (place == kNowhere) return;
    const Item last = items_.back();
    items_.pop_back();
    if (last.what != &what) {
      items_[place] = last;
      sink(rise(place));
    }
    if (items_.size() * 4 < items_.capacity() && items_.capacity() > 1024) items_.shrink_to_fit();
  }
  /// Adds `what`, or changes its time.
  void schedule(T& what, Instant at) {
    if (Traits::place(what) == kNowhere) return push(at, what);
    items_[Traits::place(what)].at = at;
    sink(rise(Traits::place(what)));
  }
  /// Visits what is due at `now`, in order, until `visit` returns false.
  template <class Visit>
  void visit_due(Instant now, const Visit& visit) const {
    const auto is_later = [this](size_t a, size_t b) { return is_before(items_[b], items_[a]); };
    std::priority_queue<size_t, std::vector<size_t>, decltype(is_later)> places(is_later);
    const auto add = [&](size_t place) {
      if (place < items_.size() && items_[place].at <= now) places.push(place);
    };
    for (add(0); !places.empty();) {
      const size_t place = places.top();
      places.pop();
      if (!visit(*items_[place].what)) return;
      add(2 * place + 1);
      add(2 * place + 2);
    }
  }
  void clear() {
    for (const Item& item : items_) Traits::place(*item.what) = kNowhere;
    items_ = {};
  }

 private:
  struct Item {
    Instant at;
    T* what = nullptr;
  };
  static bool is_before(const Item& a, const Item& b) { return a.at != b.at ? a.at < b.at : Traits::order(*a.what) < Traits::order(*b.what); }
  size_t rise(size_t place) {
    const Item item = items_[place];
    for (size_t above; place > 0 && is_before(item, items_[above = (place - 1) / 2]); place = above) set(place, items_[above]);
    return set(place, item);
  }
  size_t sink(size_t place) {
    const Item item = items_[place];
    for (size_t below; (below = place * 2 + 1) < items_.size(); place = below) {
      if (below + 1 < items_.size() && is_before(items_[below + 1], items_[below])) ++below;
      if (!is_before(items_[below], item)) break;
      set(place, items_[below]);
    }
    return set(place, item);
  }
  size_t set(size_t place, const Item& item) {
    items_[place] = item;
    Traits::place(*item.what) = static_cast<uint32_t>(place);
    return place;
  }

  std::vector<Item> items_;
};

}  // namespace rallypoint::lease
