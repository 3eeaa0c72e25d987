// Lifecycle is the one state machine that says who a data directory is. It never decides that from the
// options alone, unless no other machine can be its peer. It asks the others, before the ports open and while
// they are open. If it knows none, it waits a moment for their call, and its clients wait too.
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
//   1. A cluster that has a quorum and something to lose keeps serving
//      (server/lifecycle/founding/self_check.h).
//   2. Data moves aside only when a leader offers a replacement (server/lifecycle/founding/hold.h).
//   3. Members that reach each other never found two clusters, and the newest data among them wins
//      (server/lifecycle/founding/enrollment.h, server/lifecycle/recovery/recovery_agreement.h).
// In doubt, a process waits and names the command that decides
// (server/lifecycle/recovery/operator_request.h).
//
// A clone stops without a change. Stopping a process changes nothing. raft/receipts.h notices a rollback. In
// WAITING and HELD, a node without data runs, so that probes and `status` work. --restore-from makes an empty
// directory a restored one while it waits, and so does --import-etcd-data
// (server/lifecycle/migration/etcd_folder.h).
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

#include <map>
#include <optional>
#include <string>
#include <variant>

#include "server/lifecycle/startup/member_state.h"
#include "server/lifecycle/startup/request_handler.h"
#include "server/lifecycle/startup/waiting_state.h"

namespace rallypoint::server {

class Lifecycle {
 public:
  using Tools = LifecycleTools;
  using Verdict = LifecycleVerdict;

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
  [[nodiscard]] const Advice& advice() const { return context_.advice; }
  [[nodiscard]] bool is_waiting() const { return waiting() != nullptr; }
  [[nodiscard]] uint64_t cluster_id() const {
    return member() == nullptr ? 0 : member()->data().file.cluster_id();
  }

 private:
  Result<pb::Identity> complete_changes();
  Result<EtcdFolder> load_etcd_folder(bool has_identity);
  Status load_member(pb::Identity file, Bootstrapped node, Instant now);
  [[nodiscard]] std::string query(Instant now) const;
  Verdict judge_member(MemberState& state, const Survey& survey, Instant now);
  Verdict judge_waiting(WaitingState& state, const Survey& survey, Instant now);
  Verdict judge_held(HeldState& state, const Survey& survey, Instant now);

  // These are null in the other states. A held process waits too.
  MemberState* member() { return std::get_if<MemberState>(&state_); }
  [[nodiscard]] const MemberState* member() const { return std::get_if<MemberState>(&state_); }
  WaitingState* waiting() { return const_cast<WaitingState*>(std::as_const(*this).waiting()); }
  [[nodiscard]] const WaitingState* waiting() const;

  LifecycleContext context_;
  std::variant<std::monostate, WaitingState, HeldState, MemberState>
      state_;  ///< empty unless load() has succeeded
  RequestHandler requests_{context_};
  std::map<std::string, Instant> guests_;  ///< their URLs, and when they last asked
  bool was_loaded_ = false;
  uint64_t surveys_ = 0;  ///< since load()
  Instant surveyed_at_;
};

}  // namespace rallypoint::server
