// Lifecycle is the one state machine that says who a data directory is. It never decides that from the
// options alone, unless they name no peer. It asks the others, before the ports open and while they are open.
//
//      an empty or a restored directory
//                    |
//                    v        all founders agree, or a cluster lists its URL
//      +------->  WAITING  ---------------------------------------------------->  MEMBER  <---+
//      |             ^                                                           |  |  |      |
//      |             |  rolled back, or differs: the data is set aside           |  |  +------+
//      |             |  has no entry, and its cluster is gone                    |  |  `recover`: a new
//      |             +-----------------------------------------------------------+  |  cluster id
//      |                                                                            |
//      |  the data stays until a cluster    removed, or its cluster was recovered   |
//      +--- lists the member again ---  STOPPED  <----------------------------------+
//
// A member that may have writes which the other cluster lacks stays in STOPPED until an operator acts. So
// does a lone founder whom a former peer has called.
//
// A clone stops without a change. Stopping a process changes nothing. Enrollment has the rules of WAITING,
// check_self() those of MEMBER, and raft/receipts.h notices a rollback. A waiting process runs a node without
// data, so that probes and `status` work. --restore-from makes an empty directory a restored one while it
// waits.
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
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "server/startup/bootstrap.h"
#include "server/startup/enrollment.h"
#include "server/startup/self_check.h"

namespace rallypoint::server {

/// What a running node has noticed since it was last asked.
struct NodeNews {
  /// A member of another cluster that has dialled this process.
  struct Caller {
    std::vector<std::string> urls;
    bool knows_this_member = false;  ///< It has data, and has asked for this member's id.
  };
  std::vector<Caller> callers;
  bool was_refused = false;
  bool is_rolled_back = false;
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
  [[nodiscard]] const std::string& advice() const { return advice_; }
  [[nodiscard]] bool is_waiting() const { return enrollment_.has_value(); }
  [[nodiscard]] uint64_t cluster_id() const { return is_waiting() ? 0 : file_.cluster_id(); }

 private:
  using Change = std::function<Status()>;

  Status complete_changes();
  Status load_member(Instant now);
  Status begin_waiting(std::optional<pb::WayBack> way, Instant now);
  Verdict restart_after(Change change);
  void set_advice(std::string advice);

  // WAITING
  Verdict enroll(Enrollment::Decision decision);
  Status take_identity(const Enrollment::Decision& decision);

  // MEMBER
  Verdict act_on(const Finding& finding);
  [[nodiscard]] pb::WayBack way_back_from_here() const;
  Status write_stopped(pb::WayBack way, std::string reason, bool may_return);
  Verdict stop_for_good(const pb::WayBack& way, const std::string& reason);
  [[nodiscard]] bool is_asked_to_recover() const;
  Verdict recover(const Survey& survey);
  [[nodiscard]] bool founded_alone() const;
  [[nodiscard]] std::vector<std::string> urls_to_check() const;

  const Options& options_;
  const std::string& dir_;
  storage::FileSystem& fs_;
  const Tools tools_;
  const uint64_t process_;
  unsigned wanted_ = 0;

  pb::Identity file_;                     ///< as on the disk, or as it will be
  bool has_other_data_ = false;           ///< while it waits: restored, or left from its time as a member
  std::optional<Enrollment> enrollment_;  ///< exactly while it waits
  std::optional<Enrollment::Decision> expected_;  ///< The waiting node runs as this founder.
  std::optional<Bootstrapped> node_;              ///< until take_node()
  bool is_running_ = false;
  bool is_restored_ = false;
  pb::ClusterAnswer own_;
  std::string stored_peers_;
  std::vector<std::string> callers_;
  Change change_;
  std::string advice_;
  std::string logged_advice_;

  uint64_t surveys_ = 0;  ///< since load()
  Instant surveyed_at_;
  Instant leader_seen_at_;
  bool is_in_doubt_ = false;  ///< A survey is due soon.
};

}  // namespace rallypoint::server
