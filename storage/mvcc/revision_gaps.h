// A restore or a recovery loses writes whose revisions clients may have seen. So the new cluster begins with
// a jump of its revision, and never uses the skipped ones:
//
//   ... 6  7 | 8 9 ... skipped ... | 63000000000000  63000000000001 ...
//          ^ before                  ^ after         ^ the first write
//
// `after` has no row, and shows the same keys as `before`. Reads and watches of a skipped revision end as
// compacted. Release 0.5.0 carries the row of the gaps along without reading it.
//
// Pure. The keyspace owns its gaps, which never change while it is open.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "raft/base/status.h"
#include "storage/engine/engine.h"

namespace rallypoint::mvcc {

struct RevisionGap {
  int64_t before = 0;
  int64_t after = 0;
};

class RevisionGaps {
 public:
  /// DataLoss if the row is malformed.
  static Result<RevisionGaps> load(const storage::EngineView& view);

  /// Oldest first. Each restore adds one, and none is dropped.
  [[nodiscard]] std::span<const RevisionGap> all() const { return gaps_; }
  /// The gap that has skipped this revision, or null.
  [[nodiscard]] const RevisionGap* find(int64_t revision) const;
  /// The first revision from this one on that a write has made or will make.
  [[nodiscard]] int64_t next_written(int64_t revision) const;
  /// The number that a revision outside the gaps would have without any jump.
  [[nodiscard]] int64_t without_jumps(int64_t revision) const;
  /// The revision that lies so many writes before this one. It is below 1 if there are fewer.
  [[nodiscard]] int64_t go_back(int64_t revision, int64_t writes) const;

 private:
  std::vector<RevisionGap> gaps_;
};

/// The revision to which a keyspace at `revision` jumps when the wall clock shows `unix_us`. All founders of
/// a cluster must compute the same, so a change of the result needs a new cluster version.
int64_t revision_after_jump(int64_t revision, int64_t unix_us);

/// Adds the rows of that jump to `batch`. No keyspace may be open on `view`.
Result<RevisionGap> add_revision_jump(const storage::EngineView& view, int64_t unix_us,
                                      storage::WriteBatch& batch);

}  // namespace rallypoint::mvcc
