#include "rendezvous/run/run_rounds.h"

#include <algorithm>
#include <utility>

#include "raft/base/check.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {

void RunRounds::start_round() {
  interruptions_.end_interruption();
  std::shared_ptr<v1::Round> round = seating_.seat_next_round();
  round->set_attempt(begin_attempt());
  change_state(v1::RUNNING);
  row_.set_last_round(round->number());
  row_.set_attempt(round->attempt());
  row_.set_broken(false);
  causes_.clear_cause();
  round_.replace(std::move(round));
  holds_.begin_round();
  // Nodes that go on waiting have no join timeout while the run is running.
  roster_.reschedule();
  context_.wake_all();
}

void RunRounds::resume_round() {
  interruptions_.undo_break();
  change_state(v1::RUNNING);
  row_.set_attempt(round_->attempt());
  row_.set_broken(false);
  causes_.clear_cause();
  causes_.clear_end();
  context_.wake_all();
}

void RunRounds::break_round(const RoundBreak& end) {
  RALLY_CHECK(row_.state() == v1::RUNNING, "run", row_.id(), "state", row_.state());
  change_state(v1::FORMING);
  row_.set_broken(true);
  causes_.record_break(end);
  deadlines_.begin_rejoin();
  if (end.is_failure()) {
    budget_.count_failure();
    if (NodeRecord* record = roster_.find(end.culprit)) budget_.note_failure(*record);
  }
  agents_.requeue_all();
  context_.wake_all();
  if (!end.is_failure()) return;
  if (const auto spent = budget_.charge_failure()) give_up(*spent);
}

void RunRounds::close_run(const std::string& by, const std::string& cause, bool succeeded) {
  context_.wake_all();
  interruptions_.end_interruption();
  change_state(v1::CLOSED);
  row_.set_broken(row_.last_round() != 0);
  row_.set_closed_by(by);
  causes_.record_close(cause);
  row_.set_succeeded(succeeded);
  holds_.hold_for_seated_agents();
  agents_.dismiss_all();
}

void RunRounds::give_up(const std::string& cause) {
  close_run("rallypoint", cause, false);
}

void RunRounds::reopen() {
  change_state(v1::FORMING);
  row_.clear_closed_by();
  row_.clear_succeeded();
  budget_.clear_failures();
  causes_.clear_cause();
  causes_.clear_end();
  agents_.clear_histories();
  context_.wake_all();
}

void RunRounds::remove_agent(NodeRecord& record, Code code, const std::string& reason, Departure departure) {
  if (departure == Departure::kLost && record.row.is_leaving()) departure = Departure::kStoppedFirst;
  const bool is_failure = departure == Departure::kLost;
  const bool had_seat = record.row.state() == v1::SEATED, breaks = had_seat && row_.state() == v1::RUNNING;
  const std::string name = record.row.node().name();
  context_.wake(record);
  agents_.mark_absent(record, code, reason);
  if (!record.row.has_challenger()) roster_.edit(record, [](v1::Member& row) { row.clear_wanted(); });
  const std::string cause = "node " + name + " " + reason;
  if (breaks) {
    break_round({cause, name, is_failure ? v1::RoundEnd::NODE_LOST : v1::RoundEnd::NODE_LEFT});
  } else {
    causes_.note_departure(record, cause, departure, had_seat);
  }
  agents_.promote_challenger(record);
}

void RunRounds::evict_for(NodeRecord& record, const v1::Node& node) {
  // The text goes into the job's history, where its size does not count.
  constexpr size_t kShownAddressBytesMax = 300;
  const std::string address =
      context_.has(since::kBoundedTexts) ? shortened(node.address(), kShownAddressBytesMax) : node.address();
  roster_.edit(record, clear_challenge);
  remove_agent(record, Code::kAlreadyExists, "was replaced by another agent of its name, at " + address,
               record.row.state() == v1::SEATED ? Departure::kLost : Departure::kLeft);
}

void RunRounds::break_round_on_request(NodeRecord& record) {
  if (saves_.has_notice())
    return break_round(saves_.move_break("node " + record.row.node().name() + " asked for a new round"));
  // It may have heard of newcomers before another node finished.
  if (newcomers_.is_resizing() || (roster_.counts().ready != 0 && roster_.counts().promised == 0))
    return break_round({newcomers_.resize_cause(), "", v1::RoundEnd::RESIZED});
  // Its workers have failed. When one node dies, the workers of all others fail, so this one is not blamed.
  break_round({"node " + record.row.node().name() + " asked for a new round", "", v1::RoundEnd::ASKED});
  causes_.mark_cause_provisional(RunCauses::kAsked, record);
}

void RunRounds::weigh_failure(NodeRecord& record, const SeatInRound& place, const v1::FailRequest& request) {
  const int64_t raised_us = verdicts_.raised_time_us(place, request);
  const bool breaks = row_.state() == v1::RUNNING;
  if (!breaks && !causes_.is_better_cause(request, raised_us)) return;

  FailureFinding finding = verdicts_.judge_failure(place, request);
  if (breaks) {
    break_round({finding.cause, finding.verdict.node(), v1::RoundEnd::WORKER_FAILED});
    causes_.mark_cause_provisional(RunCauses::kWorkerFailed, record);
  } else {
    causes_.adopt_finding(record, finding);
  }
  verdicts_.record_failure(request, raised_us, std::move(finding.verdict));
}

void RunRounds::take_plain_failure(NodeRecord& record, const std::string& reason) {
  if (row_.state() != v1::RUNNING) return causes_.note_plain_failure(record, reason);
  break_round({reason, record.row.node().name(), v1::RoundEnd::WORKER_FAILED});
  causes_.mark_cause_provisional(RunCauses::kWorkerFailed, record);
  verdicts_.record_plain_failure();
}

void RunRounds::end_hang(const v1::Verdict& verdict, const std::string& reason) {
  const auto seated =
      std::ranges::find(roster_, v1::SEATED, [](const auto& named) { return named.second.row.state(); });
  break_round({hang_text(verdict, reason), verdict.node(), v1::RoundEnd::WORKER_FAILED});
  causes_.mark_cause_provisional(RunCauses::kWorkerFailed, seated->second);
  verdicts_.record_hang(verdict);
}

/// The only function that changes the state of a run. It resets what belongs to the state that ends.
void RunRounds::change_state(v1::RunState to) {
  const v1::RunState from = row_.state();
  const bool is_allowed = from == v1::CLOSED ? to == v1::FORMING : to != from;
  RALLY_CHECK(is_allowed, "run", row_.id(), "from", from, "to", to);
  if (from == v1::RUNNING) end_attempt();
  saves_.leave_state(to);
  row_.set_state(to);
  context_.count_news();
  newcomers_.end_announcement();
  deadlines_.end_waits();
  budget_.end_timers();
  causes_.end_provisional();
}

/// Returns the number of the new attempt.
uint64_t RunRounds::begin_attempt() {
  RunWorld& world = context_.world();
  world.attempts_changed = true;
  world.attempt_changes.push_back({row_.id(), ++world.attempts, true});
  return world.attempts;
}

void RunRounds::end_attempt() {
  if (row_.attempt() == 0) return;
  if (!interruptions_.is_interrupted())
    context_.world().attempt_changes.push_back({row_.id(), row_.attempt(), false});
  row_.set_attempt(0);
}

}  // namespace rallypoint::rendezvous
