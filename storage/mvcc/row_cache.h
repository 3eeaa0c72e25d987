// RowCache: the rows written or read last, so that a hot key's range never touches the engine; and all rows that the
// engine does not hold yet. First in, first out, with a second chance for what was read since. Pure.
//
// Whoever names a row keeps the place that it got here (mvcc::Version does), so finding one is an array access and a comparison.
#pragma once

#include <cstdint>
#include <deque>
#include <vector>

#include "raft/base/bytes.h"
#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

class RowCache {
 public:
  explicit RowCache(size_t bytes_max) : bytes_max_(bytes_max), rows_(1) {}

  /// Returns its place: its own until the row is forgotten here, another one's later.
  uint32_t add(const Revision& revision, const Bytes& row) {
    bytes_ += row.size() + kOverhead;
    if (free_.empty()) free_.push_back(static_cast<uint32_t>(rows_.size())), rows_.emplace_back();
    const uint32_t place = free_.back();
    free_.pop_back();
    rows_[place] = {revision, row, false};
    order_.push_back(place);
    shrink();
    return place;
  }
  /// Null: not there any more. Valid until the next row is added.
  [[nodiscard]] const Bytes* find(const Revision& revision, uint32_t place) {
    Entry& entry = rows_[place];
    if (entry.revision != revision) return nullptr;
    entry.was_read = true;
    return &entry.row;
  }
  /// Rows up to this main revision are in the engine and may be forgotten here.
  void written(int64_t main) {
    written_ = main;
    shrink();
  }

 private:
  static constexpr size_t kOverhead = 120;  ///< of a row in memory, beside its bytes
  struct Entry {
    Revision revision;
    Bytes row;
    bool was_read = false;
  };
  void shrink() {
    size_t chances = order_.size();
    while (bytes_ > bytes_max_ && !order_.empty()) {
      const uint32_t place = order_.front();
      Entry& oldest = rows_[place];
      if (oldest.revision.main > written_) return;
      order_.pop_front();
      if (oldest.was_read && chances > 0) {
        --chances;
        oldest.was_read = false;
        order_.push_back(place);  // behind rows that are not written it keeps them from being looked at: they are few and soon written
        continue;
      }
      bytes_ -= oldest.row.size() + kOverhead;
      oldest = {};
      free_.push_back(place);
    }
  }

  size_t bytes_max_;
  size_t bytes_ = 0;
  int64_t written_ = INT64_MAX;
  std::vector<Entry> rows_;  ///< by place; the first one is nobody's
  std::vector<uint32_t> free_;
  std::deque<uint32_t> order_;
};

}  // namespace rallypoint::mvcc
