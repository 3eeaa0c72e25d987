// Checker judges each cluster id by itself. It sees what every member writes, sends, receives and applies,
// and it knows the truth about the volumes. Each id has one History, with all writes that were acknowledged
// under it.
//
// The one exemption. A history may break only after an election that counted the vote of a directory which a
// rollback had made forget something, and for which the winner had got no receipt. The clone of a single
// voter counts as such a directory. The run then ends with Exemption. Until the history really breaks, all
// checks go on.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "server/lifecycle/directory/bootstrap.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/operators/site.h"
#include "tests/sim/node/operators/volume.h"

namespace rallypoint::node_sim::operators {

struct Exemption {
  size_t voters = 0;  ///< of that election
};

struct Put {
  std::string key, value;
  int64_t known_revision = 0;  ///< that had been acknowledged when it began
  int64_t revision = 0;
};

/// What the Checker knows about one Member, which owns it.
struct Record {
  Record(size_t index, Past& volume, const server::Bootstrapped& booted, unsigned size);
  /// Follows the end of the log.
  void append(const raft::Entry& entry);
  void restart_at(const raft::SnapshotMeta& meta);
  [[nodiscard]] const raft::Membership& membership() const { return memberships.current(); }

  const size_t machine;
  Past& past;
  const server::Identity identity;
  const ClusterId cluster;
  unsigned wanted_size;
  unsigned size_before_removal = 0;  ///< on request; a leader whose file has less may fill that place again
  raft::EntryId last;
  raft::MembershipHistory memberships;
  Index applied;
  Term followed;  ///< It has made the entries of later terms itself.
  Term led;
  Instant elected_at;
  std::map<NodeId, Instant> heard_at;
  std::map<std::string, Instant> asking_since;     ///< of the processes that ask to join, by name
  std::map<raft::Member, raft::EntryId> receipts;  ///< the newest that it has received
  bool has_noticed_rollback = false;
};

class Checker {
 public:
  explicit Checker(Site& site) : site_(site), world_(site.world) {}

  // From the members.
  void on_identity(Record& record, const server::StateMachine& state);
  void on_write(Record& record, const raft::Write& write);
  void on_persisted(Record& record) {
    record.past.writes[record.identity.directory] = ++extent_of(record).writes;
  }
  void on_vote(const Record& record, const raft::Message& message);
  void on_received(Record& record, const raft::Message& message);
  void on_join_request(Record& record, const pb::JoinRequest& request);
  void on_removal_requested(NodeId member) { requested_removals_.insert(member); }
  void on_rollback_noticed(Record& record);
  void on_diverged(const Record& record, const Status& status);
  void after_turn(Record& record, const server::StateMachine& state, bool is_leader);
  void on_acknowledged(const Record& record, const Put& put);

  // From the machines (recovery_checks.cc).
  void on_held(const Machine& machine, pb::WayBack::Cause cause, bool had_leader);
  /// `cluster` is the one that it is in now, or 0.
  void on_moved_aside(const Machine& machine, const std::string& folder, uint64_t cluster);
  void on_restore_from(const Machine& machine, const Backup& backup);
  void on_backup_named(size_t machine) { named_backups_.insert(machine); }

  [[nodiscard]] int64_t acknowledged_revision(uint64_t cluster) const;
  /// True if it has elected a leader once, `recover` has not replaced it, and a majority of its voters has
  /// directories that are in their places and have forgotten nothing.
  [[nodiscard]] bool must_survive(uint64_t cluster, std::optional<size_t> without_machine = {}) const;
  [[nodiscard]] std::vector<uint64_t> cluster_ids() const;
  /// Counts the acknowledged writes that the remaining cluster lacks.
  void count_losses(uint64_t remaining);

 private:
  /// A vote that a directory has cast before it has caught up with what it had forgotten.
  struct ForgetfulVote {
    Term term;
    NodeId candidate;
    raft::Member voter;
    raft::EntryId last;
  };
  struct Cluster {
    explicit Cluster(World& world) : history(world) {}
    History history;
    bool is_replaced = false;
    size_t recovered_by = 0;  ///< with `recovered_at`, of its newest successor
    Instant recovered_at;
    uint64_t predecessor = 0;
    int64_t first_revision = 0;     ///< before its jump
    std::optional<Instant> led_at;  ///< the last turn of a leader
    std::optional<Exemption> exemption;
    raft::EntryId applied;                                  ///< the newest on any member
    std::map<raft::EntryId, raft::Membership> memberships;  ///< the applied one, and those that may follow
    std::vector<ForgetfulVote> forgetful_votes;
    std::vector<Put> acknowledged;
  };

  Extent& extent_of(const Record& record) { return extents_[record.identity.directory]; }
  void check_founding(const Record& record, const server::StateMachine& state, Cluster& cluster);
  void check_recovery(const Record& record, const pb::ClusterInfo& info);
  void check_election(Record& record, Term term);
  void check_change(Record& record, const raft::Membership& after);
  void check_addition(const Record& record, const std::string& name);
  /// Runs checks of the cluster's history, to which the exemption applies.
  void check_history(const Record& record, const std::function<void(Cluster&)>& checks);
  [[nodiscard]] Duration election_timeouts(int64_t count) const {
    return Duration::millis(10 * count * world_.profile.election_ticks);
  }

  Site& site_;
  World& world_;
  std::map<uint64_t, Cluster> clusters_;
  std::map<DirectoryId, Extent> extents_;
  std::set<NodeId> requested_removals_;
  std::set<size_t> named_backups_;  ///< machines on which the operator has chosen a backup
};

}  // namespace rallypoint::node_sim::operators
