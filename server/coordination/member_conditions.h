// MemberConditions: what the members tell each other about their machines, outside of the log: the number in
// the size file, and the room on the disk.
//
// A member tells all others of a change at once, and repeats that once per election timeout. A member with
// nothing to say is silent, as older releases are. A report that is not repeated expires.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "raft/base/bytes.h"
#include "raft/base/units.h"
#include "raft/membership.h"
#include "server/coordination/cluster_info.pb.h"

namespace rallypoint::server {

class StateMachine;

class MemberConditions {
 public:
  MemberConditions(NodeId self, Duration election_timeout) : self_(self), period_(election_timeout) {}

  /// This member's report, to be changed in place.
  pb::MemberCondition& own() { return own_; }
  /// Returns the report if it must be sent to the other members now.
  [[nodiscard]] std::optional<Bytes> take_due(Instant now);
  void send_again() { next_at_ = {}; }
  void on_report(NodeId from, const Bytes& report, Instant now);

  /// All fields are empty if the member has not reported lately.
  [[nodiscard]] const pb::MemberCondition& of(NodeId member, Instant now) const;
  /// The lowest size that the files of a majority of the voters allow. 0 if no majority reports a size.
  [[nodiscard]] unsigned size_of_majority(const raft::Membership& membership, Instant now) const;
  /// Lists the sizes of all members if they differ, or if too few are known for this member's size to take
  /// effect. Otherwise it returns an empty text.
  [[nodiscard]] std::string describe_disagreement(const StateMachine& machine, Instant now) const;

 private:
  struct Report {
    pb::MemberCondition condition;
    Instant expires;
  };

  const NodeId self_;
  const Duration period_;
  pb::MemberCondition own_;
  std::string sent_;
  Instant next_at_;
  std::map<NodeId, Report> reports_;
};

}  // namespace rallypoint::server
