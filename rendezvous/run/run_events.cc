// Run: the public events. Each one checks the request, changes nodes and the state of the run, and then the
// run settles.
#include <optional>

#include "raft/base/check.h"
#include "raft/base/server_bug.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"
#include "rendezvous/run/run_config.h"

namespace rallypoint::rendezvous {
namespace {

constexpr int64_t kHealthMs = 600'000;  ///< how long a health report holds that names no time
constexpr int64_t kPromiseMsMax = 24 * 3600 * 1000;
/// A newcomer that dies within this time is found lost before the running nodes hear of it.
constexpr int64_t kNewcomerStaysMs = 2000;

/// Plug-ins that do not know stopped_first give this reason after a signal. They stop their workers before
/// they leave.
bool was_stopped_first(const v1::LeaveRequest& request) {
  return request.stopped_first() || request.reason() == "its agent was stopped";
}

std::string dialect_text(const std::string& dialect) {
  return dialect.empty() ? "one without a name" : dialect;
}

}  // namespace

Status Run::apply(const v1::JoinRequest& request, const Moment& moment) {
  const v1::Node& node = request.node();
  std::optional<v1::RunConfig> wanted;  // the config that a new agent asks for, unless the run has it
  bool has_replaced = false;
  const Status status = take_event(moment, [&]() -> Result<Next> {
    RALLY_RETURN_IF_ERROR(check_join(request));
    if (request.after_round() == 0) wanted = offer_config(request.config());
    auto found = find_or_add(node.name());
    if (!found.is_ok()) return found.status();
    NodeRecord& record = **found;
    if (record.is_present() && record.row.node().incarnation() != node.incarnation()) {
      if (!request.take_over() && record.row.state() != v1::DONE) {
        challenge(record, node);
        set_facts(record, request);
        set_requested_config(record, wanted);
        return Next::kSettle;
      }
      has_replaced = true;
      evict_for(record, node);
      return Next::kSettle;
    }
    if (record.row.state() == v1::SEATED && row_.state() == v1::RUNNING) {
      if (request.after_round() < row_.last_round())
        return Next::kNothing;  // it asks again for the seat that it has
      break_round_on_request(record);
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

/// An empty run takes the config of a new agent at once. Returns that config if the run has another one.
std::optional<v1::RunConfig> Run::offer_config(const v1::RunConfig& requested) {
  v1::RunConfig config = merged_config({}, requested).value();
  if (nodes_present() == 0) *row_.mutable_config() = config;
  if (config.SerializeAsString() == row_.config().SerializeAsString()) return std::nullopt;
  return config;
}

/// Removes the node's agent, and any challenger, because the agent `node` takes the name over.
void Run::evict_for(NodeRecord& record, const v1::Node& node) {
  // The text goes into the job's history, where its size does not count.
  constexpr size_t kShownAddressBytesMax = 300;
  const std::string address = world_.version >= since::kBoundedTexts
                                  ? shortened(node.address(), kShownAddressBytesMax)
                                  : node.address();
  roster_.edit(record, clear_challenge);
  remove_agent(record, Code::kAlreadyExists, "was replaced by another agent of its name, at " + address,
               record.row.state() == v1::SEATED ? Departure::kLost : Departure::kLeft);
}

/// A seated agent has asked for the next round.
void Run::break_round_on_request(NodeRecord& record) {
  if (!row_.leaving_node().empty())
    return move("node " + record.row.node().name() + " asked for a new round");
  // It may have heard of newcomers before another node finished.
  if (is_resizing() || (counts().ready != 0 && counts().promised == 0))
    return break_round(resize_cause(), "", v1::RoundEnd::RESIZED);
  // Its workers have failed. When one node dies, the workers of all others fail, so this one is not blamed.
  break_round("node " + record.row.node().name() + " asked for a new round", "", v1::RoundEnd::ASKED);
  mark_cause_provisional(kAsked, record);
}

Status Run::check_join(const v1::JoinRequest& request) {
  if (row_.job_key() != request.job_key())
    return Status::failed_precondition("run \"" + row_.id() + "\" belongs to another job (its job_key is \"" +
                                       row_.job_key() + "\", yours \"" + request.job_key() +
                                       "\"): use another run id, or the same job_key if they are one job");
  if (row_.state() == v1::CLOSED) return closed_status();
  if (nodes_present() == 0 || row_.dialect().empty()) row_.set_dialect(request.dialect());
  if (row_.dialect() != request.dialect())
    return Status::failed_precondition("the nodes of run \"" + row_.id() + "\" exchange their ranks as " +
                                       dialect_text(row_.dialect()) + " does, and this one as " +
                                       dialect_text(request.dialect()) +
                                       ": use the same version on all of them");
  if (request.after_round() > row_.last_round())
    return Status::invalid_argument("after_round is " + std::to_string(request.after_round()) +
                                    "; the newest round of run \"" + row_.id() + "\" is " +
                                    std::to_string(row_.last_round()));
  return Status::ok();
}

Result<Run::Next> Run::admit(const v1::JoinRequest& request, const std::optional<v1::RunConfig>& wanted) {
  const v1::Node& node = request.node();
  if (row_.state() == v1::CLOSED) return closed_status();  // the round that broke was one failure too many
  auto found = find_or_add(node.name());
  if (!found.is_ok()) return found.status();
  NodeRecord& record = **found;
  const bool is_new_agent = !record.is_present() || record.row.node().incarnation() != node.incarnation();
  enqueue_agent(record, node);
  set_facts(record, request);
  if (is_new_agent) set_requested_config(record, wanted);
  if (has(since::kRoundsWithoutStep))
    row_.set_max_rounds_without_step(std::min(request.max_rounds_without_step(), 100U));
  if (has(since::kNewLaunches) && row_.state() == v1::FORMING && request.after_round() != 0 &&
      request.after_round() == row_.last_round())
    roster_.edit(record, [](v1::Member& row) {
      row.set_survivor(true);
      if (!row.has_challenger())
        row.clear_wanted();  // a launch that was refused before the upgrade may have left it
    });
  return Next::kSettle;
}

void Run::set_requested_config(NodeRecord& record, const std::optional<v1::RunConfig>& wanted) {
  if (!wanted && !record.row.has_wanted()) return;
  roster_.edit(record,
               [&](v1::Member& row) { wanted ? void(*row.mutable_wanted() = *wanted) : row.clear_wanted(); });
}

/// Makes the agent wait for a seat: it becomes WAITING, or SPARE if the running round is full.
void Run::enqueue_agent(NodeRecord& record, const v1::Node& node) {
  // An agent that asks again keeps its place in the queue and its time.
  const bool again = (record.row.state() == v1::WAITING || record.row.state() == v1::SPARE) &&
                     record.row.node().incarnation() == node.incarnation();
  const bool room =
      row_.state() != v1::RUNNING || counts().seated + counts().ready < row_.config().max_nodes();
  const int64_t delay_ms =
      std::min(row_.config().last_call_ms(), row_.config().reconnect_ms() + kNewcomerStaysMs);
  const bool is_delayed = has(since::kDelayedGrowth) && row_.state() == v1::RUNNING && delay_ms != 0;
  roster_.edit(record, [&](v1::Member& row) {
    *row.mutable_node() = node;
    row.clear_gone_reason();
    row.clear_gone_code();
    row.set_drained(world_.drains.covers(node));
    if (again) return;
    row.clear_is_leaving();
    // As a newcomer, a drained node would stop even a full round after its drain.
    row.set_state(room && !(row.drained() && row_.state() == v1::RUNNING) ? v1::WAITING : v1::SPARE);
    if (is_delayed) row.set_announce_us(now_us() + delay_ms * 1000);
    row.set_join_order(row_.joins() + 1);
    set_waiting_since(row, now_us());
    clear_promise(row);
    row.clear_decision();
  });
  if (again) return;
  row_.set_joins(row_.joins() + 1);
  world_.entered.push_back({row_.id(), node.name(), node.incarnation()});
  wake(record);
}

/// Keeps what the node's agent or its challenger has reported.
void Run::set_facts(NodeRecord& record, const v1::JoinRequest& request) {
  if (world_.version < since::kNodeFacts) return;
  const bool is_challenger = record.row.node().incarnation() != request.node().incarnation();
  roster_.edit(record, [&](v1::Member& row) {
    const bool agrees = has(since::kPlannedMoves) && request.agrees_on_saves();
    is_challenger ? row.set_challenger_agrees_on_saves(agrees) : row.set_agrees_on_saves(agrees);
    if (!request.has_facts()) return is_challenger ? row.clear_challenger_facts() : row.clear_facts();
    *(is_challenger ? row.mutable_challenger_facts() : row.mutable_facts()) = bounded_facts(request.facts());
  });
  compared_facts_.reset();
}

/// A second agent claims the name of a node. It gets the name if the first is lost within the silence limit.
void Run::challenge(NodeRecord& record, const v1::Node& node) {
  const Timeouts timeouts = this->timeouts(record.row);
  const int64_t until = now_us() + liveness::kChallengeExtra.us + timeouts.silent_ms() * 1000;
  const bool again =
      record.row.has_challenger() && record.row.challenger().incarnation() == node.incarnation();
  roster_.edit(record, [&](v1::Member& row) {
    *row.mutable_challenger() = node;
    if (!again) row.set_challenge_until_us(until);
  });
  world_.entered.push_back({row_.id(), node.name(), node.incarnation()});
  wake(record);  // an earlier challenger is told that it has lost
}

/// The challenger does not get the name, so the config that it asked for must not take effect.
void Run::dismiss_challenger(v1::Member& row) const {
  clear_challenge(row);
  if (has(since::kNewLaunches)) row.clear_wanted();
}

/// Dismisses this agent if it is the node's challenger, and returns whether it was.
bool Run::withdraw_challenge(std::string_view node, uint64_t incarnation) {
  NodeRecord* record = roster_.find(node);
  if (record == nullptr || incarnation == 0 || !record->row.has_challenger() ||
      record->row.challenger().incarnation() != incarnation)
    return false;
  roster_.edit(*record, [&](v1::Member& row) { dismiss_challenger(row); });
  wake(*record);
  return true;
}

Status Run::apply(const v1::LeaveRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    if (withdraw_challenge(request.node(), request.incarnation())) return Next::kNothing;
    auto found = find_agent(request.node(), request.incarnation());
    if (!found.is_ok()) return found.status();
    NodeRecord& record = **found;
    if (record.row.state() == v1::DONE) return Next::kNothing;
    if (request.finished() && request.unless_notice() && !row_.leaving_node().empty()) return Next::kNothing;
    if (!request.finished() || record.row.state() != v1::SEATED || row_.state() != v1::RUNNING) {
      remove_agent(record, Code::kCancelled,
                   "left" + (request.reason().empty() ? "" : ": " + request.reason()),
                   was_stopped_first(request) ? Departure::kStoppedFirst : Departure::kLeft);
      return Next::kSettle;
    }
    roster_.edit(record, [](v1::Member& row) {
      row.set_state(v1::DONE);
      clear_promise(row);
    });
    wake(record);
    if (counts().seated == 0) close_run(request.node(), "all nodes have finished", true);
    return Next::kSettle;
  });
}

void Run::apply(const v1::Lost& lost, const Moment& moment) {
  (void)take_event(moment, [&]() -> Result<Next> {
    if (withdraw_challenge(lost.node(), lost.incarnation())) return Next::kNothing;
    NodeRecord* record = roster_.find(lost.node());
    if (record == nullptr || !record->is_present() || record->row.node().incarnation() != lost.incarnation())
      return Next::kNothing;
    if (record->row.state() == v1::DONE) return Next::kNothing;  // its work is done, so the round goes on
    remove_agent(*record, Code::kAborted, "was lost: " + lost.reason(), Departure::kLost);
    return Next::kSettle;
  });
}

Status Run::apply(const v1::FailRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    if (request.round() > row_.last_round())
      return Status::invalid_argument("round " + std::to_string(request.round()) + " of run \"" + row_.id() +
                                      "\" is not there yet; the newest is " +
                                      std::to_string(row_.last_round()));
    if (request.round() < row_.last_round() || row_.state() == v1::CLOSED)
      return Status::failed_precondition("round " + std::to_string(request.round()) + " of run \"" +
                                         row_.id() + "\" is over; the newest is " +
                                         std::to_string(row_.last_round()));
    auto found = find_agent(request.node(), 0);
    if (!found.is_ok()) return found.status();
    NodeRecord& record = **found;
    const bool has_verdicts = world_.version >= since::kVerdicts;
    const bool is_weighed = has_verdicts && request.has_failure();
    const std::optional<SeatInRound> place = find_seat(request.node(), request.round());
    // Before the first round, a report without `failure` has always been accepted. It changes nothing.
    if (!place && (request.round() != 0 || is_weighed))
      return Status::failed_precondition("node \"" + request.node() + "\" had no seat in round " +
                                         std::to_string(request.round()));
    const std::string reason = "a worker on node " + request.node() + " failed" +
                               (request.reason().empty() ? "" : ": " + request.reason());
    // Without `failure`, the first report is the root cause, and later ones are its consequences.
    if (excuse_failure(reason)) return Next::kSettle;
    if (is_weighed) {
      weigh_failure(record, *place, request);
    } else if (row_.state() == v1::RUNNING) {
      break_round(reason, request.node(), v1::RoundEnd::WORKER_FAILED);
      mark_cause_provisional(kWorkerFailed, record);
      if (has_verdicts) row_.set_ended_raised_us(now_us());
    } else if (set_root_cause(record, reason, kWorkerFailed)) {
      note_failure(record);
      record_end(v1::RoundEnd::WORKER_FAILED);
    }
    return Next::kSettle;
  });
}

void Run::hang(uint64_t round, const v1::Verdict& verdict, const std::string& reason, const Moment& moment) {
  (void)take_event(moment, [&]() -> Result<Next> {
    if (row_.state() != v1::RUNNING || round != row_.last_round()) return Next::kNothing;
    if (!excuse_failure(reason)) end_hang(verdict, reason);
    return Next::kSettle;
  });
}

Status Run::apply(const v1::PromiseRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    if (request.for_ms() < 0 || request.for_ms() > kPromiseMsMax)
      return Status::invalid_argument("for_ms is " + std::to_string(request.for_ms()) +
                                      "; allowed are 0 to " + std::to_string(kPromiseMsMax));
    auto found = find_agent(request.node(), request.incarnation());
    if (!found.is_ok()) return found.status();
    if ((*found)->row.state() == v1::DONE) return Next::kNothing;
    if (world_.version >= since::kVerdicts && request.stopped_round() != 0) {
      if ((*found)->row.state() != v1::SEATED || request.stopped_round() != row_.last_round())
        return Next::kNothing;
      if (row_.state() == v1::RUNNING) break_round_on_request(**found);
    }
    roster_.edit(**found, [&](v1::Member& row) {
      row.set_promise_until_us(request.for_ms() == 0 ? 0 : moment.now.us + request.for_ms() * 1000);
      row.set_promise_reason(request.for_ms() == 0 ? "" : request.reason());
    });
    return Next::kSettle;
  });
}

Status Run::apply(const v1::HealthRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    if (request.valid_ms() < 0 || request.valid_ms() > 30 * kPromiseMsMax)
      return Status::invalid_argument("valid_ms is " + std::to_string(request.valid_ms()) +
                                      "; allowed are 0 (it means " + std::to_string(kHealthMs) + ") to " +
                                      std::to_string(30 * kPromiseMsMax));
    auto found = find_or_add(request.node());
    if (!found.is_ok()) return found.status();
    roster_.edit(**found, [&](v1::Member& row) {
      const bool was_parked = row.unhealthy();
      row.set_unhealthy(!request.healthy());
      row.set_health_reason(request.healthy() ? "" : request.reason());
      row.set_health_until_us(request.healthy()
                                  ? 0
                                  : moment.now.us +
                                        (request.valid_ms() == 0 ? kHealthMs : request.valid_ms()) * 1000);
      if (RALLY_SERVER_BUG(kHealthEndsEarly) && row.unhealthy())
        row.set_health_until_us(moment.now.us + request.valid_ms() * 100);
      if (request.healthy() && was_parked)
        set_waiting_since(row, moment.now.us);  // the time for which it was parked does not count as waiting
    });
    return Next::kSettle;
  });
}

Status Run::apply(const v1::CloseRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    if (row_.state() == v1::CLOSED) return Next::kNothing;
    close_run(request.by(), request.reason(), request.succeeded());
    return Next::kSettle;
  });
}

Status Run::apply(const v1::ReopenRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    if (row_.state() != v1::CLOSED) {
      if (request.job_key().empty() || request.job_key() == row_.job_key()) return Next::kNothing;
      return Status::failed_precondition("run \"" + row_.id() +
                                         "\" is open, for another job (its job_key is \"" + row_.job_key() +
                                         "\"): close it first, or use another run id");
    }
    change_state(v1::FORMING);
    if (!request.job_key().empty()) row_.set_job_key(request.job_key());
    row_.set_failures(0);
    row_.clear_cause_doubt();
    row_.clear_cause();
    row_.clear_culprit();
    row_.clear_closed_by();
    row_.clear_succeeded();
    clear_end();
    // The failures of its nodes belong to the time before it was closed.
    for (auto& [name, record] : roster_)
      if (record.row.failures_us_size() != 0 || record.row.excluded_until_us() != 0 || has_blame(record.row))
        roster_.edit(record, [](v1::Member& row) {
          clear_blame(row);
          row.clear_failures_us();
          row.clear_excluded_until_us();
        });
    wake_all();
    return Next::kSettle;
  });
}

Status Run::apply(const v1::ConfigureRequest& request, const Moment& moment) {
  return take_event(moment, [&]() -> Result<Next> {
    auto config = merged_config(row_.config(), request.config());
    if (!config.is_ok()) return config.status();
    *row_.mutable_config() = std::move(*config);
    on_config_changed();
    return Next::kSettle;
  });
}

void Run::expire(const Moment& moment) {
  // A last call or a back-off may be over.
  (void)take_event(moment, []() -> Result<Next> { return Next::kSettle; });
  while (NodeRecord* record = roster_.first_due(moment.now.us))
    (void)take_event(moment, [&]() -> Result<Next> {
      expire_node(*record);
      return Next::kSettle;
    });
}

/// One of the node's deadlines has passed.
void Run::expire_node(NodeRecord& record) {
  const int64_t now = now_us();
  const bool was_parked = record.is_parked();
  const auto is_due = [now](int64_t at) { return at != 0 && at <= now; };
  const bool is_late = is_due(roster_.join_deadline(record));
  roster_.edit(record, [&](v1::Member& row) {
    if (row.unhealthy() && is_due(row.health_until_us())) {
      row.set_unhealthy(false);
      row.clear_health_reason();
      row.clear_health_until_us();
    }
    if (is_due(row.excluded_until_us())) row.clear_excluded_until_us();
    if (is_due(row.promise_until_us())) clear_promise(row);
    if (is_due(row.challenge_until_us())) dismiss_challenger(row);
    if (is_due(row.announce_us())) row.clear_announce_us();
    if (was_parked && !row.unhealthy() && row.excluded_until_us() == 0) set_waiting_since(row, now);
  });
  wake(record);
  if (!is_late) return;
  const std::string waited = "waited " + seconds_text(row_.config().join_timeout_ms() * 1000) +
                             (has(since::kPlainTexts) ? " (join_timeout) and gave up: " : "; ");
  remove_agent(record, Code::kDeadlineExceeded, waited + waiting_for(), Departure::kLeft);
}

}  // namespace rallypoint::rendezvous
