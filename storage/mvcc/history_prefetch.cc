#include "storage/mvcc/history_prefetch.h"

#include "storage/mvcc/row.h"

namespace rallypoint::mvcc {

void HistoryPrefetch::run() {
  constexpr size_t kCostOfRow = 256;
  size_t bytes = 0;
  const auto visit = [&](std::string_view key, std::string_view value) {
    bytes += value.size() + kCostOfRow;
    if (bytes < bytes_max_) return true;
    if (const auto name = parse_row_key(key)) last_ = name->revision;
    return false;
  };
  // Keyspace::history() meets the same error, and returns it.
  (void)std::exchange(engine_, nullptr)->scan(rows_from(from_.main, from_.sub), rows_from(INT64_MAX), visit);
}

}  // namespace rallypoint::mvcc
