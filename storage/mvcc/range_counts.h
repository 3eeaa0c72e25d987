// RangeCounts remembers how many keys the rest of a list had after its latest pages.
//
// Each page must state the count of its whole range, at the revision of the list. KeyTree counts slowly when
// many keys have come or gone since then. But a count at a past revision never changes, so a page only has to
// count the keys between its own end and that of another page.
//
// Pure; owned by the keyspace. No answer depends on what it holds.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <string_view>
#include <utility>

#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

class RangeCounts {
 public:
  /// Just before `view`, so many keys of [from, range_end) existed.
  struct Count {
    Revision view;
    std::string from, range_end;
    int64_t keys = 0;
  };

  /// No change before the view may be still to come.
  void add(Count count) {
    if (count.from.size() + count.range_end.size() > kKeyBytesMax) return;
    if (counts_.size() == kCountsMax) counts_.pop_front();
    counts_.push_back(std::move(count));
  }

  /// The count of this view and end that begins last at or before `from`, or else first after it. Null if
  /// there is none. Valid until the next add().
  [[nodiscard]] const Count* nearest(const Revision& view, std::string_view from,
                                     std::string_view range_end) const {
    const Count *before = nullptr, *after = nullptr;
    for (const Count& count : counts_) {
      if (count.view != view || count.range_end != range_end) continue;
      if (count.from <= from) {
        if (before == nullptr || before->from < count.from) before = &count;
      } else if (after == nullptr || count.from < after->from) {
        after = &count;
      }
    }
    return before != nullptr ? before : after;
  }

 private:
  /// A list counts its whole rest again if so many pages of other lists came since its last one, or if its
  /// keys are longer than this.
  static constexpr size_t kCountsMax = 256, kKeyBytesMax = 8192;

  std::deque<Count> counts_;  ///< the oldest first
};

}  // namespace rallypoint::mvcc
