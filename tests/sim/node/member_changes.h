// MemberChanges: an administrator who removes, adds and promotes members through the real member requests,
// and the checker of their answers. The machines of a run are fixed. Each of them goes through this cycle:
//
//   voter --remove--> spare --add--> voter, or learner --promote--> voter
//
// An added member has a new id and an empty disk. Requests go through any member and may overlap.
#pragma once

#include <map>
#include <set>
#include <string>

#include "server/coordination/cluster_info.h"
#include "server/state/state_machine.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

/// The membership with which the first `count` machines found the cluster.
[[nodiscard]] raft::Membership founders(size_t count);

class MemberChanges {
 public:
  explicit MemberChanges(World& world) : world_(world) {}

  /// From now on, spares are added and learners are promoted.
  void start();
  void remove(const SimNode& node);
  /// True if all machines vote and no request waits for its answer.
  [[nodiscard]] bool is_complete() const;

  /// A member has applied a membership or a snapshot.
  void applied(const server::StateMachine& machine);
  /// A member stops because it believes that it was removed.
  void check_removed(NodeId id) const;

 private:
  using Kind = server::ChangeMember::Kind;
  struct Addition {
    bool as_learner = false;
    bool is_refused = false;
    NodeId id;  ///< zero until it is applied
  };

  void advance(SimNode& node);
  void ask(const server::ChangeMember& change);
  void check_done(const server::ChangeMember& change, NodeId through, const server::Reply& reply);
  void check_only_requested_changes();
  [[nodiscard]] NodeId listed_id(const SimNode& node) const;  ///< zero for a spare

  World& world_;
  Index newest_;  ///< the highest index at which a member has reported; the next two fields are of that index
  raft::Membership membership_;
  pb::ClusterInfo info_;
  std::map<std::string, Addition> additions_;             ///< by their second URL, which is unique
  std::map<std::pair<Kind, uint64_t>, int> not_refused_;  ///< the number of such requests, by kind and member
  std::set<uint64_t> promised_removals_;
  size_t open_calls_ = 0;
};

}  // namespace rallypoint::node_sim
