// Finds the recent revisions that changed a range of keys, with the ordinary v3 API.
//
// Only a watch tells of deleted keys, and it reads forwards. So the search goes back in growing windows of
// revisions, with one watch for each, until it has enough. It keeps a summary of each revision and no events.
#pragma once

#include <cstdint>
#include <deque>
#include <string>

#include "client/cli/progress_line.h"
#include "client/cli/session.h"
#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::client::cli {

struct HistoryQuery {
  std::string key, range_end;
  int64_t newest_revision = 0;  ///< 0 means the current one.
  int64_t limit = 20;
  int64_t keys_min = 1;       ///< Revisions that changed fewer keys are left out.
  bool only_deletes = false;  ///< So are those that deleted none.
};

struct RevisionSummary {
  int64_t revision = 0;
  int64_t created = 0, updated = 0, deleted = 0;
  std::string first_key;
  std::string value_start;  ///< Of the first key, for display.

  [[nodiscard]] int64_t keys() const { return created + updated + deleted; }
};

struct KeyHistory {
  int64_t current_revision = 0;
  std::deque<RevisionSummary> revisions;  ///< The newest is first.
  /// This revision and older ones were not searched, or did not fit. 0 means that nothing is left.
  int64_t continue_at = 0;
  /// If it is not 0, the search has reached this compacted revision. Its own change can't be undone.
  int64_t compacted = 0;
};

/// `outage_max` limits the time without a connection. It fails with the errors of reads and watches.
Result<KeyHistory> read_key_history(Session& session, const HistoryQuery& query, Duration outage_max,
                                    ProgressLine& progress);

}  // namespace rallypoint::client::cli
