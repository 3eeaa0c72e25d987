// WriteAdmission lets a write into the log only if the disks can take all that it causes. Once an entry is in
// its log, a member must apply it at every start.
//
// A member with little free space reports its room, and the index that it had applied then. The costs of
// later entries (write_cost.h) are subtracted from that. A write is checked three times:
//
// 1. The member that gets the call refuses it if no majority has room
//    (server/node/requests/request_checks.h).
// 2. The leader sees the writes of all members, and refuses it in the log for the same reason. If it only
//    lacks the room of writes that are under way, it is dropped, and its member proposes it again. The leader
//    also delays the end of leases and v2 keys.
// 3. A follower takes no entry for which it has no room itself, and the leader sends it again later.
//
// Large writes end first, then small ones, and deletes last. Compactions always pass. A follower leaves half
// of the leader's margins, so a majority takes what the leader has admitted.
//
// Owned by the node loop, single-threaded. It reads the state, so it must not be used in a yield.
#pragma once

#include <deque>
#include <optional>
#include <utility>
#include <vector>

#include "server/coordination/member_conditions.h"
#include "server/node/replica.h"
#include "server/state/write_cost.h"

namespace rallypoint::server {

class WriteAdmission {
 public:
  WriteAdmission(const Replica& replica, Proposals& proposals, const MemberConditions& conditions)
      : replica_(replica), proposals_(proposals), conditions_(conditions) {}

  /// Call this at every tick, and when this member's condition has changed.
  void update();
  /// False while all voters have ample room. Then nothing is estimated.
  [[nodiscard]] bool is_limited() const { return is_limited_; }
  [[nodiscard]] WriteCosts costs() const { return {*replica_.machine, room_bytes_max_, &unapplied_}; }
  /// Which writes are subtracted from a member's room. A burst is no reason to refuse a call, because the
  /// estimates are high, and the leader only delays it.
  enum class After : uint8_t { kApplied, kAdmitted };
  [[nodiscard]] uint64_t room_of(NodeId member, After after = After::kAdmitted) const;
  /// How many bytes a write of this kind may cost, so that a majority has room for it.
  [[nodiscard]] uint64_t allowed_bytes(const WriteCost& cost, After after = After::kAdmitted) const;

  // For the leader.
  /// Removes the commands that have no room, or replaces them by refusals.
  void admit(std::vector<Bytes>& commands);
  /// Whether an entry without commands may be proposed. If not, it proposes the end of those leases that fit.
  bool admit_expiry(Instant cluster_time);
  /// What was admitted since the last call is at the end of the log now, unless the core has rejected it.
  void on_proposed();
  [[nodiscard]] bool are_leases_late() const { return replica_.is_leader() && replica_.now < late_until_; }
  /// True if this leader lacked the room for a write that a majority had, since the last call.
  bool take_lacked_room_alone() { return std::exchange(lacked_room_alone_, false); }

  /// For a follower: removes the entries from the first one that has no room. Returns how many bytes of room
  /// are missing for that entry, or 0.
  uint64_t take_entries(raft::AppendRequest& request);

 private:
  struct LoggedCost {
    Index index;
    uint64_t bytes_before = 0;  ///< of all earlier entries
  };

  [[nodiscard]] const pb::MemberCondition& condition_of(NodeId member) const {
    return conditions_.of(member, replica_.now);
  }
  /// As the leader reports it.
  [[nodiscard]] bool is_silent(NodeId voter) const;
  /// True if a majority takes entries without this member.
  [[nodiscard]] bool do_others_commit() const;
  [[nodiscard]] uint64_t missing_here(const WriteCost& cost) const;
  bool admit(const WriteCost& cost);
  void propose_partial_expiry(Instant cluster_time);
  uint64_t take_entry(const raft::Entry& entry, bool holds_up_commit);
  [[nodiscard]] uint64_t logged_bytes_after(Index index) const;
  void record(Index index);
  void forget_from(Index index);

  const Replica& replica_;
  Proposals& proposals_;
  const MemberConditions& conditions_;
  bool is_limited_ = false;
  uint64_t room_bytes_max_ = 0;  ///< of the members that report one

  std::deque<LoggedCost> logged_;  ///< by index
  uint64_t logged_bytes_ = 0;      ///< of all entries
  uint64_t admitted_bytes_ = 0;    ///< of commands that have no index yet
  Index admitted_after_;           ///< the end of the log before them
  UnappliedWrites unapplied_;

  Instant next_expiry_at_;
  Instant late_until_;
  bool lacked_room_alone_ = false;
};

}  // namespace rallypoint::server
