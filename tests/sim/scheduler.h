// Scheduler: virtual time. Actions run one after the other in the order of their moments; actions of one
// moment run in the order in which they were asked for, so that a run depends on its seed alone.
//
// A long run has billions of actions. So they are stored in slots that are used again, and the heap moves only
// pointers to them.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <new>
#include <utility>
#include <vector>

#include "raft/base/units.h"

namespace rallypoint::sim {

constexpr Duration operator+(Duration a, Duration b) {
  return {a.us + b.us};
}

class Scheduler {
 public:
  using Action = std::function<void()>;

  [[nodiscard]] Instant now() const { return now_; }
  [[nodiscard]] uint64_t actions_run() const { return actions_run_; }

  template <class Callable>
  void after(Duration delay, Callable action) {
    if constexpr (sizeof(Callable) > kSlotBytes) {
      after(delay, [large = std::make_unique<Callable>(std::move(action))] { (*large)(); });
    } else {
      Slot& slot = enqueue(now_ + delay);
      new (slot.bytes) Callable(std::move(action));
      slot.run = [](void* stored) { (*static_cast<Callable*>(stored))(); };
      slot.destroy = [](void* stored) { static_cast<Callable*>(stored)->~Callable(); };
    }
  }

  /// Runs the next action unless it lies beyond `end`; then time becomes `end` and false is returned.
  bool run_one(Instant end) {
    if (heap_.empty() || heap_.front().at > end) {
      now_ = end;
      return false;
    }
    Slot& slot = *heap_.front().slot;
    now_ = heap_.front().at;
    std::pop_heap(heap_.begin(), heap_.end(), IsLater());
    heap_.pop_back();
    ++actions_run_;
    slot.run(slot.bytes);
    slot.clear();
    free_.push_back(&slot);
    return true;
  }

 private:
  /// Holds a Raft message and its address. A larger action costs an allocation.
  static constexpr size_t kSlotBytes = 368;

  struct Slot {
    Slot() = default;
    Slot(const Slot&) = delete;
    Slot& operator=(const Slot&) = delete;
    ~Slot() { clear(); }
    void clear() {
      if (destroy != nullptr) std::exchange(destroy, nullptr)(bytes);
    }

    void (*run)(void*) = nullptr;
    void (*destroy)(void*) = nullptr;  ///< null while the slot is free
    alignas(std::max_align_t) std::byte bytes[kSlotBytes];
  };
  struct Item {
    Instant at;
    uint64_t order;
    Slot* slot;
  };
  struct IsLater {
    bool operator()(const Item& a, const Item& b) const { return a.at != b.at ? a.at > b.at : a.order > b.order; }
  };

  Slot& enqueue(Instant at) {
    if (free_.empty()) free_.push_back(&slots_.emplace_back());
    Slot* const slot = free_.back();
    free_.pop_back();
    heap_.push_back({at, next_order_++, slot});
    std::push_heap(heap_.begin(), heap_.end(), IsLater());
    return *slot;
  }

  std::deque<Slot> slots_;
  std::vector<Slot*> free_;
  std::vector<Item> heap_;
  Instant now_;
  uint64_t next_order_ = 0;
  uint64_t actions_run_ = 0;
};

}  // namespace rallypoint::sim
