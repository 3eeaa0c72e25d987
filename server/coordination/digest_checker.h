// DigestChecker: members compare what applying the same log has made of their states. From time to time the leader logs a
// mark; whoever applies it notes the running digest of its state there and tells the leader. What most voters say is
// what the state is, and goes into the log with the next mark: a member that has something else at that mark knows by
// itself that it must not serve any more. If no majority agrees, nobody can be trusted: alarm CORRUPT, as etcd's.
//
// All this holds among members whose newest cluster version is the same. If a member differs only from those of other
// releases, as in the middle of an upgrade, the fault may be in either release, and who is right is not decided by their
// number: difference() tells it, and all go on.
//
// It finds what applies differently on one machine (a bug, a flipped bit in memory), not what rots on a disk; there the
// engine's checksums do. Owned by the node loop, single-threaded, no clock of its own.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/units.h"
#include "raft/membership.h"
#include "server/calls/proposals.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class DigestChecker {
 public:
  /// Between marks; none is made while nothing changes.
  static constexpr Duration kPeriod = Duration::seconds(10);

  DigestChecker(NodeId self, Duration period = kPeriod, ClusterVersion newest = kNewestClusterVersion) : self_(self), period_(period), newest_(newest) {}

  /// A mark was applied here. DataLoss: this member's state is not the one that most members have.
  Status applied(const Effects::DigestMark& mark);
  /// What to tell the leader of the last mark, once; empty = nothing. A leader takes it for itself.
  Bytes take_report();
  /// At the leader: what a member says of its last mark. Malformed reports are dropped.
  void on_report(NodeId from, const Bytes& report);

  /// At the leader, every now and then: compares, and proposes what is due. DataLoss as above.
  Status tick(const StateMachine& machine, Proposals& proposals, Instant now);
  /// How this member's state differs from that of members of other releases; empty = it does not, as far as is known.
  [[nodiscard]] const std::string& difference() const { return difference_; }
  /// Another leader: reports go there.
  void leader_changed() { told_ = 0; }

 private:
  struct Verdict {
    std::optional<uint64_t> agreed;  ///< what a majority of the voters has
    uint32_t versions = 0;           ///< the versions of all who have it, as in pb::DigestReport
    bool differs = false;            ///< and somebody of one of these versions has not
    bool other_differs = false;      ///< or somebody of another one
    bool disputed = false;           ///< all voters have spoken and no majority agrees; nor do those of one version
  };
  [[nodiscard]] Verdict verdict(const StateMachine& machine) const;
  void propose(Proposals& proposals, const std::string& body, Instant now);
  /// DataLoss if somebody of this member's own version has the other digest, too.
  Status compare(uint64_t theirs, uint32_t versions);

  NodeId self_;
  Duration period_;
  ClusterVersion newest_;  ///< that this member knows
  uint64_t index_ = 0;   ///< the last mark applied here; 0 = none since the start
  uint64_t digest_ = 0;
  uint64_t told_ = 0;    ///< the mark that was reported
  std::map<uint64_t, std::map<NodeId, uint64_t>> reports_;  ///< mark -> member -> digest; of the last marks only
  Instant marked_at_;
  std::string difference_;
  uint64_t settled_ = 0;  ///< mark whose disagreement has been proposed
};

}  // namespace rallypoint::server
