// SizeKeeper makes the membership changes that no client asks for. The leader adds the processes that ask to
// join, and removes members while there are more than the wanted size. It takes one step at a time.
//
// The cluster grows to the size in the leader's file. It shrinks only as far as the files of a majority of
// the voters allow too, so that one stale file removes nobody.
//
// Members are ordered by name, with numbers compared as numbers, as Kubernetes numbers its pods. If there are
// too many, those that have been silent for long go first, and then the last by name. Learners that an
// operator has added are not counted.
//
// A cluster of the wanted size adds a process only in the place of a member that has been silent for long,
// and only if the process began to ask after that member fell silent. So stopping a member changes nothing,
// even if a spare process waits. In two cases a process takes the place of the last member by name:
//   - A shrink would have kept it, but removed it because it was silent. ClusterInfo.displaced has its name
//     until it returns, or until another process is added.
//   - It has just begun to ask when that member is stopped, as happens to a pod that was removed while down.
//
// Owned by the node loop, single-threaded. Every member has one, because any may become the leader.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "raft/core.h"
#include "server/coordination/cluster_info.pb.h"

namespace rallypoint::server {

class StateMachine;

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

  /// Call this if the member has a size file. 0 = it has never been readable.
  void set_own_size(unsigned size);
  /// A message of this member has arrived.
  void on_heard(NodeId member, Instant now);
  /// This member has become the leader after `former`, the only member whose silence it could observe.
  void on_elected(NodeId former, Instant now);
  /// The request has passed check_join_request().
  void on_request(pb::JoinRequest request, Instant now);

  /// At the leader: true if the member has sent nothing for two election timeouts.
  [[nodiscard]] bool is_silent(NodeId member, Instant now) const;
  /// Refuses a `member add` that this class would undo.
  [[nodiscard]] Status check_addition(const raft::Membership& membership) const;
  [[nodiscard]] bool is_idle() const { return !has_size_file_ && applicants_.empty(); }

  struct Step {
    raft::Event event;
    std::string text;  ///< for the log
  };
  /// Requires an established leader that has applied the newest membership. MemberConditions gives the size.
  [[nodiscard]] std::optional<Step> next_step(const StateMachine& machine, unsigned size_of_majority,
                                              Instant now);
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

  void choose_size(unsigned members, unsigned size_of_majority);
  std::optional<Step> remove_surplus(const raft::Membership& membership, const Members& counted, Instant now);
  std::optional<Step> remove(const raft::Membership& membership, const pb::ClusterInfo::Member& member,
                             const std::string& reason, Instant now, bool is_wanted = false);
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
  bool has_size_file_ = false;
  unsigned own_size_ = 0;
  unsigned wanted_ = 0;  ///< the size that this leader keeps; 0 = none, or it must be chosen anew
  std::map<NodeId, Contact> contacts_;
  Instant elected_at_;
  std::map<uint64_t, Applicant> applicants_;  ///< by process
  std::map<uint64_t, std::string> refusals_;
  std::optional<Instant> removal_planned_at_;
  std::optional<Instant> too_large_since_;
};

}  // namespace rallypoint::server
