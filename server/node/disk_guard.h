// DiskGuard: refuses writes that add data while the disks are full, and has deleted data leave the disk.
//
// The leader stops growth when a voter's disk is full, and the voters that answer and have room are no
// majority. It tells the members, and raises the alarm NOSPACE, which older releases obey too. The members
// refuse a write before they propose it, because an entry that is refused in the log has already taken space.
// So none of this is a replicated rule.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <cstdint>
#include <optional>

#include "server/coordination/member_conditions.h"
#include "server/coordination/size_keeper.h"
#include "server/node/maintenance.h"
#include "server/node/replica.h"

namespace rallypoint::server {

class DiskGuard {
 public:
  DiskGuard(Replica& replica, Requests& requests, MemberConditions& conditions, const SizeKeeper& contacts,
            Maintenance& maintenance)
      : replica_(replica),
        requests_(requests),
        conditions_(conditions),
        contacts_(contacts),
        maintenance_(maintenance) {}

  void on_disk_changed(const DiskChanged& disk);
  /// Call this at every tick.
  void tick();
  [[nodiscard]] bool stops_growth() const {
    return conditions_.of(replica_.soft.leader, replica_.now).stops_growth();
  }
  /// Returns true if it has failed the request.
  bool refuse_growth(const Request& request);

 private:
  /// At the leader: a voter whose disk is full, unless a majority has room.
  [[nodiscard]] std::optional<NodeId> find_reason_to_stop() const;
  /// Among the voters whose disks are full.
  [[nodiscard]] uint64_t least_free_bytes() const;
  void raise_alarm(NodeId member);
  void reclaim_space();

  Replica& replica_;
  Requests& requests_;
  MemberConditions& conditions_;
  const SizeKeeper& contacts_;  ///< It knows which members the leader hears.
  Maintenance& maintenance_;
  DiskChanged disk_;
  Instant next_alarm_at_;
  /// The most data since the last defragmentation. Empty until the first one on a full disk.
  std::optional<int64_t> data_bytes_max_;
};

}  // namespace rallypoint::server
