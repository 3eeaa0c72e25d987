// Run: the state machine of one training run. ARCHITECTURE.md has the terms, and rendezvous/README.md the rules.
//
//                 start_round()
//       FORMING -----------------> RUNNING
//        ^  |   <-----------------    |
//        |  |     break_round()       |
// reopen |  | close_run()             | close_run()
//        |  v                         |
//       CLOSED <----------------------+
//
// Only change_state() changes the state. Each public event runs in take_event(), never inside another one.
// First the event changes nodes and the state. Then settle() makes the transitions that have become due.
// Nodes are erased only there and in find_or_add(), so a reference to a node stays valid during an event.
//
// Pure; owned by RunBook. An event costs O(log n) in the nodes, or O(n log n) if it changes state or config.
#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/check.h"
#include "raft/base/liveness.h"
#include "raft/base/status.h"
#include "rendezvous/run/drains.h"
#include "rendezvous/run/node_facts.h"
#include "rendezvous/part.h"
#include "rendezvous/run/rank_assigner.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_request.h"

namespace rallypoint::rendezvous {

/// What all runs share.
struct RunWorld {
  ClusterVersion version = ClusterVersion::k1;  ///< the rules in force
  uint64_t attempts = 0;                        ///< the newest attempt's number
  bool attempts_changed = false;
  /// Attempts that began or ended, and agents that came, since they were last taken; in order.
  struct AttemptChange {
    std::string run;
    uint64_t attempt = 0;
    bool began = false;
  };
  std::vector<AttemptChange> attempt_changes;
  std::vector<AgentId> entered;
  std::vector<v1::MoveRequest> job_moves;  ///< for the jobs whose workers have ended a save
  Drains drains;
  Touched* touched = nullptr;
  /// The verdict on a hang that is suspected in the running round of a run; null = none is.
  std::function<const v1::Verdict*(std::string_view run)> find_suspicion = [](auto) { return nullptr; };
  /// How many rounds of a run in a row have broken without a new step, up to the one that has just broken.
  std::function<uint32_t(std::string_view run)> count_rounds_without_step = [](auto) { return 0U; };
};

/// The place of a node in a round. It is valid until the next round begins.
struct SeatInRound {
  const v1::Round& round;
  const v1::Seat& seat;
};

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
  Status apply(const v1::HealthRequest& request, const Moment& moment);
  Status apply(const v1::NoticeRequest& request, const Moment& moment);
  Status apply(const v1::SaveRequest& request, const Moment& moment);
  Status apply(const v1::AgreeRequest& request, const Moment& moment);
  Status apply(const v1::ConfirmRequest& request, const Moment& moment);
  void apply(const v1::Lost& lost, const Moment& moment);
  /// The drain of these nodes has begun or ended. False if the run has no agent on them.
  bool follow_drains(const google::protobuf::RepeatedPtrField<std::string>& nodes, const Moment& moment);
  /// Breaks the round if it is still running. `reason` says which limit has passed.
  void hang(uint64_t round, const v1::Verdict& verdict, const std::string& reason, const Moment& moment);
  /// Handles all deadlines up to the moment, in order.
  void expire(const Moment& moment);
  /// Cluster time; 0 = none.
  [[nodiscard]] int64_t next_deadline() const;

  // ---- answers ----
  [[nodiscard]] Answer ask_join(const v1::JoinRequest& request) const;
  [[nodiscard]] Answer ask_watch(const v1::WatchRequest& request) const;
  [[nodiscard]] Answer ask_agree(const v1::AgreeRequest& request) const;
  [[nodiscard]] Answer ask_confirm(const v1::ConfirmRequest& request) const;
  /// Nothing if the run has no agent on these nodes. `used` gets the nodes that have one. O(n) if any has.
  [[nodiscard]] std::optional<v1::PreviewDrainResponse::Use> preview_drain(
      const google::protobuf::RepeatedPtrField<std::string>& nodes, std::set<std::string_view>& used) const;
  /// `now` is the cluster time of the last applied entry.
  [[nodiscard]] Answer describe(const v1::DescribeRequest& request, Instant now) const;
  /// The one way from a name and a number in a request to a round and a seat. Nothing unless `round` is the
  /// newest one and the node had a seat in it.
  [[nodiscard]] std::optional<SeatInRound> find_seat(std::string_view node, uint64_t round) const;
  /// True if the run is open and has no agent.
  [[nodiscard]] bool is_empty() const { return row_.state() == v1::FORMING && nodes_present() == 0; }
  /// True if the workers of the node have ended well in the running round.
  [[nodiscard]] bool has_finished(std::string_view node) const;
  [[nodiscard]] const v1::Run& row() const { return row_; }
  [[nodiscard]] const Roster::Nodes& nodes() const { return roster_.nodes(); }
  /// The newest round; null = there was none yet.
  [[nodiscard]] const v1::Round* round() const { return round_.get(); }
  [[nodiscard]] const std::shared_ptr<const v1::Round>& shared_round() const { return round_; }
  [[nodiscard]] const Roster::Counts& counts() const { return roster_.counts(); }
  /// When an announced pause was last in force, as far as this process has seen. It serves answers only.
  [[nodiscard]] Instant last_promised() const { return last_promised_; }
  /// When the node's wait for a round times out; 0 = it has no timeout now.
  [[nodiscard]] int64_t join_deadline(const NodeRecord& record) const {
    return roster_.join_deadline(record);
  }
  /// When a forming run stops waiting for more nodes; 0 = it has too few.
  [[nodiscard]] int64_t last_call_end_us() const {
    return row_.short_call_us() == 0 ? row_.last_call_us()
                                     : std::min(row_.last_call_us(), row_.short_call_us());
  }
  /// How long an agent may be silent, and how long it may take to reconnect. A seated agent relies on the
  /// times of its round, so shorter times apply only from the next round on.
  struct Timeouts {
    int64_t heartbeat_ms = 0, reconnect_ms = 0;
    /// Includes the time that an agent needs to find out that its connection is dead.
    [[nodiscard]] int64_t silent_ms() const { return liveness::silence_limit_ms(heartbeat_ms, reconnect_ms); }
  };
  [[nodiscard]] Timeouts timeouts(const v1::Member& record) const;
  /// What the run waits for, as text for people; empty = nothing. Remaining times count from `now` or from
  /// the last event, whichever is later.
  [[nodiscard]] std::string waiting_for(Instant now = {}) const;
  /// Compares the present nodes; if there are none, those of the newest round. O(n) after one came or went.
  [[nodiscard]] const FactComparison& compare_facts() const;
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
  [[nodiscard]] bool has(ClusterVersion rule) const { return world_.version >= rule; }
  [[nodiscard]] int64_t now_us() const { return event_time_.us; }

  // run.cc
  /// Has the waiting calls of this node, or of the whole run, evaluated again.
  void wake(const NodeRecord& record);
  void wake_all();
  /// For a request that stores something with the node. May forget other nodes to make room.
  Result<NodeRecord*> find_or_add(const std::string& node);
  /// Fails unless the node has an agent of that incarnation; 0 = any.
  Result<NodeRecord*> find_agent(std::string_view node, uint64_t incarnation);
  void forget_absent_nodes(bool also_never_seated);
  void check_nodes() const;

  // run_events.cc
  /// What an event that was not refused leads to.
  enum class Next : uint8_t { kNothing, kSettle };
  template <class Change>
  Status take_event(const Moment& moment, Change&& change);
  std::optional<v1::RunConfig> offer_config(const v1::RunConfig& requested);
  void evict_for(NodeRecord& record, const v1::Node& node);
  void break_round_on_request(NodeRecord& record);
  Status check_join(const v1::JoinRequest& request);
  Result<Next> admit(const v1::JoinRequest& request, const std::optional<v1::RunConfig>& wanted);
  void set_requested_config(NodeRecord& record, const std::optional<v1::RunConfig>& wanted);
  void enqueue_agent(NodeRecord& record, const v1::Node& node);
  void set_facts(NodeRecord& record, const v1::JoinRequest& request);
  void challenge(NodeRecord& record, const v1::Node& node);
  void dismiss_challenger(v1::Member& row) const;
  bool withdraw_challenge(std::string_view node, uint64_t incarnation);
  void expire_node(NodeRecord& record);

  // run_rounds.cc
  void settle();
  void change_state(v1::RunState to);
  void close_if_abandoned();
  void close_if_without_steps();
  void promote_spares();
  /// True if nodes wait for which the running round should make room.
  [[nodiscard]] bool has_newcomers() const;
  void announce_newcomers();
  [[nodiscard]] int64_t next_check_us() const;
  [[nodiscard]] bool is_round_due() const;
  void update_last_call();
  void shorten_last_call();
  /// True if nodes may be stopping their workers because they heard of newcomers.
  [[nodiscard]] bool is_resizing() const { return row_.resize_until_us() > now_us(); }
  [[nodiscard]] std::string resize_cause() const;
  void start_round();
  [[nodiscard]] std::vector<Candidate> list_candidates() const;
  std::shared_ptr<v1::Round> new_round(const Seating& seating);
  void leave_out_nodes(uint64_t round, Seating& seating);
  void seat_nodes(Seating seating, v1::Round& round);
  /// NODE_LEFT and RESIZED are always planned. Any other end counts as a failure.
  void break_round(const std::string& cause, const std::string& culprit, v1::RoundEnd::Kind kind,
                   bool is_planned = false);
  void end_attempt();
  void close_run(const std::string& by, const std::string& cause, bool succeeded);
  void mark_absent(NodeRecord& record, Code code, const std::string& reason);
  /// Only kLost is a failure. kStoppedFirst: see v1::LeaveRequest.
  enum class Departure : uint8_t { kLost, kLeft, kStoppedFirst };
  void remove_agent(NodeRecord& record, Code code, const std::string& reason, Departure departure);
  void adopt_requested_config();
  void on_config_changed();
  void encode_round();
  /// The newest round without its seats and decisions.
  [[nodiscard]] v1::Round brief_round() const;
  /// The nodes of the running round whose work is done.
  [[nodiscard]] uint32_t nodes_finished() const { return round_->nodes() - counts().seated; }
  [[nodiscard]] uint32_t candidates() const { return counts().ready + counts().spares; }
  [[nodiscard]] uint32_t nodes_present() const {
    return candidates() + counts().parked + counts().seated + counts().done;
  }

  // run_causes.cc
  void note_failure(NodeRecord& record);
  void revoke_failure(NodeRecord& record);
  /// v1::Run.cause_doubt: a cause with a smaller number replaces one with a larger number.
  enum Doubt : uint32_t { kLost = 0, kWorkerFailed = 1, kAsked = 2 };
  bool set_root_cause(const NodeRecord& record, const std::string& reason, Doubt doubt);
  void replace_cause(const std::string& culprit, const std::string& reason, Doubt doubt);
  void record_end(v1::RoundEnd::Kind kind);
  void clear_end();
  [[nodiscard]] v1::RoundEnd round_end() const;
  void mark_cause_provisional(Doubt doubt, const NodeRecord& reporter);
  [[nodiscard]] bool is_culprit_seated() const;
  void finalize_cause();
  void reconsider_cause(NodeRecord& record, const std::string& cause, Departure departure);
  void settle_cause();
  void close_over_budget();
  void refill_budget();

  // run_replacement.cc
  [[nodiscard]] const NodeRecord* find_blamed() const;
  [[nodiscard]] bool was_round_healthy(Instant now) const;
  [[nodiscard]] bool does_fault_follow_rank(const NodeRecord& blamed, Instant now) const;
  void count_blame();
  void record_replacements(const Seating& seating);
  [[nodiscard]] bool was_culprit_replaced() const;
  [[nodiscard]] bool will_culprit_be_replaced(Instant now) const;

  // run_verdicts.cc
  void clear_verdict();
  /// The node whose agent waits for the final cause, because the failure may count against its restarts.
  [[nodiscard]] const std::string& charged_node() const;
  [[nodiscard]] bool is_better_cause(const v1::FailRequest& request, int64_t raised_us) const;
  void weigh_failure(NodeRecord& record, const SeatInRound& place, const v1::FailRequest& request);
  void end_hang(const v1::Verdict& verdict, const std::string& reason);

  // run_saves.cc
  [[nodiscard]] bool is_saving() const;
  [[nodiscard]] bool is_in_phase(uint32_t save, v1::SaveState::Phase phase) const;
  [[nodiscard]] Status check_can_save() const;
  [[nodiscard]] Status check_saver(const std::string& node, uint64_t round) const;
  void begin_save(const std::string& cause);
  void end_save(v1::SaveState::Phase phase, const std::string& failure);
  void call_off_save(const std::string& failure);
  void complete_save();
  void settle_save();
  void end_checkpoint(const std::string& cause);
  [[nodiscard]] std::string late_savers_text() const;
  [[nodiscard]] std::string notice_cause() const;
  [[nodiscard]] std::string move_cause() const;
  void move(const std::string& outcome);
  bool excuse_failure(const std::string& reason);
  [[nodiscard]] std::set<std::string_view> agents_on(
      const google::protobuf::RepeatedPtrField<std::string>& nodes, std::set<std::string_view>& used) const;

  // run_answers.cc
  [[nodiscard]] std::string waiting_text(const NodeRecord* record, Instant now) const;
  [[nodiscard]] Status closed_status() const;
  [[nodiscard]] std::string missing_nodes_text(int64_t now_us) const;
  [[nodiscard]] std::string forming_text(int64_t now_us) const;
  [[nodiscard]] std::string newcomers_text() const;
  [[nodiscard]] Answer seat_answer(const v1::Member& row, const v1::JoinRequest& request) const;

  v1::Run row_;
  RunWorld& world_;
  Instant event_time_;  ///< of the current or last event; 0 after loading
  Instant last_promised_;
  bool in_event_ = false;
  Roster roster_;
  std::shared_ptr<const v1::Round> round_;
  uint64_t round_bytes_ = 0;        ///< counted_bytes() of round_
  std::string round_head_;          ///< a JoinResponse with the round alone, without seats and decisions
  mutable std::string round_full_;  ///< with them; encoded on demand
  /// Every waiting agent asks for this text, which costs O(n). It is cached for a second or until an event.
  mutable std::optional<std::string> waiting_for_;
  mutable Instant waiting_for_at_;
  mutable std::optional<FactComparison> compared_facts_;  ///< computed on demand
  bool row_changed_ = true;
  bool round_changed_ = false;
  uint64_t row_hash_ = 0;
  uint64_t round_hash_ = 0;
};

/// Runs one event: `change` returns an error if it refuses the event, or whether the run has to settle.
template <class Change>
Status Run::take_event(const Moment& moment, Change&& change) {
  RALLY_CHECK(!std::exchange(in_event_, true), "an event inside another one, run", row_.id());
  event_time_ = moment.now;
  if (counts().promised != 0) last_promised_ = moment.now;
  waiting_for_.reset();
  row_.set_changed_wall_us(moment.wall_us);
  row_changed_ = true;
  const Result<Next> next = change();
  if (next.is_ok() && *next == Next::kSettle) settle();
  in_event_ = false;
  return next.status();
}

/// "12.3 s", for texts.
std::string seconds_text(int64_t us);

}  // namespace rallypoint::rendezvous
