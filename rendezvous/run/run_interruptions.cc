#include "rendezvous/run/run_interruptions.h"

#include <algorithm>

namespace rallypoint::rendezvous {
namespace {

void await_return(v1::Member& row) {
  row.set_return_state(v1::Member::AWAITED);
}

}  // namespace

void RunInterruptions::note_loss(NodeRecord& record) {
  if (record.row.state() != v1::SEATED) return;
  if (record.row.has_challenger()) return note_stop(record);
  if (is_interrupted()) return roster_.edit(record, await_return);
  if (row_.state() != v1::RUNNING || !row_.leaving_node().empty()) return;
  if (row_.failures() >= row_.config().restart_budget()) return;  // A dead job must fail at once.
  const auto cannot_resume = [](const auto& named) {
    return named.second.row.state() == v1::SEATED && !named.second.row.traits().resumes();
  };
  if (!context_.has(since::kInterruptions) || std::ranges::any_of(roster_, cannot_resume)) return;
  row_.set_interrupted_attempt(row_.attempt());
  row_.set_interrupted_us(context_.now_us());
  for (auto& [name, other] : roster_)
    if (other.row.state() == v1::SEATED) roster_.edit(other, await_return);
}

void RunInterruptions::note_stop(const NodeRecord& record) {
  if (record.row.return_state() == v1::Member::RETURN_UNSPECIFIED) return;
  end_interruption();
  context_.wake_run();
}

AfterEvent RunInterruptions::take_return(const v1::ResumeRequest& request) {
  NodeRecord* record = find_needed(request);
  if (record == nullptr) return AfterEvent::kNothing;
  if (request.declines()) {
    note_stop(*record);
    return AfterEvent::kSettle;
  }
  if (!record->is_present()) agents_.readmit(*record, v1::SEATED);
  roster_.edit(*record, [&](v1::Member& row) {
    row.set_return_state(v1::Member::BACK);
    row.set_agrees_on_saves(request.agrees_on_saves());
  });
  // The agent waits for the others, and then still has to rejoin.
  deadlines_.extend_rejoin(context_.now_us() + 2 * liveness::kReturnSpread.us);
  return AfterEvent::kSettle;
}

Answer RunInterruptions::ask_resume(const v1::ResumeRequest& request) const {
  if (!is_interrupted() || request.round() != row_.last_round() || request.declines())
    return Answer::done({});
  // An agent that was lost again still has this call, so it is alive.
  const NodeRecord* record = find_needed(request);
  if (record != nullptr && record->row.return_state() == v1::Member::AWAITED) return Answer::log();
  return Answer::wait({RunContext::row_key(row_.id()), Roster::row_key(row_.id(), request.node())},
                      "the other agents of round " + std::to_string(row_.last_round()));
}

void RunInterruptions::undo_break() {
  budget_.take_back_failure();
  for (auto& [name, record] : roster_) {
    const v1::Member& node = record.row;
    while (!node.failures_us().empty() && *node.failures_us().rbegin() >= row_.interrupted_us())
      budget_.revoke_failure(record);
    if (record.wants_seat()) {
      // It becomes a newcomer again if the round has room.
      roster_.edit(record, [](v1::Member& row) {
        row.set_state(v1::SPARE);
        row.clear_survivor();
      });
    } else if (!record.is_present() && round_.had_seat(name, node.node().incarnation(), row_.last_round())) {
      agents_.readmit(record, v1::DONE);
    }
  }
  forget_returns();
}

void RunInterruptions::end_interruption() {
  if (!is_interrupted()) return;
  context_.world().attempt_changes.push_back({row_.id(), row_.interrupted_attempt(), false});
  forget_returns();
}

void RunInterruptions::end_if_overdue() {
  if (!is_interrupted() || context_.now_us() < row_.interrupted_us() + kInterruptionMax.us) return;
  end_interruption();
  context_.wake_run();
}

void RunInterruptions::forget_returns() {
  row_.clear_interrupted_attempt();
  row_.clear_interrupted_us();
  for (auto& [name, record] : roster_)
    if (record.row.return_state() != v1::Member::RETURN_UNSPECIFIED)
      roster_.edit(record, [](v1::Member& row) { row.clear_return_state(); });
}

NodeRecord* RunInterruptions::find_needed(const v1::ResumeRequest& request) const {
  if (!round_.had_seat(request.node(), request.incarnation(), request.round())) return nullptr;
  NodeRecord* record = roster_.find(request.node());
  return record->row.return_state() == v1::Member::RETURN_UNSPECIFIED ? nullptr : record;
}

}  // namespace rallypoint::rendezvous
