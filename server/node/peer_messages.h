// PeerMessages: carries the messages that members exchange outside of Raft (PeerAppType) between the
// transport and the classes of server/coordination/. Most exchanges are between a member and the leader. On
// the leader, its own messages take a short cut. Messages may be lost, and their senders repeat them.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <functional>
#include <string>
#include <utility>

#include "server/coordination/member_conditions.h"
#include "server/coordination/membership_coordinator.h"
#include "server/coordination/restart_election.h"
#include "server/node/proposer.h"
#include "server/node/replica.h"

namespace rallypoint::server {

class PeerMessages {
 public:
  /// `process_output` must handle all pending output of the core.
  PeerMessages(Replica& replica, Requests& requests, Proposer& proposer, MembershipCoordinator& membership,
               MemberConditions& conditions, DigestChecker& digests, std::function<void()> process_output)
      : replica_(replica),
        requests_(requests),
        proposer_(proposer),
        membership_(membership),
        conditions_(conditions),
        digests_(digests),
        process_output_(std::move(process_output)) {}

  void receive(const PeerApp& message);

  /// Sends requested membership changes to the leader, and their results to members and clients.
  void send_member_changes();
  void send_lease_questions();
  void send_lease_answers();
  /// These two carry the messages of the RenewalRelay.
  void send_relayed_renewals();
  void send_renewal_answers();
  /// Reports this member's digest. The leader also compares the reports.
  void exchange_digests();
  /// Tells all members of this one's size file and disk.
  void send_condition();
  /// Logs a disagreement of the size files that lasts. Call this once a second.
  void compare_sizes();
  /// Call this at each tick until the process has seen a leader.
  void elect_after_restart();

 private:
  void receive_as_leader(const PeerApp& message);
  void start_member_change(const pb::MemberChange& change);

  Replica& replica_;
  Requests& requests_;
  Proposer& proposer_;
  MembershipCoordinator& membership_;
  MemberConditions& conditions_;
  DigestChecker& digests_;
  const std::function<void()> process_output_;
  RestartElection restart_;
  bool difference_logged_ = false;
  std::string disagreement_;
  uint64_t disagreement_seconds_ = 0;
};

}  // namespace rallypoint::server
