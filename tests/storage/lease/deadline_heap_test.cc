#include "storage/lease/deadline_heap.h"

#include <gtest/gtest.h>

#include <deque>
#include <map>

#include "raft/base/random.h"

namespace rallypoint::lease {
namespace {

struct Thing {
  int number = 0;
  int64_t due = 0;
  uint32_t place = UINT32_MAX;
};
struct ThingTraits {
  static uint32_t& place(Thing& thing) { return thing.place; }
  static int order(const Thing& thing) { return thing.number; }
};
using Heap = DeadlineHeap<Thing, ThingTraits>;

TEST(DeadlineHeap, DoesWhatAScanWouldDo) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    SCOPED_TRACE(seed);
    Random random(seed);
    std::deque<Thing> things(60);
    for (int i = 0; Thing& thing : things) thing.number = i++;
    Heap heap;
    for (int step = 0; step < 3000; ++step) {
      Thing& thing = things[random.below(things.size())];
      const auto due = static_cast<int64_t>(random.below(50));
      switch (random.below(4)) {
        case 0:
        case 1:
          if (thing.place != Heap::kNowhere) break;
          thing.due = due;
          heap.push({due}, thing);
          break;
        case 2: heap.erase(thing); break;
        case 3:
          thing.due = due;
          heap.schedule(thing, {due});
          break;
      }
      std::pair first(INT64_MAX, 0);
      size_t inside = 0;
      for (const Thing& one : things) {
        if (one.place == Heap::kNowhere) continue;
        ++inside;
        first = std::min(first, std::pair(one.due, one.number));
      }
      ASSERT_EQ(heap.size(), inside);
      if (inside == 0) continue;
      ASSERT_EQ(heap.next().us, first.first);
      ASSERT_EQ(heap.top().number, first.second) << "equal ones by their order";
    }
    heap.clear();
    for (const Thing& thing : things) ASSERT_EQ(thing.place, Heap::kNowhere);
  }
}

}  // namespace
}  // namespace rallypoint::lease
