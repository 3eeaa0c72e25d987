// DigestChecker verifies that all members have the same state after the same log.
//
// The leader logs a mark periodically. Each member reports its running digest at the mark, and the next mark
// carries the digest of the majority of voters. A member with another digest stops. Without a majority the
// leader raises the CORRUPT alarm, as etcd does.
//
// This applies among members with the same newest cluster version. If different releases disagree, either may
// be wrong. Then all members continue, and difference() describes the problem.
//
// It detects bugs and memory errors. The engine's checksums detect damage on disk.
// Owned by the node loop, single-threaded.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/units.h"
#include "raft/membership.h"
#include "server/coordination/calls/proposals.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class DigestChecker {
 public:
  /// The time between marks. An idle cluster logs none.
  static constexpr Duration kPeriod = Duration::seconds(10);

  DigestChecker(NodeId self, Duration period = kPeriod, ClusterVersion newest = kNewestClusterVersion)
      : self_(self), period_(period), newest_(newest) {}

  /// Records a mark. Returns DataLoss if this member's state differs from the majority's.
  Status applied(const Effects::DigestMark& mark);
  /// Returns the report of the last mark once, else nothing. The leader passes its own to on_report().
  Bytes take_report();
  /// At the leader: records the report of a member. Malformed reports are dropped.
  void on_report(NodeId from, const Bytes& report);

  /// At the leader: compares the reports, and proposes a mark or the alarm. Fails like applied().
  Status tick(const StateMachine& machine, Proposals& proposals, Instant now);
  /// How this member's state differs from that of members of other releases. Empty if none is known.
  [[nodiscard]] const std::string& difference() const { return difference_; }
  /// Repeats the last report for the new leader.
  void leader_changed() { reported_mark_ = 0; }

 private:
  struct Verdict {
    std::optional<uint64_t> agreed;  ///< the digest of a majority of the voters
    uint32_t versions = 0;           ///< of the members with that digest, as in pb::DigestReport
    bool differs = false;            ///< a member of one of these versions has another digest
    bool releases_differ = false;    ///< only different releases disagree
    bool disputed =
        false;  ///< all voters have reported, without a majority, and members of one version disagree
  };
  [[nodiscard]] Verdict verdict(const StateMachine& machine) const;
  void propose(Proposals& proposals, const std::string& body, Instant now);
  /// Returns DataLoss if the majority has another digest and includes a member of this version.
  Status compare(uint64_t majority_digest, uint32_t versions);

  NodeId self_;
  Duration period_;
  ClusterVersion newest_;   ///< that this member knows
  uint64_t last_mark_ = 0;  ///< the last mark applied here; 0 = none since the start
  uint64_t digest_ = 0;
  uint64_t reported_mark_ = 0;  ///< the mark that was reported
  std::map<uint64_t, std::map<NodeId, uint64_t>>
      reports_;  ///< mark -> member -> digest; of the last marks only
  Instant marked_at_;
  std::string difference_;
  uint64_t announced_mark_ = 0;  ///< the last mark whose disagreement was proposed
};

}  // namespace rallypoint::server
