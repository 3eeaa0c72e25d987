// SizeKeeper makes the membership changes that no client asks for. The leader adds the processes that ask to
// join, and removes members while there are more than the wanted size. It takes one step at a time.
//
// Members are ordered by name, with numbers compared as numbers, as Kubernetes numbers its pods. If there are
// too many, those that have been silent for long go first, and then the last by name. Learners that an
// operator has added are not counted.
//
// A cluster of the wanted size adds a process only in the place of a member that has been silent for long,
// and only if the process began to ask after that member fell silent. So stopping a member changes nothing,
// even if a spare process waits. There is one exception, for a pod that was removed while it was down: if it
// has just returned when the last member by name is stopped, it takes that one's place.
//
// Owned by the node loop, single-threaded. Every member has one, because any may become the leader.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "raft/core.h"
#include "server/coordination/cluster_info.pb.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

/// The conditions under which this member, as the leader, takes a process that asks to join.
struct JoinPolicy {
  bool is_allowed = false;
  bool needs_tls = false;
  std::string secret;  ///< empty = none is needed
  bool checks_certificates = false;
};
/// Shows that the process has the secret, without revealing it to a wrong address.
std::string join_proof(const std::string& secret, const pb::ClusterInfo::Member& member);
/// The error names the option that the request does not meet.
Status check_join_request(const pb::JoinRequest& request, bool is_tls, const JoinPolicy& policy);

class SizeKeeper {
 public:
  /// Also without a wanted size, no process joins a cluster of this many members.
  static constexpr unsigned kMembersMax = 15;

  SizeKeeper(NodeId self, Duration election_timeout) : self_(self), election_timeout_(election_timeout) {}

  /// 0 = none is wanted, and no member is surplus.
  void set_wanted_size(unsigned size) { wanted_ = size; }
  /// A message of this member has arrived.
  void on_heard(NodeId member, Instant now);
  /// This member has become the leader after `former`, the only member whose silence it could observe.
  void on_elected(NodeId former, Instant now);
  /// The request has passed check_join_request().
  void on_request(pb::JoinRequest request, Instant now);

  /// Refuses a `member add` that this class would undo.
  [[nodiscard]] Status check_addition(const raft::Membership& membership) const;
  [[nodiscard]] bool is_idle() const { return wanted_ == 0 && applicants_.empty(); }

  struct Step {
    raft::Event event;
    std::string text;  ///< for the log
  };
  /// Requires an established leader that has applied the newest membership.
  [[nodiscard]] std::optional<Step> next_step(const StateMachine& machine, Instant now);
  /// By process, as of the last next_step().
  [[nodiscard]] const std::map<uint64_t, std::string>& refusals() const { return refusals_; }

 private:
  struct Contact {
    Instant last;
    bool was_heard = false;  ///< otherwise `last` is when the leader began to wait for it
  };
  struct Applicant {
    pb::JoinRequest request;
    Instant first_asked;
    Instant last_asked;
  };
  using Members = std::vector<const pb::ClusterInfo::Member*>;

  std::optional<Step> remove_surplus(const raft::Membership& membership, const Members& counted, Instant now);
  std::optional<Step> remove(const raft::Membership& membership, const pb::ClusterInfo::Member& member,
                             const std::string& reason, Instant now);
  std::optional<Step> admit(const StateMachine& machine, const pb::ClusterInfo& info, const Members& counted,
                            const Applicant& applicant, Instant now);
  [[nodiscard]] bool may_replace(const Applicant& applicant, const pb::ClusterInfo::Member& member,
                                 bool is_last, Instant now) const;
  [[nodiscard]] Duration election_timeouts(int64_t count) const { return {count * election_timeout_.us}; }
  [[nodiscard]] bool is_heard_since(NodeId member, Instant since) const;
  [[nodiscard]] bool is_present(NodeId member, Instant now) const;
  [[nodiscard]] bool is_gone(NodeId member, Instant now) const;

  const NodeId self_;
  const Duration election_timeout_;
  unsigned wanted_ = 0;
  std::map<NodeId, Contact> contacts_;
  std::map<uint64_t, Applicant> applicants_;  ///< by process
  std::map<uint64_t, std::string> refusals_;
  std::optional<Instant> removal_planned_at_;
  std::optional<Instant> too_large_since_;
};

}  // namespace rallypoint::server
