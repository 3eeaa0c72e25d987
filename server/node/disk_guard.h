// DiskGuard: what a running member does when disks fill. It reports this member's room to the others, and has
// deleted data leave the disk. The budget is in storage/fs/disk_budget.h.
//
// The leader stops growth when a voter's disk is full, and the voters that answer and have room are no
// majority. It tells the members, and raises the alarm NOSPACE, which older releases obey too. If a majority
// has room, a leader with a full disk hands over instead.
//
// A follower without room for an entry or a snapshot waits. It still votes and serves serializable reads.
//
// None of this is a replicated rule. Owned by the node loop, single-threaded.
#pragma once

#include <optional>
#include <string>

#include "server/coordination/member_conditions.h"
#include "server/coordination/size_keeper.h"
#include "server/node/maintenance.h"
#include "server/node/replica.h"
#include "server/node/write_admission.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {

class DiskGuard final : public DiskRoom {
 public:
  DiskGuard(Replica& replica, Requests& requests, MemberConditions& conditions, const SizeKeeper& contacts,
            Maintenance& maintenance, WriteAdmission& admission)
      : replica_(replica),
        requests_(requests),
        conditions_(conditions),
        contacts_(contacts),
        maintenance_(maintenance),
        admission_(admission) {}

  /// These two require that the engine has all applied changes.
  void on_measured(const storage::DiskBudget& budget, bool has_large_backup = false);
  void tick();

  [[nodiscard]] bool stops_growth() const override {
    return conditions_.of(replica_.soft.leader, replica_.now).stops_growth();
  }
  [[nodiscard]] std::optional<Shortage> find_shortage(const Request& request) const override;
  /// How many bytes deleting compacted rows may write in this tick. 0 if it must wait.
  [[nodiscard]] uint64_t room_to_compact() const;
  /// True if there is hardly room for a delete, but still for a flush.
  [[nodiscard]] bool is_exhausted() const;
  /// At the leader: an applied entry for which a follower has no room, although a snapshot would fit. 0 if
  /// there is none.
  [[nodiscard]] Index find_entry_to_skip() const;
  /// Empty, or what lacks room and what to do.
  [[nodiscard]] std::string advice() const;

  /// True if the message must pass take_entries().
  [[nodiscard]] bool limits_entries_of(const raft::Message& message) const;
  /// Removes the entries for which the disk has no room. Returns false if none is left.
  bool take_entries(raft::Message& message);
  void on_snapshot_staged(const StagedSnapshot& snapshot);
  /// True if this follower has waited so long that its clients should ask another member.
  [[nodiscard]] bool is_waiting() const {
    return wait_ && replica_.now - wait_->since >= election_timeouts(2);
  }
  /// How long this follower has refused the leader's data, or 0.
  [[nodiscard]] Duration time_without_room() const {
    return wait_ ? replica_.now - wait_->since : Duration();
  }

 private:
  struct Wait {
    uint64_t needed_bytes = 0;  ///< of free space
    bool is_for_snapshot = false;
    Instant since;
    Instant refused_at;  ///< the last time
  };
  /// The extremes since the last defragmentation was requested at the index `applied`.
  struct Reclaimed {
    int64_t data_bytes_max = 0;
    uint64_t engine_bytes_min = 0;
    Index applied;
  };

  [[nodiscard]] bool is_full() const { return full_since_ || wait_; }
  [[nodiscard]] Duration election_timeouts(int64_t count) const {
    return Duration::micros(count * replica_.settings.election_timeout().us);
  }
  void report_room();
  void wait_for(uint64_t needed_bytes, bool is_for_snapshot);
  void end_wait();
  /// At the leader: a voter whose disk is full, unless a majority has room.
  [[nodiscard]] std::optional<NodeId> find_reason_to_stop() const;
  void raise_alarm(NodeId member);
  void hand_over_if_needed();
  void reclaim_space();
  void report_decompression();

  Replica& replica_;
  Requests& requests_;
  MemberConditions& conditions_;
  const SizeKeeper& contacts_;  ///< It knows which members the leader hears.
  Maintenance& maintenance_;
  WriteAdmission& admission_;

  storage::DiskBudget budget_;
  /// What the engine may have written since budget_ was measured, or has yet to write.
  uint64_t unflushed_bytes_max_ = 0;
  // The engine at the last report, unless the room was ample.
  std::optional<uint64_t> last_engine_bytes_;
  uint64_t last_unflushed_bytes_ = 0;
  std::optional<Instant> full_since_;
  std::optional<Wait> wait_;
  Instant next_alarm_at_;
  Instant next_hand_over_at_;
  bool does_decompression_wait_ = false;
  std::optional<Reclaimed> reclaimed_;  ///< empty until the first defragmentation on a full disk
};

/// What a member tells its operator while it waits for room, with or without its node.
std::string advise_on_room(const storage::DiskBudget& budget, const std::string& data_dir,
                           uint64_t needed_bytes, const std::string& purpose);

}  // namespace rallypoint::server
