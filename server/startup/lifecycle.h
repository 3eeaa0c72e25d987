// Lifecycle is the one state machine that says who a data directory is. It never decides that from the
// options alone, unless they name no peer. It asks the others, before the ports open and while they are open.
//
//      an empty or a restored directory
//                    |
//                    v        all founders agree, or a cluster lists its URL
//      +------->  WAITING  ---------------------------------------------->  MEMBER  <---+
//      |                                                                    |  |  ^     | `recover`: a
//      +----------------- has no entry, and its cluster is gone ------------+  |  +-----+ new cluster id
//                                                                              |  |
//                 HELD  <--- rolled back, differs, removed, retired, ----------+  |
//                   |        or its cluster was recovered                         |
//                   +-------------------------------------------------------------+
//                      a leader replaces its data, its cluster serves again, `revive`, or `recover`
//
// Three rules hold in all states:
//   1. A cluster that has a quorum keeps serving (server/startup/self_check.h).
//   2. Data moves aside only when a leader offers a replacement (server/startup/hold.h).
//   3. Members that reach each other never found two clusters, and the newest data among them wins
//      (server/startup/enrollment.h, server/startup/recovery_agreement.h).
// In doubt, a process waits and names the command that decides (server/startup/operator_request.h).
//
// A clone stops without a change. Stopping a process changes nothing. raft/receipts.h notices a rollback. In
// WAITING and HELD, a node without data runs, so that probes and `status` work. --restore-from makes an empty
// directory a restored one while it waits, and so does --import-etcd-data (server/startup/etcd_folder.h).
//
// The owner drives it like this. It has no clock and no network, so the simulation can drive it too.
//
//   for (;;) {
//     load();
//     while (asks_first()) judge(survey of questions());
//     run a node on take_node(), and meanwhile repeat: update(); judge(survey of questions());
//     a verdict ends either loop; stop and destroy the node, and call finish();
//   }
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "server/startup/bootstrap.h"
#include "server/startup/enrollment.h"
#include "server/startup/etcd_folder.h"
#include "server/startup/operator_request.h"
#include "server/startup/recovery_agreement.h"
#include "server/startup/self_check.h"

namespace rallypoint::server {

/// What a running node has noticed since it was last asked.
struct NodeNews {
  /// Notes the guest of a query. Returns true if that also asks the leader of `own` to add it.
  bool take_query(const pb::JoinRequest& query, const pb::ClusterAnswer& own);
  [[nodiscard]] bool ends_member() const { return removal || is_rolled_back || is_contradicted; }

  std::vector<std::string> callers;  ///< the URLs of members of other clusters that have dialled this process
  std::vector<std::string> guests;   ///< the URLs of processes that want to be asked; they wake nobody
  bool was_refused = false;
  bool is_rolled_back = false;
  bool is_contradicted = false;
  std::optional<std::string> removal;  ///< who said so
};

class Lifecycle {
 public:
  struct Tools {
    Storage storage;
    std::function<uint64_t()> random;                                       ///< never 0
    std::function<bool(const std::string&, const std::string&)> same_port;  ///< see Enrollment::Inputs
    /// Leaves out the steps that an operator has named, while `recover` applies the log. It may be null.
    std::function<Result<std::unique_ptr<ApplyGuard>>()> open_guard = nullptr;
    std::string join_secret = {};
    std::function<int64_t()> unix_time =
        nullptr;  ///< in seconds; if it is null, a request to recover never ends
    /// These two serve --restore-from (server/startup/backup_finder.h, server/startup/restore.h).
    std::function<std::vector<pb::BackupOffer>()> find_backups = nullptr;
    std::function<Status(const std::string& file)> restore = nullptr;
  };
  struct Verdict {
    enum class Kind : uint8_t {
      kGoOn,  ///< Give the node description(), advice() and cluster_id(), which may have changed.
      kRestart,
      kLeave,  ///< The process ends with success.
      kFail,
    };
    Kind kind = Kind::kGoOn;
    Status error = {};
  };

  /// `options` and `fs` must outlive this object. The caller holds the directory's lock.
  Lifecycle(const Options& options, storage::FileSystem& fs, Tools tools);

  /// Reads the directory, and completes any change that a crash has interrupted.
  Status load(Instant now);
  [[nodiscard]] bool asks_first(Instant now) const;
  /// Once after each load().
  Result<Bootstrapped> take_node();
  /// `report` is NodeLoop::report().
  Verdict update(const pb::ClusterAnswer& report, const NodeNews& news, Instant now);
  /// Nothing if no survey is due. Otherwise judge() must follow, also if there is no URL.
  std::optional<Questions> questions(Instant now);
  Verdict judge(const Survey& survey, Instant now);
  /// Makes the change that a verdict has called for. No node may run.
  Status finish();

  void set_wanted_size(unsigned size);
  /// How long the owner may sleep if the node has no news.
  [[nodiscard]] Duration pause(Instant now) const;
  /// Completes NodeLoop::report() to this process's answer, by pb::ClusterAnswer::MergeFrom().
  [[nodiscard]] pb::ClusterAnswer description() const;
  /// Whom it waits for, or what is wrong with the others. It may be empty.
  [[nodiscard]] const std::string& advice() const { return advice_.text; }
  [[nodiscard]] Reason advice_reason() const { return advice_.reason; }
  [[nodiscard]] bool is_waiting() const { return enrollment_.has_value(); }
  [[nodiscard]] uint64_t cluster_id() const { return is_waiting() ? 0 : file_.cluster_id(); }

 private:
  using Change = std::function<Status()>;

  Status complete_changes();
  Status load_etcd_folder();
  Status load_member(Instant now);
  Status begin_waiting(Instant now);
  Verdict restart_after(Change change);
  static Verdict failure(Status error) { return {Verdict::Kind::kFail, std::move(error)}; }
  void set_advice(Advice advice);
  [[nodiscard]] std::string query(Instant now) const;

  // WAITING and HELD
  Verdict judge_waiting(const Survey& survey, Instant now);
  Verdict enroll(Enrollment::Decision decision);
  Status import_etcd_data();
  Status replace_etcd_data(const Enrollment::Decision& decision);
  Status take_identity(const Enrollment::Decision& decision);
  /// Makes the directory count as empty.
  Status give_up_identity();

  // MEMBER (lifecycle_member.cc)
  Verdict update_member(const pb::ClusterAnswer& report, const NodeNews& news, Instant now);
  Verdict judge_member(const Survey& survey, Instant now);
  void store_peers();
  Verdict act_on(const Finding& finding);
  [[nodiscard]] pb::WayBack way_back_from_here() const;
  Status write_stopped(pb::WayBack way, pb::WayBack::Cause cause, std::string reason, bool may_return);
  Status keep_beside(const std::vector<uint64_t>& successors);
  /// True if the member could act before a peer has had the chance to object.
  [[nodiscard]] bool decides_alone() const;
  [[nodiscard]] std::vector<std::string> urls_to_check() const;

  // The operator's requests (lifecycle_requests.cc). An error is a refusal.
  [[nodiscard]] bool has_request() const;
  Status accept_drill();
  Verdict take_request(const Survey& survey, Instant now);
  Result<Verdict> carry_out(const OperatorRequest& request, const Survey& survey, Instant now);
  Result<Verdict> recover(OperatorRequest::Kind kind, const Survey& survey, Instant now);
  Result<Verdict> await_other_survivor(const Survey& survey, Instant now);
  Status accept_passed_request(const Survey& survey);
  Status request_recovery_if_embedded(const Survey& survey);
  [[nodiscard]] Survey with_own_answer(Survey survey) const;
  Result<Verdict> retire(const Survey& survey);
  Result<Verdict> revive(const Survey& survey);
  Status vote_again(const std::vector<uint64_t>& successors);
  Status end_request();
  /// The identity of the data, also while it is held.
  pb::Identity& member_file() { return hold_ ? held_file_ : file_; }

  const Options& options_;
  const std::string& dir_;
  storage::FileSystem& fs_;
  const Tools tools_;
  const uint64_t process_;
  unsigned wanted_ = 0;

  pb::Identity file_;                     ///< as on the disk, or as it will be
  bool has_other_data_ = false;           ///< while it waits: restored, or left from its time as a member
  std::optional<Enrollment> enrollment_;  ///< exactly in WAITING and HELD
  std::optional<Hold> hold_;              ///< exactly in HELD
  pb::Identity held_file_;
  EtcdFolder etcd_;
  bool was_loaded_ = false;
  RecoveryAgreement agreement_;
  uint64_t passed_to_ = 0;  ///< the member that has got this one's request to recover
  Instant passed_at_;
  std::optional<Enrollment::Decision> expected_;  ///< The waiting node runs as this founder.
  std::optional<Bootstrapped> node_;              ///< until take_node()
  bool is_running_ = false;
  bool has_seen_leader_ = false;  ///< since load()
  pb::ClusterAnswer own_;         ///< of the member, also in HELD
  std::string stored_peers_;
  std::vector<std::string> callers_;
  std::map<std::string, Instant> guests_;  ///< their URLs, and when they last asked
  std::vector<std::string> rival_urls_;    ///< Other clusters have answered there in the last survey.
  std::vector<std::string> moved_urls_;
  Change change_;
  Advice advice_;
  std::string logged_advice_;

  uint64_t surveys_ = 0;  ///< since load()
  Instant surveyed_at_;
  Instant leader_seen_at_;
  bool is_in_doubt_ = false;  ///< A survey is due soon.
};

}  // namespace rallypoint::server
