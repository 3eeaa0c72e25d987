// RevisionSizes knows how many rows each revision has. The rows themselves cannot show that the last ones of
// a transaction are missing. Only revisions with several rows take memory, until they are compacted.
//
// Pure; owned by the keyspace.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>

#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

class RevisionSizes {
 public:
  /// Rows must come in the order of their revisions.
  void add(const Revision& row, int64_t compacted) {
    if (!last_rows_.empty() && last_rows_.front().main < compacted) forget_before(compacted);
    if (row.sub == 0) return;
    if (last_rows_.empty() || last_rows_.back().main != row.main) last_rows_.emplace_back();
    last_rows_.back() = row;
  }
  /// For a revision that exists and is not compacted.
  [[nodiscard]] int64_t rows_of(int64_t main) const {
    const auto last = std::ranges::lower_bound(last_rows_, main, {}, &Revision::main);
    return last != last_rows_.end() && last->main == main ? last->sub + 1 : 1;
  }

 private:
  void forget_before(int64_t main) {
    last_rows_.erase(last_rows_.begin(), std::ranges::lower_bound(last_rows_, main, {}, &Revision::main));
  }

  std::deque<Revision> last_rows_;
};

}  // namespace rallypoint::mvcc
