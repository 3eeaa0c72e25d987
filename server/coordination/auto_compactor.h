// AutoCompactor: forgets old revisions by itself, as etcd's auto-compaction-mode and -retention ask: all but the last so
// many revisions, or all that are older than so long. Every member keeps count, so that a new leader knows the past;
// only a leader proposes.
//
// Pure: time is handed in. Owned by the node loop.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>

#include "raft/base/units.h"
#include "server/common/config/auto_compaction.h"
#include "storage/mvcc/revision_gaps.h"

namespace rallypoint::server {

class AutoCompactor {
 public:
  explicit AutoCompactor(const AutoCompaction& settings) : settings_(settings) {}

  /// The revision to compact at now, if it is time for that; asks for each one once. `revision`, `compacted` and
  /// `gaps` are the keyspace's; `leads` = this member may propose.
  std::optional<int64_t> tick(Instant now, int64_t revision, int64_t compacted, bool leads, const mvcc::RevisionGaps& gaps = {});

 private:
  struct Sample {
    Instant at;
    int64_t revision;
  };
  [[nodiscard]] std::optional<int64_t> wanted(Instant now, int64_t revision, const mvcc::RevisionGaps& gaps);

  AutoCompaction settings_;
  std::deque<Sample> samples_;  ///< of the time that is kept and a little more, ascending
  Instant next_;                ///< the next look
  Instant compacted_at_;
};

}  // namespace rallypoint::server
