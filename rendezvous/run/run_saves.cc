// RunPlannedSaves: planned saves and moves. These are rules of cluster version 6.
//
// Each worker counts its calls of should_save(). When a save begins, each agent keeps its workers from
// further calls and offers their highest count. All workers save at the call after the highest offer. They
// confirm that and wait, so that no step is lost if the round then ends. A node whose save fails sends a
// second Agree, with a refusal.
//
//   AGREEING --all have offered--> SAVING --all have confirmed--> SAVED: the round ends if a move is wanted
//       |                             |
//       +---------> CALLED_OFF <------+  a refusal, a deadline, a finished node, or the end of the round
//
// A move is wanted if a node was told to stop, a seated node is drained, or newcomers wait. If its save is
// called off, the move happens without one.
//
// A worker that does not call saved() leaves the save unconfirmed, which counts as called off. A move goes
// ahead all the same, but its agents first wait for the threads that the save began. They do not wait if they
// were told that the workers go on. No move may rely on such a save, so a second one begins.
#include "rendezvous/run/run_saves.h"

#include <algorithm>
#include <utility>

#include "raft/base/reason.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

/// The workers of the nodes that have offered stand still meanwhile, so this time is short.
constexpr int64_t kAgreeMs = 10'000;
/// The command line recognizes these (raft/base/known_texts.cc). The second is that of cluster version 8.
constexpr const char* kUnconfirmedSaveText =
    "the save is not confirmed, because a worker did not call job.saved()";
constexpr const char* kAssumedSaveText = "the save is assumed, because a worker did not call job.saved()";

}  // namespace

bool RunPlannedSaves::is_saving() const {
  return row_.save().phase() == v1::SaveState::AGREEING || row_.save().phase() == v1::SaveState::SAVING;
}

bool RunPlannedSaves::has_notice() const {
  return !row_.leaving_node().empty();
}

AfterEvent RunPlannedSaves::take_notice(NodeRecord& record, const v1::NoticeRequest& request) {
  if (row_.state() != v1::RUNNING || record.row.state() != v1::SEATED) return AfterEvent::kNothing;
  roster_.edit(record, [](v1::Member& row) { row.set_is_leaving(true); });
  if (row_.leaving_node().empty()) row_.set_leaving_node(request.node());
  if (request.saves() && !is_saving() && check_can_save().is_ok()) begin_save(notice_cause());
  return AfterEvent::kSettle;
}

Result<AfterEvent> RunPlannedSaves::request_save(const v1::SaveRequest& request) {
  RALLY_RETURN_IF_ERROR(check_can_save());
  if (is_saving()) return AfterEvent::kNothing;
  begin_save("a checkpoint was asked for" + (request.reason().empty() ? "" : ": " + request.reason()));
  return AfterEvent::kSettle;
}

Result<AfterEvent> RunPlannedSaves::note_ability(const v1::CanSaveRequest& request) {
  RALLY_RETURN_IF_ERROR(check_saver(request.node(), request.round()));
  roster_.edit(*roster_.find(request.node()),
               [&](v1::Member& row) { row.set_saves_in_round(request.round()); });
  return AfterEvent::kNothing;
}

Result<AfterEvent> RunPlannedSaves::take_offer(const v1::AgreeRequest& request) {
  const bool has_failed = is_in_phase(request.save(), v1::SaveState::SAVING) && !request.refusal().empty();
  if (!is_in_phase(request.save(), v1::SaveState::AGREEING) && !has_failed) return AfterEvent::kNothing;
  RALLY_RETURN_IF_ERROR(check_saver(request.node(), request.round()));
  NodeRecord& record = *roster_.find(request.node());
  if (record.row.offered_save() == request.save() && !has_failed) return AfterEvent::kNothing;
  if (!request.refusal().empty()) {
    call_off_save("on node " + request.node() + ", " + request.refusal());
    return AfterEvent::kSettle;
  }
  roster_.edit(record, [&](v1::Member& row) { row.set_offered_save(request.save()); });
  v1::SaveState& save = *row_.mutable_save();
  save.set_highest_calls(std::max(save.highest_calls(), request.calls()));
  save.set_save_ms(std::max<int64_t>(save.save_ms(), request.save_ms()));
  save.set_answers(save.answers() + 1);
  if (save.answers() < round_->nodes()) return AfterEvent::kNothing;
  save.set_phase(v1::SaveState::SAVING);
  save.set_agreed_number(save.number());
  save.set_agreed_call(save.highest_calls() + 1);
  save.set_workers_go_on(context_.has(since::kAssumedSaves) && move_cause().empty());
  save.clear_has_quiet_thread();
  save.set_deadline_us(context_.now_us() + save.save_ms() * 1000);
  save.clear_answers();
  context_.wake_run();
  return AfterEvent::kSettle;
}

Result<bool> RunPlannedSaves::take_confirmation(const v1::ConfirmRequest& request) {
  if (row_.interrupted_attempt() != 0) return false;
  RALLY_RETURN_IF_ERROR(check_saver(request.node(), request.round()));
  NodeRecord& record = *roster_.find(request.node());
  if (!is_in_phase(request.save(), v1::SaveState::SAVING) || record.row.confirmed_save() == request.save())
    return false;
  roster_.edit(record, [&](v1::Member& row) { row.set_confirmed_save(request.save()); });
  v1::SaveState& save = *row_.mutable_save();
  if (request.has_exit()) save.set_has_exit(true);
  if (request.is_assumed() && context_.has(since::kAssumedSaves)) save.set_assumed_number(save.number());
  if (request.has_quiet_thread() && save.workers_go_on()) save.set_has_quiet_thread(true);
  save.set_answers(save.answers() + 1);
  return save.answers() >= round_->nodes();
}

std::optional<RoundBreak> RunPlannedSaves::complete_save() {
  v1::SaveState& save = *row_.mutable_save();
  const bool is_assumed = save.assumed_number() == save.number();
  const bool needs_confirmation = context_.has(since::kConfirmedSaves);
  const char* const doubt = needs_confirmation ? kUnconfirmedSaveText : kAssumedSaveText;
  if (is_assumed && needs_confirmation) {
    end_save(v1::SaveState::CALLED_OFF, doubt);
  } else {
    end_save(v1::SaveState::SAVED, "");
    save.set_saved_number(save.number());
  }
  const std::string move = move_cause();
  // Workers that have exited cannot save again.
  const bool must_repeat = save.has_quiet_thread() && !save.has_exit();
  if (!move.empty() && !must_repeat) return move_break(is_assumed ? doubt : "all workers saved first");
  if (save.has_exit()) {
    // The script takes each save for a move. Its exit code 0 does not mean that it has finished.
    const std::string outcome = is_assumed ? std::string("workers exited after a save; ") + doubt
                                           : "workers exited after they had saved";
    return RoundBreak{outcome + "; " + row_.save_cause(), "", v1::RoundEnd::ASKED, /*is_planned=*/true};
  }
  end_checkpoint((is_assumed ? doubt : "all workers have saved") + ("; " + row_.save_cause()));
  if (!move.empty()) begin_save(move);
  return std::nullopt;
}

std::optional<RoundBreak> RunPlannedSaves::settle_save() {
  if (!context_.has(since::kPlannedMoves) || row_.state() != v1::RUNNING) return std::nullopt;
  if (is_saving() && round_.nodes_finished() != 0) call_off_save("a node has finished");
  if (is_saving() && row_.save().deadline_us() <= context_.now_us())
    call_off_save(late_savers_text() +
                  (row_.save().phase() == v1::SaveState::AGREEING
                       ? " did not answer within " + seconds_text(kAgreeMs * 1000)
                       : " did not save within " + seconds_text(row_.save().save_ms() * 1000) +
                             " (save_timeout), or only some workers call saved()"));
  // A node that was told to stop ends the round by itself.
  if (is_saving() || !row_.leaving_node().empty() || round_.nodes_finished() != 0) return std::nullopt;
  if (roster_.counts().drained == 0 && !newcomers_.has_newcomers()) {
    if (row_.save().has_failed_move()) row_.mutable_save()->clear_has_failed_move();
    return std::nullopt;
  }
  if (roster_.counts().promised != 0) return std::nullopt;
  if (!row_.save().has_failed_move() && roster_.counts().without_saves == 0 && !newcomers_.is_resizing()) {
    begin_save(move_cause());
    return std::nullopt;
  }
  if (roster_.counts().drained == 0)
    return std::nullopt;  // The agents stop for newcomers when they hear of them.
  return move_break("nothing was saved: " + (row_.save().has_failed_move()
                                                 ? row_.save_failure()
                                                 : "not all agents can agree on a save"));
}

void RunPlannedSaves::leave_state(v1::RunState to) {
  // An interrupted job goes on in the state that it had.
  if (row_.interrupted_attempt() != 0 && row_.save().phase() == v1::SaveState::SAVING)
    end_checkpoint("the save was called off: the round was interrupted");
  if (is_saving()) end_save(v1::SaveState::CALLED_OFF, "the round has ended");
  if (row_.save().has_failed_move()) row_.mutable_save()->clear_has_failed_move();
  // A node that finishes after the round has broken must still learn of the notice.
  if (to != v1::FORMING) row_.clear_leaving_node();
}

RoundBreak RunPlannedSaves::move_break(const std::string& outcome) const {
  const bool is_resize = row_.leaving_node().empty() && roster_.counts().drained == 0;
  return {move_cause() + "; " + outcome, row_.leaving_node(),
          is_resize ? v1::RoundEnd::RESIZED : v1::RoundEnd::NODE_LEFT};
}

std::optional<RoundBreak> RunPlannedSaves::excuse_failure(const std::string& reason) const {
  if (row_.state() == v1::RUNNING && has_notice()) return move_break("meanwhile " + reason);
  if (!newcomers_.is_resizing()) return std::nullopt;
  return RoundBreak{newcomers_.resize_cause() + "; meanwhile " + reason, "", v1::RoundEnd::RESIZED};
}

/// The outcome is also told after the end of the round, so that held workers can get to their signal
/// handlers.
Answer RunPlannedSaves::ask_agree(const v1::AgreeRequest& request) const {
  const v1::SaveState& save = row_.save();
  // A downgrade has erased such a save, and other nodes may have heard of an agreement.
  if (request.save() > save.number() || request.save() < save.agreed_number())
    return Answer::failed(Status::not_found("the outcome of save " + std::to_string(request.save()) +
                                            " of run \"" + row_.id() + "\" is not known"));
  if (is_in_phase(request.save(), v1::SaveState::AGREEING)) {
    if (Status status = check_saver(request.node(), request.round()); !status.is_ok())
      return Answer::failed(std::move(status));
    return roster_.find(request.node())->row.offered_save() == request.save()
               ? Answer::wait({RunContext::row_key(row_.id())}, "the offers of the other nodes")
               : Answer::log();
  }
  v1::AgreeResponse response;
  if (request.save() == save.agreed_number()) {
    response.set_call(save.agreed_call());
    response.set_workers_go_on(save.workers_go_on());
  } else if (request.save() == save.number()) {
    response.set_failure(row_.save_failure());
  }
  return Answer::done(response.SerializeAsString());
}

Answer RunPlannedSaves::ask_confirm(const v1::ConfirmRequest& request) const {
  if (row_.interrupted_attempt() != 0 && request.round() == row_.last_round())
    return Answer::wait({RunContext::row_key(row_.id())}, "the agents of the interrupted round");
  if (Status status = check_saver(request.node(), request.round()); !status.is_ok())
    return Answer::failed(std::move(status));
  if (is_in_phase(request.save(), v1::SaveState::SAVING))
    return roster_.find(request.node())->row.confirmed_save() == request.save()
               ? Answer::wait({RunContext::row_key(row_.id())}, "the other nodes to save")
               : Answer::log();
  v1::ConfirmResponse response;
  if (request.save() == row_.save().number()) response.set_failure(row_.save_failure());
  if (context_.has(since::kAssumedSaves) && is_saving() && request.save() < row_.save().number())
    response.set_next_save(row_.save().number());
  return Answer::done(response.SerializeAsString());
}

bool RunPlannedSaves::drop_assumed_saves() {
  if (row_.save().assumed_number() == 0 && !row_.save().workers_go_on()) return false;
  row_.mutable_save()->clear_assumed_number();
  row_.mutable_save()->clear_workers_go_on();
  row_.mutable_save()->clear_has_quiet_thread();
  return true;
}

bool RunPlannedSaves::drop_saves() {
  bool has_changed = row_.has_save() || !row_.leaving_node().empty();
  row_.clear_save();
  row_.clear_save_cause();
  row_.clear_save_failure();
  row_.clear_leaving_node();
  for (auto& [name, record] : roster_) {
    const v1::Member& node = record.row;
    if (!node.agrees_on_saves() && !node.challenger_agrees_on_saves() && !node.drained() &&
        !node.is_leaving() && node.offered_save() == 0 && node.confirmed_save() == 0)
      continue;
    has_changed = true;
    roster_.edit(record, [](v1::Member& row) {
      clear_agent_state(row);
      row.clear_challenger_agrees_on_saves();
    });
  }
  return has_changed;
}

/// Fails unless all workers of a running round can be asked.
Status RunPlannedSaves::check_can_save() const {
  const std::string run = "run \"" + row_.id() + "\" ";
  if (row_.state() != v1::RUNNING) return Status::failed_precondition(run + "has no running round");
  if (round_.nodes_finished() != 0) return Status::failed_precondition(run + "has nodes that have finished");
  if (roster_.counts().without_saves != 0)
    return Status::failed_precondition(
        run + "has " + count_text(roster_.counts().without_saves, "node") +
        " whose agent cannot agree on a save; it is older, or its round began before the cluster's upgrade");
  return Status::ok();
}

/// Fails unless the node has a seat in this round, and the round runs.
Status RunPlannedSaves::check_saver(const std::string& node, uint64_t round) const {
  if (row_.state() == v1::RUNNING && round_.find_seat(node, round) &&
      roster_.find(node)->row.state() == v1::SEATED)
    return Status::ok();
  return Status::failed_precondition("round " + std::to_string(round) + " of run \"" + row_.id() +
                                     "\" is over for that node")
      .with_reason(Reason::kRoundOver);
}

bool RunPlannedSaves::is_in_phase(uint32_t save, v1::SaveState::Phase phase) const {
  return row_.save().number() == save && row_.save().phase() == phase;
}

void RunPlannedSaves::begin_save(const std::string& cause) {
  v1::SaveState& save = *row_.mutable_save();
  save.set_number(save.number() + 1);
  save.set_phase(v1::SaveState::AGREEING);
  save.set_deadline_us(context_.now_us() + kAgreeMs * 1000);
  save.clear_answers();
  save.clear_highest_calls();
  save.clear_save_ms();
  save.clear_has_exit();
  row_.set_save_cause(cause);
  row_.clear_save_failure();
  context_.count_news();
  context_.wake_all();
}

void RunPlannedSaves::end_save(v1::SaveState::Phase phase, const std::string& failure) {
  row_.mutable_save()->set_phase(phase);
  row_.mutable_save()->clear_deadline_us();
  row_.set_save_failure(failure);
  context_.wake_run();
}

/// The agent of rank 0 makes the job CHECKPOINTING when its workers begin to save. If that happened at the
/// agreement, a rank that hangs before the agreed call would go unnoticed.
void RunPlannedSaves::end_checkpoint(const std::string& cause) {
  // The first move puts the save into the history even if that agent has not, or the script has undone it.
  for (const v1::JobState to : {v1::JOB_CHECKPOINTING, v1::JOB_RUNNING}) {
    v1::MoveRequest& move = context_.world().job_moves.emplace_back();
    move.set_job(row_.id());
    move.set_to(to);
    if (to == v1::JOB_RUNNING) move.set_cause(cause);
  }
}

void RunPlannedSaves::call_off_save(const std::string& failure) {
  if (row_.save().phase() == v1::SaveState::SAVING) end_checkpoint("the save was called off: " + failure);
  end_save(v1::SaveState::CALLED_OFF, failure);
  row_.mutable_save()->set_has_failed_move(!move_cause().empty());
}

/// The seated nodes that the save still waits for. O(n).
std::string RunPlannedSaves::late_savers_text() const {
  const v1::SaveState& save = row_.save();
  NameList late;
  for (const auto& [name, record] : roster_) {
    const bool is_agreeing = save.phase() == v1::SaveState::AGREEING;
    const uint32_t answered = is_agreeing ? record.row.offered_save() : record.row.confirmed_save();
    if (record.row.state() == v1::SEATED && answered != save.number()) late.add(name);
  }
  return (late.size() == 1 ? "node " : "nodes ") + late.text();
}

std::string RunPlannedSaves::notice_cause() const {
  return "node " + row_.leaving_node() + " was told to stop";
}

/// Why the running round should end; empty if it should not. O(n) if it should.
std::string RunPlannedSaves::move_cause() const {
  if (!row_.leaving_node().empty()) return notice_cause();
  if (roster_.counts().drained == 0) return newcomers_.has_newcomers() ? newcomers_.resize_cause() : "";
  NameList drained;
  for (const auto& [name, record] : roster_)
    if (record.row.state() == v1::SEATED && record.row.drained()) drained.add(name);
  return drained.size() == 1 ? "node " + drained.text() + " is drained"
                             : "nodes " + drained.text() + " are drained";
}

}  // namespace rallypoint::rendezvous
