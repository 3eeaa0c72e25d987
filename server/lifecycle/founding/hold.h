// A hold is the state of a member that has a reason to doubt its data. It keeps the data in place, does not
// vote, and waits as a process without an identity does (server/lifecycle/startup/lifecycle.h). The files
// STOPPED and DIVERGED record it (server/lifecycle/directory/quarantine.h).
//
//   cause        may be replaced by                            votes again
//   OLDER_COPY   its cluster, or a successor with all of it    after `recover`, in the new cluster
//   DIFFERS      the same                                      never
//   SUPERSEDED   a successor with all of its entries           when its cluster has a leader, or by `revive`
//   RETIRED      any other cluster                             by `revive`
//   REMOVED      any cluster                                   never
//
// DIFFERS also stands for a log with committed entries that the leader lacks. Such data is never deleted.
// Only a leader whose quorum answers replaces data. All but read_hold() is pure.
#pragma once

#include <optional>
#include <string>

#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/founding/survey.h"

namespace rallypoint::server {

struct Hold {
  pb::WayBack way;         ///< It has the cause.
  pb::ClusterAnswer data;  ///< what the member would answer

  [[nodiscard]] pb::WayBack::Cause cause() const { return way.cause(); }
  /// `cluster` is the answer of one of its members.
  [[nodiscard]] bool may_be_replaced_by(const pb::ClusterAnswer& cluster, const Survey& survey) const;
  /// True if the data may have writes that exist nowhere else once `cluster` has replaced it.
  [[nodiscard]] bool may_be_last_copy(const pb::ClusterAnswer& cluster) const;
  [[nodiscard]] bool may_vote_again(const Survey& survey) const;
  /// The answer of the process that holds the data, as far as find_remains() reads it.
  [[nodiscard]] pb::ClusterAnswer answer() const;
  /// Why it waits, and the command that decides.
  [[nodiscard]] std::string advice(const Survey& survey) const;
};

/// Empty if the member is not held. Without `reads_log`, which needs the directory's lock, or if the log is
/// damaged, no successor counts as having all of its entries.
Result<std::optional<Hold>> read_hold(storage::FileSystem& fs, const std::string& dir,
                                      const Identity& identity, bool reads_log);

}  // namespace rallypoint::server
