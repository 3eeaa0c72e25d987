// Run: the state machine of one training run. ARCHITECTURE.md has the terms, and rendezvous/README.md the
// rules.
//
//          start_round(), resume_round()
//       FORMING -----------------> RUNNING
//        ^  |   <-----------------    |
//        |  |     break_round()       |
// reopen |  | close_run()             | close_run()
//        |  v                         |
//       CLOSED <----------------------+
//
// Run receives the events and keeps the rows. The rules are in its parts, which are listed at the end of the
// class. Every part may read the row v1::Run, but each field has one part that writes it. The rows of the
// nodes are shared, and change only through Roster::edit().
//
// Each public event runs in take_event(), never inside another one. First the event changes nodes and the
// state. Then settle() makes the transitions that have become due. Nodes are erased only there and in
// RunAgents::find_or_add(), so a reference to a node stays valid during an event.
//
// Pure; owned by RunBook. An event costs O(log n) in the nodes, or O(n log n) if it changes state or config.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "rendezvous/part.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_agents.h"
#include "rendezvous/run/run_answers.h"
#include "rendezvous/run/run_budget.h"
#include "rendezvous/run/run_causes.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_deadlines.h"
#include "rendezvous/run/run_holds.h"
#include "rendezvous/run/run_interruptions.h"
#include "rendezvous/run/run_newcomers.h"
#include "rendezvous/run/run_replacement.h"
#include "rendezvous/run/run_rounds.h"
#include "rendezvous/run/run_saves.h"
#include "rendezvous/run/run_seating.h"
#include "rendezvous/run/run_settings.h"
#include "rendezvous/run/run_verdicts.h"

namespace rallypoint::rendezvous {

class Run {
 public:
  Run(v1::Run row, RunWorld& world);
  Run(const Run&) = delete;
  Run& operator=(const Run&) = delete;

  // Events from the log, one for each write of rendezvous/methods.h. An error is the answer to the caller.
  Status apply(const v1::JoinRequest& request, const Moment& moment);
  Status apply(const v1::LeaveRequest& request, const Moment& moment);
  Status apply(const v1::CloseRequest& request, const Moment& moment);
  Status apply(const v1::ReopenRequest& request, const Moment& moment);
  Status apply(const v1::ConfigureRequest& request, const Moment& moment);
  Status apply(const v1::FailRequest& request, const Moment& moment);
  Status apply(const v1::PromiseRequest& request, const Moment& moment);
  Status apply(const v1::HoldRequest& request, const Moment& moment);
  Status apply(const v1::ResumeRequest& request, const Moment& moment);
  Status apply(const v1::HealthRequest& request, const Moment& moment);
  Status apply(const v1::NoticeRequest& request, const Moment& moment);
  Status apply(const v1::SaveRequest& request, const Moment& moment);
  Status apply(const v1::AgreeRequest& request, const Moment& moment);
  Status apply(const v1::ConfirmRequest& request, const Moment& moment);
  Status apply(const v1::CanSaveRequest& request, const Moment& moment);
  void apply(const v1::Lost& lost, const Moment& moment);
  /// The drain of these nodes has begun or ended. False if the run has no agent on them.
  bool follow_drains(const DrainNames& nodes, const Moment& moment);
  /// Breaks the round if it is still running. `reason` says which limit has passed.
  void hang(uint64_t round, const v1::Verdict& verdict, const std::string& reason, const Moment& moment);
  /// Ends a running or interrupted round without blame, because the tokens of its workers are invalid.
  void end_refounded_round(const Moment& moment);
  /// Handles all deadlines up to the moment, in order.
  void expire(const Moment& moment);
  /// In place of expire(), which can't process them: removes the due deadlines of a closed run from its rows.
  void drop_due_deadlines(Instant now);
  /// Cluster time; 0 = none.
  [[nodiscard]] int64_t next_deadline() const { return deadlines_.next_deadline(); }

  // ---- answers ----
  [[nodiscard]] Answer ask_join(const v1::JoinRequest& request) const { return answers_.ask_join(request); }
  [[nodiscard]] Answer ask_watch(const v1::WatchRequest& request) const {
    return answers_.ask_watch(request);
  }
  [[nodiscard]] Answer ask_agree(const v1::AgreeRequest& request) const { return saves_.ask_agree(request); }
  [[nodiscard]] Answer ask_confirm(const v1::ConfirmRequest& request) const {
    return saves_.ask_confirm(request);
  }
  [[nodiscard]] Answer ask_resume(const v1::ResumeRequest& request) const {
    return interruptions_.ask_resume(request);
  }
  /// Nothing if the run has no agent on these nodes. `used` gets the nodes that have one. O(n).
  [[nodiscard]] std::optional<v1::PreviewDrainResponse::Use> preview_drain(
      const DrainNames& nodes, std::set<std::string_view>& used) const {
    return agents_.preview_drain(nodes, used);
  }
  /// The answer to most writes.
  [[nodiscard]] v1::RunResponse response() const { return answers_.response(); }
  /// `now` is the cluster time of the last applied entry.
  [[nodiscard]] Answer describe(const v1::DescribeRequest& request, Instant now) const {
    return answers_.describe(request, now);
  }
  /// The one way from a name and a number in a request to a round and a seat. Nothing unless `round` is the
  /// newest one and the node had a seat in it.
  [[nodiscard]] std::optional<SeatInRound> find_seat(std::string_view node, uint64_t round) const {
    return round_.find_seat(node, round);
  }
  /// True if the run is open and has neither an agent nor a hold.
  [[nodiscard]] bool is_empty() const { return deadlines_.is_empty(); }
  /// True if the workers of the node have ended well in the running round.
  [[nodiscard]] bool has_finished(std::string_view node) const { return round_.has_finished(node); }
  [[nodiscard]] const v1::Run& row() const { return row_; }
  [[nodiscard]] const Roster::Nodes& nodes() const { return roster_.nodes(); }
  /// The newest round; null = there was none yet.
  [[nodiscard]] const v1::Round* round() const { return round_.get(); }
  [[nodiscard]] const std::shared_ptr<const v1::Round>& shared_round() const { return round_.shared(); }
  [[nodiscard]] const Roster::Counts& counts() const { return roster_.counts(); }
  /// True if neither the run nor its job may be forgotten, because a later launch must wait for it. Only a
  /// hold binds a later launch: all other waits end when the run closes. The run wakes a node when this
  /// changes.
  [[nodiscard]] bool must_be_kept() const {
    return context_.has(since::kKeptPromises) && roster_.counts().holding != 0;
  }
  /// When an announced pause was last in force, as far as this process has seen. It serves answers only.
  [[nodiscard]] Instant last_promised() const { return agents_.last_promised(); }
  /// When the node's wait for a round times out; 0 = it has no timeout now.
  [[nodiscard]] int64_t join_deadline(const NodeRecord& record) const {
    return deadlines_.join_deadline(record);
  }
  /// When a forming run stops waiting for more nodes; 0 = it has too few.
  [[nodiscard]] int64_t last_call_end_us() const { return deadlines_.last_call_end_us(); }
  using Timeouts = AgentTimeouts;
  [[nodiscard]] Timeouts timeouts(const v1::Member& record) const { return deadlines_.timeouts(record); }
  /// What the run waits for, as text for people; empty = nothing. Remaining times count from `now` or from
  /// the last event, whichever is later.
  [[nodiscard]] std::string waiting_for(Instant now = {}) const { return answers_.waiting_for(now); }
  /// Compares the present nodes; if there are none, those of the newest round. O(n) after one came or went.
  [[nodiscard]] const FactComparison& compare_facts() const { return agents_.compare_facts(); }
  /// Of all its rows; see rendezvous/counted_bytes.h. O(1).
  [[nodiscard]] uint64_t bytes() const;
  /// Aborts if an invariant does not hold. O(n).
  void check_invariants() const;

  // ---- rows ----
  Status load_member(v1::Member row);
  Status load_round(v1::Round round);
  /// Must be called after all rows are loaded.
  Status loaded();
  /// After loaded(): clears the fields that the cluster version in force does not have. True if a row
  /// changed.
  bool drop_newer_fields();
  /// The part of that which a downgrade to version 3 or 4 needs. It may be called between any two events.
  bool drop_version_5_fields();
  /// The same for a downgrade to version 5.
  bool drop_version_6_fields();
  /// The same for a downgrade to version 6.
  bool drop_version_7_fields();
  /// The same for a downgrade to version 7.
  bool drop_version_8_fields();
  /// The same for a downgrade to version 8.
  bool drop_version_9_fields();
  /// Applies the drains by the rule of the cluster version in force. True if a row changed.
  bool match_drains_again();
  /// From cluster version 6 on, removes the unknown fields that earlier versions have stored with a node or a
  /// config. It may be called between any two events. True if a row changed.
  bool drop_unknown_fields();
  /// Adds what has changed since the last call to the batch, and to the digest.
  void collect(storage::WriteBatch& batch, uint64_t& digest);
  /// Deletes all rows of the run. Call collect() first.
  void erase_rows(storage::WriteBatch& batch, uint64_t& digest) const;
  static std::string row_key(std::string_view id);
  static std::string round_key(std::string_view id);
  static std::string node_key(std::string_view id, std::string_view node);

 private:
  /// Runs one event: `change` returns an error if it refuses the event, or whether the run has to settle.
  template <class Change>
  Status take_event(const Moment& moment, Change&& change);
  Result<AfterEvent> admit(const v1::JoinRequest& request, const std::optional<v1::RunConfig>& wanted);
  void note_workers_gone(NodeRecord& record);
  void expire_node(NodeRecord& record);
  void settle();
  void settle_cause();
  void start_round_or_give_up();

  v1::Run row_;
  bool row_changed_ = true;  ///< since the row was last written
  uint64_t row_hash_ = 0;    ///< of the row as it was last written

  // The parts. Each one calls only parts that come before it.
  Roster roster_;
  RunContext context_;
  NewestRound round_;
  RunSettings settings_;
  RunDeadlines deadlines_;
  RunAgents agents_;
  RunBudget budget_;
  RunHolds holds_;
  RunInterruptions interruptions_;
  RunVerdicts verdicts_;
  RunCauses causes_;
  RunSuspects suspects_;
  RunSeating seating_;
  RunNewcomers newcomers_;
  RunPlannedSaves saves_;
  RunRounds rounds_;
  RunAnswers answers_;
};

template <class Change>
Status Run::take_event(const Moment& moment, Change&& change) {
  context_.begin_event(moment);
  agents_.note_promises();
  answers_.forget_waiting_text();
  row_changed_ = true;
  const Result<AfterEvent> next = change();
  if (next.is_ok()) settings_.note_compat(moment.compat);
  if (next.is_ok() && *next == AfterEvent::kSettle) settle();
  context_.end_event();
  return next.status();
}

}  // namespace rallypoint::rendezvous
