// UnappliedWrites sums up the writes that are in the log but not in the state yet. The cost of a later write
// depends on them: it may store their values again, and a pop takes the item behind those of earlier pops.
//
// Writes are grouped by subject, such as the keyspace or one run, so that a large write raises only the
// estimates of its own subject. Raft's limits on entries that are not applied bound the size.
//
// Owned by WriteAdmission, single-threaded.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "raft/types.h"

namespace rallypoint::server {

/// What one write may add to one subject.
struct UnappliedBytes {
  enum class Kind : uint8_t { kKeyspace, kV2Tree, kAuth, kService, kSession };
  using Subject = std::pair<Kind, std::string>;

  Subject subject;
  uint64_t bytes = 0;
};

class UnappliedWrites {
 public:
  struct Total {
    uint64_t writes = 0;
    uint64_t bytes = 0;
    uint64_t bytes_max = 0;  ///< of one write
  };
  [[nodiscard]] Total of(const UnappliedBytes::Subject& subject) const;

  /// Adds a write that has no index yet.
  void add(const std::vector<UnappliedBytes>& write);
  /// Gives this index to the writes that have none. It must be above all earlier ones.
  void set_index(Index index);
  /// Forgets the writes that have no index, because they did not get into the log.
  void forget_unlogged();
  /// Forgets the writes from this index on, because the log was cut there.
  void forget_from(Index index);
  void forget_applied(Index applied);

 private:
  struct Logged {
    Index index;
    UnappliedBytes added;
  };
  struct Sizes {
    std::multiset<uint64_t> each;  ///< never empty
    uint64_t sum = 0;
  };
  void subtract(const UnappliedBytes& added);

  std::deque<Logged> logged_;  ///< by index
  std::vector<UnappliedBytes> unlogged_;
  std::map<UnappliedBytes::Subject, Sizes> sizes_;  ///< of logged_ and unlogged_
};

}  // namespace rallypoint::server
