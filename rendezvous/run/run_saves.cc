// Run: planned saves and moves. These are rules of cluster version 6.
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
#include <algorithm>
#include <string>

#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

/// The workers of the nodes that have offered stand still meanwhile, so this time is short.
constexpr int64_t kAgreeMs = 10'000;

}  // namespace

bool Run::is_saving() const {
  return row_.save().phase() == v1::SaveState::AGREEING || row_.save().phase() == v1::SaveState::SAVING;
}

/// Fails unless all workers of a running round can be asked.
Status Run::check_can_save() const {
  const std::string run = "run \"" + row_.id() + "\" ";
  if (row_.state() != v1::RUNNING) return Status::failed_precondition(run + "has no running round");
  if (nodes_finished() != 0) return Status::failed_precondition(run + "has nodes that have finished");
  if (counts().without_saves != 0)
    return Status::failed_precondition(
        run + "has " + count_text(counts().without_saves, "node") +
        " whose agent cannot agree on a save; it is older, or its round began before the cluster's upgrade");
  return Status::ok();
}

void Run::begin_save(const std::string& cause) {
  v1::SaveState& save = *row_.mutable_save();
  save.set_number(save.number() + 1);
  save.set_phase(v1::SaveState::AGREEING);
  save.set_deadline_us(now_us() + kAgreeMs * 1000);
  save.clear_answers();
  save.clear_highest_calls();
  save.clear_save_ms();
  save.clear_has_exit();
  row_.set_save_cause(cause);
  row_.clear_save_failure();
  row_.set_serial(row_.serial() + 1);
  wake_all();
}

void Run::end_save(v1::SaveState::Phase phase, const std::string& failure) {
  row_.mutable_save()->set_phase(phase);
  row_.mutable_save()->clear_deadline_us();
  row_.set_save_failure(failure);
  world_.touched->push_back(row_key(row_.id()));
}

/// The agent of rank 0 makes the job CHECKPOINTING when its workers begin to save. If that happened at the
/// agreement, a rank that hangs before the agreed call would go unnoticed.
void Run::end_checkpoint(const std::string& cause) {
  // The first move puts the save into the history even if that agent has not, or the script has undone it.
  for (const v1::JobState to : {v1::JOB_CHECKPOINTING, v1::JOB_RUNNING}) {
    v1::MoveRequest& move = world_.job_moves.emplace_back();
    move.set_job(row_.id());
    move.set_to(to);
    if (to == v1::JOB_RUNNING) move.set_cause(cause);
  }
}

void Run::call_off_save(const std::string& failure) {
  if (row_.save().phase() == v1::SaveState::SAVING) end_checkpoint("the save was called off: " + failure);
  end_save(v1::SaveState::CALLED_OFF, failure);
  row_.mutable_save()->set_has_failed_move(!move_cause().empty());
}

/// The seated nodes that the save still waits for. O(n).
std::string Run::late_savers_text() const {
  const v1::SaveState& save = row_.save();
  NameList late;
  for (const auto& [name, record] : roster_) {
    const bool is_agreeing = save.phase() == v1::SaveState::AGREEING;
    const uint32_t answered = is_agreeing ? record.row.offered_save() : record.row.confirmed_save();
    if (record.row.state() == v1::SEATED && answered != save.number()) late.add(name);
  }
  return (late.size() == 1 ? "node " : "nodes ") + late.text();
}

std::string Run::notice_cause() const {
  return "node " + row_.leaving_node() + " was told to stop";
}

/// Why the running round should end; empty if it should not. O(n) if it should.
std::string Run::move_cause() const {
  if (!row_.leaving_node().empty()) return notice_cause();
  if (counts().drained == 0) return has_newcomers() ? resize_cause() : "";
  NameList drained;
  for (const auto& [name, record] : roster_)
    if (record.row.state() == v1::SEATED && record.row.drained()) drained.add(name);
  return drained.size() == 1 ? "node " + drained.text() + " is drained"
                             : "nodes " + drained.text() + " are drained";
}

/// Ends the round for the reason that move_cause() gives. `outcome` says what became of the save.
void Run::move(const std::string& outcome) {
  const bool is_resize = row_.leaving_node().empty() && counts().drained == 0;
  break_round(move_cause() + "; " + outcome, row_.leaving_node(),
              is_resize ? v1::RoundEnd::RESIZED : v1::RoundEnd::NODE_LEFT);
}

/// While some nodes stop their workers on purpose, the workers of the others fail or wait. If that may be so,
/// this function ends the round without blame, and returns true.
bool Run::excuse_failure(const std::string& reason) {
  if (row_.state() == v1::RUNNING && !row_.leaving_node().empty())
    move("meanwhile " + reason);
  else if (is_resizing())
    break_round(resize_cause() + "; meanwhile " + reason, "", v1::RoundEnd::RESIZED);
  else
    return false;
  return true;
}

void Run::complete_save() {
  end_save(v1::SaveState::SAVED, "");
  row_.mutable_save()->set_saved_number(row_.save().number());
  if (!move_cause().empty()) return move("all workers saved first");
  if (!row_.save().has_exit()) return end_checkpoint("all workers have saved; " + row_.save_cause());
  // The script takes each save for a move. Its exit code 0 does not mean that it has finished.
  break_round("workers exited after they had saved; " + row_.save_cause(), "", v1::RoundEnd::ASKED,
              /*is_planned=*/true);
}

/// Calls a late save off, and begins the save for a drain or a resize.
void Run::settle_save() {
  if (!has(since::kPlannedMoves) || row_.state() != v1::RUNNING) return;
  if (is_saving() && nodes_finished() != 0) call_off_save("a node has finished");
  if (is_saving() && row_.save().deadline_us() <= now_us())
    call_off_save(late_savers_text() +
                  (row_.save().phase() == v1::SaveState::AGREEING
                       ? " did not answer within " + seconds_text(kAgreeMs * 1000)
                       : " did not save within " + seconds_text(row_.save().save_ms() * 1000) +
                             " (save_timeout), or only some workers call saved()"));
  // A node that was told to stop ends the round by itself.
  if (is_saving() || !row_.leaving_node().empty() || nodes_finished() != 0) return;
  if (counts().drained == 0 && !has_newcomers()) {
    if (row_.save().has_failed_move()) row_.mutable_save()->clear_has_failed_move();
    return;
  }
  if (counts().promised != 0) return;
  if (!row_.save().has_failed_move() && counts().without_saves == 0 && !is_resizing())
    return begin_save(move_cause());
  if (counts().drained == 0) return;  // The agents stop for newcomers when they hear of them.
  move("nothing was saved: " +
       (row_.save().has_failed_move() ? row_.save_failure() : "not all agents can agree on a save"));
}

// ---- Events

Status Run::apply(const v1::NoticeRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    auto found = find_agent(request.node(), request.incarnation());
    if (!found.is_ok()) return found.status();
    if (row_.state() != v1::RUNNING || (*found)->row.state() != v1::SEATED) return Next::kNothing;
    roster_.edit(**found, [](v1::Member& row) { row.set_is_leaving(true); });
    if (row_.leaving_node().empty()) row_.set_leaving_node(request.node());
    if (request.saves() && !is_saving() && check_can_save().is_ok()) begin_save(notice_cause());
    return Next::kSettle;
  });
}

Status Run::apply(const v1::SaveRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    RALLY_RETURN_IF_ERROR(check_can_save());
    if (is_saving()) return Next::kNothing;
    begin_save("a checkpoint was asked for" + (request.reason().empty() ? "" : ": " + request.reason()));
    return Next::kSettle;
  });
}

/// Fails unless the node has a seat in this round, and the round runs.
Status Run::check_saver(const std::string& node, uint64_t round) const {
  if (row_.state() == v1::RUNNING && find_seat(node, round) && roster_.find(node)->row.state() == v1::SEATED)
    return Status::ok();
  return Status::failed_precondition("round " + std::to_string(round) + " of run \"" + row_.id() +
                                     "\" is over for that node");
}

bool Run::is_in_phase(uint32_t save, v1::SaveState::Phase phase) const {
  return row_.save().number() == save && row_.save().phase() == phase;
}

Status Run::apply(const v1::AgreeRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    const bool has_failed = is_in_phase(request.save(), v1::SaveState::SAVING) && !request.refusal().empty();
    if (!is_in_phase(request.save(), v1::SaveState::AGREEING) && !has_failed) return Next::kNothing;
    RALLY_RETURN_IF_ERROR(check_saver(request.node(), request.round()));
    NodeRecord& record = *roster_.find(request.node());
    if (record.row.offered_save() == request.save() && !has_failed) return Next::kNothing;
    if (!request.refusal().empty()) {
      call_off_save("on node " + request.node() + ", " + request.refusal());
      return Next::kSettle;
    }
    roster_.edit(record, [&](v1::Member& row) { row.set_offered_save(request.save()); });
    v1::SaveState& save = *row_.mutable_save();
    save.set_highest_calls(std::max(save.highest_calls(), request.calls()));
    save.set_save_ms(std::max<int64_t>(save.save_ms(), request.save_ms()));
    save.set_answers(save.answers() + 1);
    if (save.answers() < round_->nodes()) return Next::kNothing;
    save.set_phase(v1::SaveState::SAVING);
    save.set_agreed_number(save.number());
    save.set_agreed_call(save.highest_calls() + 1);
    save.set_deadline_us(now_us() + save.save_ms() * 1000);
    save.clear_answers();
    world_.touched->push_back(row_key(row_.id()));
    return Next::kSettle;
  });
}

Status Run::apply(const v1::ConfirmRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    RALLY_RETURN_IF_ERROR(check_saver(request.node(), request.round()));
    NodeRecord& record = *roster_.find(request.node());
    if (!is_in_phase(request.save(), v1::SaveState::SAVING) || record.row.confirmed_save() == request.save())
      return Next::kNothing;
    roster_.edit(record, [&](v1::Member& row) { row.set_confirmed_save(request.save()); });
    v1::SaveState& save = *row_.mutable_save();
    if (request.has_exit()) save.set_has_exit(true);
    save.set_answers(save.answers() + 1);
    if (save.answers() < round_->nodes()) return Next::kNothing;
    complete_save();
    return Next::kSettle;
  });
}

// ---- Answers

/// The outcome is also told after the end of the round, so that held workers can get to their signal
/// handlers.
Answer Run::ask_agree(const v1::AgreeRequest& request) const {
  const v1::SaveState& save = row_.save();
  // A downgrade has erased such a save, and other nodes may have heard of an agreement.
  if (request.save() > save.number() || request.save() < save.agreed_number())
    return Answer::failed(Status::not_found("the outcome of save " + std::to_string(request.save()) +
                                            " of run \"" + row_.id() + "\" is not known"));
  if (is_in_phase(request.save(), v1::SaveState::AGREEING)) {
    if (Status status = check_saver(request.node(), request.round()); !status.is_ok())
      return Answer::failed(std::move(status));
    return roster_.find(request.node())->row.offered_save() == request.save()
               ? Answer::wait({row_key(row_.id())}, "the offers of the other nodes")
               : Answer::log();
  }
  v1::AgreeResponse response;
  if (request.save() == save.agreed_number())
    response.set_call(save.agreed_call());
  else if (request.save() == save.number())
    response.set_failure(row_.save_failure());
  return Answer::done(response.SerializeAsString());
}

Answer Run::ask_confirm(const v1::ConfirmRequest& request) const {
  if (Status status = check_saver(request.node(), request.round()); !status.is_ok())
    return Answer::failed(std::move(status));
  if (is_in_phase(request.save(), v1::SaveState::SAVING))
    return roster_.find(request.node())->row.confirmed_save() == request.save()
               ? Answer::wait({row_key(row_.id())}, "the other nodes to save")
               : Answer::log();
  v1::ConfirmResponse response;
  if (request.save() == row_.save().number()) response.set_failure(row_.save_failure());
  return Answer::done(response.SerializeAsString());
}

// ---- Drains

/// The names of the present agents that a drain of these nodes reaches. `used` gets the nodes that have one.
std::set<std::string_view> Run::agents_on(const google::protobuf::RepeatedPtrField<std::string>& nodes,
                                          std::set<std::string_view>& used) const {
  std::set<std::string_view> agents;
  for (const std::string& node : nodes) {
    const auto add = [&](const NodeRecord* record) {
      if (record == nullptr || !record->is_present()) return;
      if (record->row.node().name() != node && host_name_of(record->row.node()) != node) return;
      agents.insert(record->row.node().name());
      used.insert(node);
    };
    add(roster_.find(node));
    const std::string prefix = node + '_';
    for (auto it = roster_.nodes().lower_bound(prefix); it != roster_.end() && it->first.starts_with(prefix);
         ++it)
      add(&it->second);
  }
  return agents;
}

bool Run::follow_drains(const google::protobuf::RepeatedPtrField<std::string>& nodes, const Moment& moment) {
  std::set<std::string_view> used;
  const std::set<std::string_view> agents = agents_on(nodes, used);
  if (agents.empty()) return false;
  (void)take_event(moment, [&]() -> Result<Next> {
    for (const std::string_view name : agents) {
      NodeRecord& record = *roster_.find(name);
      const bool is_drained = world_.drains.covers(record.row.node());
      if (is_drained == record.row.drained()) continue;
      roster_.edit(record, [&](v1::Member& row) {
        row.set_drained(is_drained);
        if (!is_drained && row.state() != v1::SEATED) row.clear_decision();
        set_waiting_since(row, now_us());
        // As a newcomer it would stop even a full round after its drain.
        if (is_drained && row.state() == v1::WAITING && row_.state() == v1::RUNNING) row.set_state(v1::SPARE);
      });
      wake(record);
    }
    return Next::kSettle;
  });
  return true;
}

std::optional<v1::PreviewDrainResponse::Use> Run::preview_drain(
    const google::protobuf::RepeatedPtrField<std::string>& nodes, std::set<std::string_view>& used) const {
  const std::set<std::string_view> agents = agents_on(nodes, used);
  if (agents.empty()) return std::nullopt;
  v1::PreviewDrainResponse::Use use;
  use.set_run(row_.id());
  use.set_round(row_.last_round());
  use.set_nodes(row_.state() == v1::RUNNING ? round_->nodes() : 0);
  use.set_min_nodes(row_.config().min_nodes());
  use.set_max_nodes(row_.config().max_nodes());
  for (const auto& [name, record] : roster_) {
    if (!agents.contains(name)) {
      const bool can_sit = record.is_present() && !record.is_parked() && !record.row.is_leaving();
      use.set_remaining(use.remaining() + (can_sit ? 1 : 0));
    } else if (record.row.state() == v1::SEATED) {
      use.set_seated(use.seated() + 1);
    } else {
      use.set_waiting(use.waiting() + 1);
    }
  }
  return use;
}

// ---- Rows

bool Run::drop_version_6_fields() {
  if (has(since::kPlannedMoves)) return false;
  bool has_changed = row_.has_save() || !row_.leaving_node().empty() || row_.max_rounds_without_step() != 0;
  row_.clear_max_rounds_without_step();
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
  if (!has_changed) return false;
  row_changed_ = true;
  // Nodes that were drained may complete a round, and newcomers may have waited for a save.
  if (row_.state() != v1::CLOSED) row_.set_check_us(1);
  if (row_.state() == v1::FORMING && candidates() >= row_.config().min_nodes() && row_.last_call_us() == 0)
    row_.set_last_call_us(1);
  return true;
}

}  // namespace rallypoint::rendezvous
