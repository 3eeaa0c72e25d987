// Run: the public events. Each one checks the request and passes it to the parts, and then the run settles.
#include "raft/base/check.h"
#include "raft/base/known_texts.h"
#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

constexpr int64_t kPromiseMsMax = int64_t{24} * 3600 * 1000;

/// Plug-ins that do not know stopped_first also stop their workers before they leave.
bool was_stopped_first(const v1::LeaveRequest& request) {
  return request.stopped_first() || known_texts::is_leave_after_signal(request.reason());
}

}  // namespace

Status Run::apply(const v1::JoinRequest& request, const Moment& moment) {
  const v1::Node& node = request.node();
  std::optional<v1::RunConfig> wanted;  // the config that a new agent asks for, unless the run has it
  bool has_replaced = false;
  Status status = take_event(moment, [&]() -> Result<AfterEvent> {
    if (settings_.adopt_keys(request)) interruptions_.end_interruption();
    RALLY_RETURN_IF_ERROR(settings_.check_join(request));
    if (request.after_round() == 0) wanted = settings_.offer_config(request.config());
    auto found = agents_.find_or_add(node.name());
    if (!found.is_ok()) return found.status();
    NodeRecord& record = **found;
    // A late copy of the join that got the seat says nothing about the workers.
    const bool had_seat = round_.had_seat(node.name(), node.incarnation(), row_.last_round());
    if (had_seat ? request.after_round() == row_.last_round() : request.take_over()) {
      note_workers_gone(record);
      holds_.end_roll_calls();
    }
    if (record.is_present() && record.row.node().incarnation() != node.incarnation()) {
      if (!request.take_over() && record.row.state() != v1::DONE) {
        agents_.challenge(record, node);
        agents_.set_traits(record, request, /*is_challenger=*/true);
        agents_.set_facts(record, request);
        settings_.set_requested_config(record, wanted);
        return AfterEvent::kSettle;
      }
      has_replaced = true;
      rounds_.evict_for(record, node);
      return AfterEvent::kSettle;
    }
    if (record.row.state() == v1::SEATED && row_.state() == v1::RUNNING) {
      if (request.after_round() < row_.last_round())
        return AfterEvent::kNothing;  // it asks again for the seat that it has
      rounds_.break_round_on_request(record);
    }
    return admit(request, wanted);
  });
  if (!status.is_ok() || !has_replaced) return status;
  // The new agent comes in an event of its own: without the old one the run may have completed a round,
  // forgotten the node, or closed.
  RALLY_CHECK(!RALLY_SERVER_BUG(kTakeOverKeepsNode) || roster_.find(node.name()) != nullptr,
              "a forgotten node is used:", node.name());
  return take_event(moment, [&] { return admit(request, wanted); });
}

Result<AfterEvent> Run::admit(const v1::JoinRequest& request, const std::optional<v1::RunConfig>& wanted) {
  const v1::Node& node = request.node();
  if (row_.state() == v1::CLOSED)
    return context_.closed_status();  // the round that broke was one failure too many
  auto found = agents_.find_or_add(node.name());
  if (!found.is_ok()) return found.status();
  NodeRecord& record = **found;
  const bool is_new_agent = !record.is_present() || record.row.node().incarnation() != node.incarnation();
  interruptions_.note_stop(record);
  agents_.set_traits(record, request, /*is_challenger=*/false);
  agents_.enqueue_agent(record, node);
  agents_.set_facts(record, request);
  if (is_new_agent) settings_.set_requested_config(record, wanted);
  budget_.set_step_limit(request);
  agents_.mark_survivor(record, request);
  return AfterEvent::kSettle;
}

void Run::note_workers_gone(NodeRecord& record) {
  holds_.release(record);
  interruptions_.note_stop(record);
}

Status Run::apply(const v1::LeaveRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<AfterEvent> {
    if (agents_.withdraw_challenge(request.node(), request.incarnation())) return AfterEvent::kNothing;
    auto found = agents_.find_agent(request.node(), request.incarnation());
    if (found.is_ok() && request.finished() && request.unless_notice() && !row_.leaving_node().empty())
      return AfterEvent::kNothing;
    if (round_.had_seat(request.node(), request.incarnation(), row_.last_round())) {
      // The run may wait even for an agent that was lost.
      NodeRecord& own = *roster_.find(request.node());
      const bool was_awaited = own.row.hold_until_us() != 0 || row_.may_run_with_peers() ||
                               own.row.return_state() == v1::Member::AWAITED;
      note_workers_gone(own);
      // An agent whose workers have finished still attends the roll calls of the others.
      if (!request.finished()) holds_.end_roll_calls();
      if (was_awaited && !found.is_ok()) return AfterEvent::kSettle;
    }
    if (!found.is_ok()) return found.status();
    NodeRecord& record = **found;
    if (record.row.state() == v1::DONE) return AfterEvent::kNothing;
    interruptions_.note_stop(record);
    if (!request.finished() || record.row.state() != v1::SEATED || row_.state() != v1::RUNNING) {
      rounds_.remove_agent(record, Code::kCancelled,
                           "left" + (request.reason().empty() ? "" : ": " + request.reason()),
                           was_stopped_first(request) ? Departure::kStoppedFirst : Departure::kLeft);
      return AfterEvent::kSettle;
    }
    agents_.mark_done(record);
    if (roster_.counts().seated != 0) return AfterEvent::kSettle;
    holds_.end_roll_calls();
    rounds_.close_run(request.node(), "all nodes have finished", true);
    return AfterEvent::kSettle;
  });
}

void Run::apply(const v1::Lost& lost, const Moment& moment) {
  (void)take_event(moment, [&]() -> Result<AfterEvent> {
    if (agents_.withdraw_challenge(lost.node(), lost.incarnation())) return AfterEvent::kNothing;
    NodeRecord* record = roster_.find(lost.node());
    if (record == nullptr || !record->is_present() || record->row.node().incarnation() != lost.incarnation())
      return AfterEvent::kNothing;
    if (record->row.state() == v1::DONE)
      return AfterEvent::kNothing;  // its work is done, so the round goes on
    interruptions_.note_loss(*record);
    rounds_.remove_agent(*record, Code::kAborted, "was lost: " + lost.reason(), Departure::kLost);
    return AfterEvent::kSettle;
  });
}

Status Run::apply(const v1::FailRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<AfterEvent> {
    if (request.round() > row_.last_round())
      return Status::invalid_argument("round " + std::to_string(request.round()) + " of run \"" + row_.id() +
                                      "\" is not there yet; the newest is " +
                                      std::to_string(row_.last_round()));
    if (request.round() < row_.last_round() || row_.state() == v1::CLOSED)
      return Status::failed_precondition("round " + std::to_string(request.round()) + " of run \"" +
                                         row_.id() + "\" is over; the newest is " +
                                         std::to_string(row_.last_round()))
          .with_reason(Reason::kRoundOver);
    auto found = agents_.find_agent(request.node(), 0);
    if (!found.is_ok()) return found.status();
    NodeRecord& record = **found;
    const bool is_weighed = context_.has(since::kVerdicts) && request.has_failure();
    const std::optional<SeatInRound> place = round_.find_seat(request.node(), request.round());
    // Before the first round, a report without `failure` has always been accepted. It changes nothing.
    if (!place && (request.round() != 0 || is_weighed))
      return Status::failed_precondition("node \"" + request.node() + "\" had no seat in round " +
                                         std::to_string(request.round()));
    interruptions_.note_stop(record);
    if (const auto excuse = saves_.excuse_failure(failure_text(request)))
      rounds_.break_round(*excuse);
    else if (is_weighed)
      rounds_.weigh_failure(record, *place, request);
    else
      rounds_.take_plain_failure(record, failure_text(request));
    return AfterEvent::kSettle;
  });
}

void Run::hang(uint64_t round, const v1::Verdict& verdict, const std::string& reason, const Moment& moment) {
  (void)take_event(moment, [&]() -> Result<AfterEvent> {
    if (row_.state() != v1::RUNNING || round != row_.last_round()) return AfterEvent::kNothing;
    if (verdict.kind() == v1::Verdict::ENDED)
      rounds_.give_up(verdict.text() + "; " + reason);  // Another round would repeat the whole training.
    else if (const auto excuse = saves_.excuse_failure(reason))
      rounds_.break_round(*excuse);
    else
      rounds_.end_hang(verdict, reason);
    return AfterEvent::kSettle;
  });
}

Status Run::apply(const v1::PromiseRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<AfterEvent> {
    if (request.for_ms() < 0 || request.for_ms() > kPromiseMsMax)
      return Status::invalid_argument("for_ms is " + std::to_string(request.for_ms()) +
                                      "; allowed are 0 to " + std::to_string(kPromiseMsMax));
    auto found = agents_.find_agent(request.node(), request.incarnation());
    if (!found.is_ok()) return found.status();
    if ((*found)->row.state() == v1::DONE) return AfterEvent::kNothing;
    if (context_.has(since::kStoppedWorkers) && request.stopped_round() != 0) {
      if ((*found)->row.state() != v1::SEATED || request.stopped_round() != row_.last_round())
        return AfterEvent::kNothing;
      interruptions_.note_stop(**found);
      if (row_.state() == v1::RUNNING) rounds_.break_round_on_request(**found);
    }
    agents_.set_promise(**found, request);
    return AfterEvent::kSettle;
  });
}

Status Run::apply(const v1::HoldRequest& request, const Moment& moment) {
  return take_event(moment, [&] { return holds_.take_hold(request); });
}

Status Run::apply(const v1::ResumeRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<AfterEvent> { return interruptions_.take_return(request); });
}

Status Run::apply(const v1::HealthRequest& request, const Moment& moment) {
  return take_event(moment, [&] { return agents_.report_health(request); });
}

Status Run::apply(const v1::CloseRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<AfterEvent> {
    if (row_.state() == v1::CLOSED) return AfterEvent::kNothing;
    rounds_.close_run(request.by(), request.reason(), request.succeeded());
    return AfterEvent::kSettle;
  });
}

Status Run::apply(const v1::ReopenRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<AfterEvent> {
    if (row_.state() != v1::CLOSED) {
      RALLY_RETURN_IF_ERROR(settings_.check_reopened(request));
      return AfterEvent::kNothing;
    }
    if (context_.has(since::kCommandKeys) && request.nodes() > 1 && row_.succeeded() &&
        has_keys(row_, request.job_key(), request.command_key())) {
      RALLY_RETURN_IF_ERROR(agents_.note_applicant(request.by()));
      if (roster_.counts().applying < request.nodes()) return AfterEvent::kNothing;
    }
    settings_.set_keys(request);
    settings_.clear_compat();
    rounds_.reopen();
    return AfterEvent::kSettle;
  });
}

Status Run::apply(const v1::ConfigureRequest& request, const Moment& moment) {
  return take_event(moment, [&] { return settings_.configure(request); });
}

Status Run::apply(const v1::NoticeRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<AfterEvent> {
    auto found = agents_.find_agent(request.node(), request.incarnation());
    if (!found.is_ok()) return found.status();
    return saves_.take_notice(**found, request);
  });
}

Status Run::apply(const v1::SaveRequest& request, const Moment& moment) {
  return take_event(moment, [&] { return saves_.request_save(request); });
}

Status Run::apply(const v1::AgreeRequest& request, const Moment& moment) {
  return take_event(moment, [&] { return saves_.take_offer(request); });
}

Status Run::apply(const v1::ConfirmRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<AfterEvent> {
    const Result<bool> is_last = saves_.take_confirmation(request);
    if (!is_last.is_ok()) return is_last.status();
    if (!*is_last) return AfterEvent::kNothing;
    if (const auto end = saves_.complete_save()) rounds_.break_round(*end);
    return AfterEvent::kSettle;
  });
}

Status Run::apply(const v1::CanSaveRequest& request, const Moment& moment) {
  return take_event(moment, [&] { return saves_.note_ability(request); });
}

bool Run::follow_drains(const DrainNames& nodes, const Moment& moment) {
  std::set<std::string_view> used;
  const std::set<std::string_view> agents = agents_.agents_on(nodes, used);
  if (agents.empty()) return false;
  (void)take_event(moment, [&]() -> Result<AfterEvent> {
    agents_.update_drained(agents);
    return AfterEvent::kSettle;
  });
  return true;
}

void Run::end_refounded_round(const Moment& moment) {
  (void)take_event(moment, [&]() -> Result<AfterEvent> {
    interruptions_.end_interruption();
    context_.wake_run();
    if (row_.state() == v1::RUNNING)
      rounds_.break_round({"the cluster was recovered or restored, so the workers need new tokens", "",
                           v1::RoundEnd::ASKED, /*is_planned=*/true});
    return AfterEvent::kSettle;
  });
}

void Run::expire(const Moment& moment) {
  // A last call or a back-off may be over.
  (void)take_event(moment, []() -> Result<AfterEvent> { return AfterEvent::kSettle; });
  while (NodeRecord* record = roster_.first_due(moment.now.us))
    (void)take_event(moment, [&]() -> Result<AfterEvent> {
      expire_node(*record);
      return AfterEvent::kSettle;
    });
}

/// One of the node's deadlines has passed.
void Run::expire_node(NodeRecord& record) {
  holds_.expire_hold(record);
  if (!agents_.expire_deadlines(record)) return;
  const std::string waited = "waited " + seconds_text(row_.config().join_timeout_ms() * 1000) +
                             (context_.has(since::kPlainTexts) ? " (join_timeout) and gave up: " : "; ");
  rounds_.remove_agent(record, Code::kDeadlineExceeded, waited + answers_.waiting_for(context_.now()),
                       Departure::kLeft);
}

}  // namespace rallypoint::rendezvous
