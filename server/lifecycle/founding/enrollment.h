// Enrollment decides who a data directory without an identity becomes. Its owner asks the peers again and
// again, and passes each survey to decide(). There are two ways (server/lifecycle/startup/lifecycle.h):
//
// Joining. A cluster that has a leader lists this process's peer URL. It was added, or has lost its data.
// Without a leader a new directory could not take part anyway, and the list may be old. A directory with
// data joins only a cluster that may replace that (server/lifecycle/founding/hold.h), or that began with the
// same backup.
//
// Founding. No peer knows a cluster, and all founders wait with the same plan. Then the first of them by name
// draws the cluster's id, and the others take it from that one. Only one decides, so that no two ids are
// drawn. If founders have restored data, it must be the same, and only these decide and vote. Founders with
// empty directories then join. If the cluster may have grown beyond the founders, they first wait for a call
// from its other members. A lone founder must assume that if other machines can reach its peer port.
//
// Restoring. If a process has --restore-from or restored data, no empty cluster is founded. The first founder
// by name waits for the wanted size, and chooses the one process that restores its file
// (server/lifecycle/founding/backup_choice.h). Then that founds as above, also if it is not among the
// founders.
//
// Importing. If a process has data of etcd, no empty cluster is founded either. When all founders wait and
// agree, the one with the newest data imports it (server/lifecycle/founding/etcd_choice.h), and then founds
// as above.
// --initial-cluster-state does not count, because etcd's users change it after the first start.
//
// Nor is an empty cluster founded if a founder has evidence of data (server/lifecycle/recovery/evidence.h).
// That founder takes part like one whose --restore-from names a missing file.
//
// The members of a cluster that has grown have different lists in --initial-cluster. So the list in the data,
// etcd's or that of a restore, replaces a list that cannot work. Members of etcd that are no founders may
// join for a while.
//
// It is pure, apart from Inputs::same_port.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "raft/base/option_defaults.h"
#include "raft/base/reason.h"
#include "server/common/config/options.h"
#include "server/lifecycle/founding/hold.h"
#include "server/lifecycle/founding/survey.h"
#include "storage/etcd_files/etcd_hashes.h"

namespace rallypoint::server {

/// Members dial a peer that is down once a second. If there may be members besides the founders, these get
/// the time to do so.
inline constexpr Duration kWaitForCallers = Duration::seconds(2);

inline constexpr std::string_view kDefaultPeerUrl = option_defaults::kListenPeerUrl;

/// The same on every member that is given these URLs and this token, as in etcd.
NodeId member_id_of(const pb::ClusterInfo::Member& member, const std::string& token);

class Enrollment {
 public:
  struct Inputs {
    uint64_t process = 0;
    DirectoryId directory;
    uint64_t drawn_id = 0;  ///< for the cluster, if this process decides
    std::optional<pb::Identity::Restored> restored = {};
    std::optional<pb::WayBack> way_back = {};
    std::optional<Hold> hold = {};  ///< If it is set, so is `way_back`.
    std::optional<pb::EtcdOffer> etcd = {};
    std::shared_ptr<const storage::EtcdHashes> etcd_hashes = nullptr;
    std::string lost_data_advice = {};  ///< if data that has replaced etcd's is gone
    int64_t unix_time = 0;              ///< in seconds, at the construction
    /// Compares a name with an address, or with another name.
    std::function<bool(const std::string& url, const std::string& other)> same_port;
  };
  struct Decision {
    enum class Kind : uint8_t { kWait, kRefuse, kFound, kJoin, kRestore, kImport, kVoteAgain };
    static Decision wait(std::string text, Reason reason = Reason::kNone) {
      return {.kind = Kind::kWait, .text = std::move(text), .reason = reason};
    }
    static Decision refuse(std::string text) { return {Kind::kRefuse, std::move(text)}; }

    Kind kind = Kind::kWait;
    std::string text = {};  ///< why it waits or refuses, the file to restore, or an importer's warning
    uint64_t cluster_id = 0;
    NodeId member = {};
    raft::Membership membership = {};      ///< with which the log begins; one that joins knows no voters
    std::string token_secret = {};         ///< if it follows the founder of a restored cluster
    bool may_be_last_copy = false;         ///< of the held data, if it joins
    Reason reason = Reason::kNone;         ///< why it waits
    pb::Identity::Restored imported = {};  ///< the founders and etcd's members, if it imports
  };

  /// `options` must outlive this object.
  Enrollment(const Options& options, Inputs inputs, Instant now);

  void set_wanted_size(unsigned size) { wanted_ = size; }
  /// What --restore-from stands for.
  void set_offers(std::vector<pb::BackupOffer> offers) { offers_ = std::move(offers); }
  /// What evidence_of_data() has returned.
  void set_evidence(std::string evidence) { evidence_ = std::move(evidence); }
  /// For a restored directory: founders that are silent become learners. It fails unless it waits for such.
  Status go_on_alone();
  /// A member of some cluster has dialled this process, and can be asked at this URL.
  void add_caller(const std::string& url);
  [[nodiscard]] std::vector<std::string> urls_to_ask() const;
  Decision decide(const Survey& survey, Instant now);

  [[nodiscard]] const pb::ClusterInfo::Member& self() const { return self_; }
  [[nodiscard]] pb::ClusterAnswer::Plan plan() const;
  /// True if others may need this process's answers to found a cluster.
  [[nodiscard]] bool is_founder() const { return own_place(founders()).has_value() && !inputs_.way_back; }
  /// What decide() will return if an empty cluster is founded as the options say, but for the cluster's id.
  [[nodiscard]] std::optional<Decision> expected_founding() const;
  /// The id of the cluster that it asks to add it, 0 for any, or nothing.
  [[nodiscard]] std::optional<uint64_t> cluster_to_ask() const;
  /// False while a cluster may exist, or if the directory has data or must only join.
  [[nodiscard]] bool may_found_anew() const;
  [[nodiscard]] Duration waited(Instant now) const { return now - began_; }

 private:
  using Listed = pb::ClusterInfo::Member;
  using List = std::vector<Listed>;

  using Answers = std::vector<const pb::ClusterAnswer*>;
  /// The founders as they describe themselves, by name, with the directories of those that have restored
  /// data.
  using Agreed = std::map<std::string, std::pair<Listed, DirectoryId>>;
  struct Choice {
    uint64_t process = 0;
    std::string name, file;
  };

  [[nodiscard]] List founders() const;
  [[nodiscard]] std::optional<size_t> own_place(const List& list) const;
  [[nodiscard]] bool is_same_member(const Listed& a, const Listed& b) const;
  [[nodiscard]] const Listed* find_self(const pb::ClusterInfo& info) const;
  [[nodiscard]] bool may_found_empty() const;
  [[nodiscard]] bool agrees_to_import() const;
  void learn(const Survey& survey, Instant now);

  // Joining (enrollment.cc)
  [[nodiscard]] bool may_join(const pb::ClusterAnswer& cluster, const Survey& survey) const;
  Decision join(Answers clusters, const Survey& survey, Instant now);
  Decision stay_outside(const pb::ClusterAnswer& cluster, Instant now);
  [[nodiscard]] Decision wait_for_cluster(const Survey& survey, Instant now) const;

  // Founding (enrollment_founding.cc)
  static Decision wait_because(const std::string& cause, Reason reason = Reason::kNone) {
    return Decision::wait("the first start waits, because " + cause, reason);
  }
  /// Such a wait is normal, and ends by itself when all founders run.
  static Decision await_founders(const std::string& how_long) {
    return Decision::wait("the first start waits" + how_long, Reason::kAwaitsFounders);
  }
  [[nodiscard]] std::optional<Decision> follow_founder(const Survey& survey) const;
  /// The plan of the founder that has chosen this process, or null.
  [[nodiscard]] const pb::ClusterAnswer::Plan* chosen_by(const Survey& survey) const;
  Decision found(const Survey& survey, Instant now);
  /// Empty if this founder agrees.
  [[nodiscard]] std::string objection_of(const Listed& founder, const pb::ClusterAnswer& answer,
                                         const List& founders) const;
  [[nodiscard]] bool may_leave_out(const Listed& founder, const Survey& survey, Instant now) const;
  /// Nothing if no process has data to begin with.
  std::optional<Decision> choose_data(const Survey& survey, const Agreed& agreed, Instant now);
  Decision choose_restorer(const Answers& waiting, const Agreed& agreed);
  [[nodiscard]] Decision first_membership(const Agreed& agreed, const List& absent) const;
  [[nodiscard]] uint64_t id_by_older_releases() const;
  [[nodiscard]] bool is_same_list(const List& ours,
                                  const google::protobuf::RepeatedPtrField<Listed>& theirs) const;

  // Importing (enrollment_import.cc)
  void take_recorded_list(const google::protobuf::RepeatedPtrField<Listed>& members);
  void learn_from_offers(const Survey& survey);
  [[nodiscard]] bool uses_recorded_list() const;
  /// Adds this process's hashes at the revisions of that offer.
  void add_hashes_for(const pb::EtcdOffer& other);
  /// True if that founder only waits to be told its place, whatever its list is.
  [[nodiscard]] bool follows_import(const pb::ClusterAnswer& founder) const;
  [[nodiscard]] Decision choose_importer(const Survey& survey, const List& founders, Instant now) const;
  /// Nothing unless data of etcd keeps this process from founding.
  [[nodiscard]] std::optional<Decision> wait_for_import(const Survey& survey) const;

  /// The members that the data names. It is empty unless that has this process at its present URL.
  struct RecordedList {
    List members;
    uint64_t applied = 0;    ///< of the offer that it comes from
    bool is_needed = false;  ///< It stays, so that no two founders import with different lists.
    std::set<std::string>
        dissenters;  ///< listed members whose options had another list when they last answered
  };

  const Options& options_;
  const Inputs inputs_;
  const Instant began_;
  Listed self_;
  List listed_;  ///< the possible founders, in the order of the options
  RecordedList recorded_;
  pb::EtcdOffer etcd_offer_;  ///< with its hashes
  bool is_awaited_ = false;   ///< by `offering_`
  std::string token_;
  unsigned wanted_ = 0;
  std::vector<pb::BackupOffer> offers_;
  std::string evidence_;
  std::string reached_self_at_;
  pb::ClusterInfo known_;  ///< the cluster that was seen last
  /// A member of that cluster does not say that it is gone, so it may still exist.
  bool is_cluster_possible_ = false;
  std::deque<std::string> callers_;
  bool was_called_ = false;  ///< since the last survey
  std::optional<Instant> called_at_;
  std::optional<Instant> unlisted_since_;
  pb::ClusterAnswer offering_;  ///< the cluster that the last survey has chosen to join, if any
  /// It stays while that process may be restoring, so that no second one does.
  std::optional<Choice> choice_;
  std::map<std::string, Instant> answered_at_;  ///< by a founder's first URL
  bool lacks_founders_ = false;                 ///< in the last survey
  bool goes_on_alone_ = false;
};

}  // namespace rallypoint::server
