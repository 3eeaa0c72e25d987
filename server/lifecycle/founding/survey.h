// A survey is what a process hears when it asks others at their peer ports who they are. These functions
// read one. They are pure.
#pragma once

#include <string>
#include <vector>

#include "raft/base/cluster_advice.h"
#include "raft/base/status.h"
#include "raft/types.h"
#include "server/coordination/cluster_info.pb.h"

namespace rallypoint::server {

struct PeerAnswer {
  std::string url;  ///< that was asked
  Status status;    ///< Unavailable: no connection. FailedPrecondition: a connection, but no answer.
  pb::ClusterAnswer answer;
};
using Survey = std::vector<PeerAnswer>;

struct Questions {
  std::vector<std::string> urls;
  std::string join_request;  ///< an encoded pb::JoinRequest, or empty
  Duration timeout;
};

/// True if the process is a member that has its cluster's data.
bool has_data(const pb::ClusterAnswer& answer);
/// What a process says about its data, also if it only holds that (server/lifecycle/founding/hold.h).
const pb::ClusterAnswer& data_of(const pb::ClusterAnswer& answer);
/// The last entry of its log.
raft::EntryId end_of_log(const pb::ClusterAnswer& answer);
/// The answer of the process at one of the member's URLs, or of one that has such a URL. It may be null.
const pb::ClusterAnswer* answer_of(const pb::ClusterInfo::Member& member, const Survey& survey);
/// Why the member's URLs gave no answer.
std::string errors_in(const Survey& survey, const pb::ClusterInfo::Member& member);
/// True if a process that has answered, perhaps at another URL, has this one too.
bool is_claimed(const std::string& url, const Survey& survey);
/// The answer of a process other than `process` that was reached at a URL of `self` and claims it. If there
/// is one, the others cannot reach the asking process.
const PeerAnswer* find_process_in_place_of(const pb::ClusterInfo::Member& self, uint64_t process,
                                           const Survey& survey);
/// True if `recover` has made the cluster of `answer` from this one.
bool is_successor_of(const pb::ClusterAnswer& answer, uint64_t cluster_id);
/// True if `recover` has made `successor` from a log with all entries of `own` that may be committed.
bool contains_log_of(const pb::ClusterInfo& successor, const pb::ClusterAnswer& own);
/// The answer of the cluster's leader, if a quorum of its voters answers too. Otherwise null.
const pb::ClusterAnswer* leader_with_quorum(uint64_t cluster_id, const Survey& survey);
/// True if a member of the cluster says that this goes on beside the successor.
bool is_kept_beside(uint64_t cluster_id, uint64_t successor, const Survey& survey);
/// Fails if `recover` has made another cluster of this one, unless that goes on beside it.
Status check_not_recovered(uint64_t cluster_id, const Survey& survey);
/// "a=http://a:2380 b=http://b:2380".
std::string members_in_words(const google::protobuf::RepeatedPtrField<pb::ClusterInfo::Member>& members);

/// What a process tells the operator: whom it waits for, or what is wrong with the others. It may be empty.
struct Advice {
  std::string text = {};
  Reason reason = Reason{};
  std::vector<std::string> reports = {};  ///< what a member has seen of the others; see to_report()
};

/// The state of the process that gives this answer: one of WAITING and HELD, or kNone for a member.
Reason lifecycle_state_of(const pb::ClusterAnswer& answer);

/// Remains::advice() begins with this.
inline constexpr std::string_view kNoLeaderAdvice = "no leader: ";

/// What is left of a cluster.
struct Remains {
  struct Survivor {
    pb::ClusterInfo::Member member;
    raft::EntryId last;  ///< the end of its log; zero for an older release, which does not say
    uint64_t committed = 0;
  };
  std::vector<Survivor> survivors;             ///< the best first
  std::vector<SeenMember> members;             ///< all of them, beginning with the survivors in their order
  std::vector<pb::ClusterInfo::Member> moved;  ///< with the URLs at which they answer now
  uint64_t cluster_id = 0;
  size_t voters = 0;
  size_t surviving_voters = 0;
  bool has_leader = false;  ///< a survivor knows one

  [[nodiscard]] bool has_quorum() const { return 2 * surviving_voters > voters; }
  /// Each member answers, with or without its data.
  [[nodiscard]] bool is_complete() const {
    return silent().empty() && names_in_state(members, SeenMember::State::kInOtherCluster).empty();
  }
  [[nodiscard]] std::vector<std::string> silent() const {
    return names_in_state(members, SeenMember::State::kSilent);
  }
  /// For a cluster without a leader: who is missing, and what to do.
  [[nodiscard]] Advice advice() const;
  /// Only the best survivor of a cluster without a quorum may recover it.
  [[nodiscard]] Status check_recovery_by(uint64_t member) const;
  /// All members answer, so `recover` on the best survivor loses nothing.
  [[nodiscard]] bool is_only_a_move() const {
    return !has_leader && !has_quorum() && !moved.empty() && silent().empty();
  }
  /// The survivor to which `member` passes a request to recover after a move, or null.
  [[nodiscard]] const Survivor* better_than(uint64_t member) const;
};
/// `known` names the members. The survey must contain the asking process if that is one of them.
Remains find_remains(const pb::ClusterAnswer& known, const Survey& survey);

/// True if the process runs a release that takes the marker for a folder of etcd
/// (server/lifecycle/migration/etcd_marker.h).
bool predates_marker(const PeerAnswer& one);
/// True if it runs a release that refuses the marker as a file.
bool predates_marker_file(const PeerAnswer& one);
/// True if the cluster that these processes form has the version of that file, or is about to reach it.
bool allows_marker_file(const Survey& survey);

}  // namespace rallypoint::server
