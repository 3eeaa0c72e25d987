// Run: how a round begins and ends, and what follows from an event.
#include <algorithm>

#include "raft/base/check.h"
#include "raft/base/server_bug.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/rank_assigner.h"
#include "rendezvous/run/run.h"
#include "rendezvous/run/run_config.h"

namespace rallypoint::rendezvous {
namespace {

/// After a loss the last call is a tenth of last_call_ms, but is not shortened to less than this.
constexpr int64_t kShortCallMsMin = 3000;

/// `first` doubled with every failure after the first one, never more than `most`.
int64_t backoff_us(int64_t first_ms, int64_t most_ms, uint32_t failures) {
  int64_t ms = first_ms;
  for (uint32_t i = 1; i < failures && ms < most_ms; ++i) ms *= 2;
  return std::min(ms, most_ms) * 1000;
}

}  // namespace

/// Makes the transitions that an event has made due. Only take_event() calls it. The steps that may close the
/// run or change its config come before a round can start.
void Run::settle() {
  settle_cause();
  adopt_requested_config();
  close_if_abandoned();
  promote_spares();
  settle_save();
  update_last_call();
  close_if_without_steps();
  if (is_round_due()) {
    start_round();
    forget_absent_nodes(/*also_never_seated=*/false);
  }
  announce_newcomers();
  refill_budget();
  row_.set_check_us(next_check_us());
}

/// When the run must settle again if no event comes; 0 = never.
int64_t Run::next_check_us() const {
  int64_t next = row_.state() == v1::RUNNING ? earliest_set({row_.refill_us(), row_.save().deadline_us()})
                                             : row_.cause_final_us();
  if (row_.state() == v1::FORMING && row_.last_call_us() != 0)
    for (const int64_t at :
         {row_.last_call_us(), row_.short_call_us(), row_.backoff_until_us(), row_.rejoin_until_us()})
      if (at > now_us() && (next == 0 || at < next)) next = at;
  if (row_.empty_since_us() != 0 && row_.config().abandon_ms() != 0)
    next = row_.empty_since_us() + row_.config().abandon_ms() * 1000;
  return next;
}

/// The only function that changes the state of a run. It resets what belongs to the state that ends.
void Run::change_state(v1::RunState to) {
  const v1::RunState from = row_.state();
  const bool is_allowed = from == v1::CLOSED ? to == v1::FORMING : to != from;
  RALLY_CHECK(is_allowed, "run", row_.id(), "from", from, "to", to);
  if (from == v1::RUNNING) end_attempt();
  if (is_saving()) end_save(v1::SaveState::CALLED_OFF, "the round has ended");
  if (row_.save().has_failed_move()) row_.mutable_save()->clear_has_failed_move();
  // A node that finishes after the round has broken must still learn of the notice.
  if (to != v1::FORMING) row_.clear_leaving_node();
  row_.set_state(to);
  row_.set_serial(row_.serial() + 1);
  row_.set_announced_newcomers(false);
  row_.set_announced_deferred(false);
  row_.set_last_call_us(0);
  row_.set_backoff_until_us(0);
  row_.set_rejoin_until_us(0);
  row_.clear_cause_final_us();
  row_.clear_over_budget();
  row_.clear_short_call_us();
  row_.clear_resize_until_us();
  row_.clear_refill_us();
}

/// If a job is killed and launched again at once, the run still has the old agents for some seconds. When
/// only new agents are left and all asked for another config, the run adopts that of the first.
void Run::adopt_requested_config() {
  if (counts().requesting_config == 0 || counts().requesting_config != nodes_present()) return;
  if (has(since::kNewLaunches) && counts().seated != 0) return;  // a seated agent is not new
  const v1::Member* first = nullptr;
  for (const auto& [name, record] : roster_)
    if (record.is_present() && (first == nullptr || record.row.join_order() < first->join_order()))
      first = &record.row;
  *row_.mutable_config() = first->wanted();
  on_config_changed();
}

void Run::on_config_changed() {
  for (auto& [name, record] : roster_) {
    if (record.row.has_wanted()) roster_.edit(record, [](v1::Member& row) { row.clear_wanted(); });
  }
  roster_.reschedule();
  world_.touched->push_back(row_key(row_.id()));  // The job copies the config.
}

/// If all agents are lost or stopped at once, nobody ends the run, and callers that wait for the job's end
/// would wait for ever.
void Run::close_if_abandoned() {
  if (!is_empty()) return row_.set_empty_since_us(0);
  if (row_.empty_since_us() == 0) row_.set_empty_since_us(now_us());
  const int64_t limit = row_.config().abandon_ms() * 1000;
  if (limit == 0 || now_us() < row_.empty_since_us() + limit) return;
  const bool is_older = !has(since::kPlainTexts);  // The log of a release must give the texts that it gave there.
  std::string cause = is_older ? "nobody has been there for " + seconds_text(limit)
                                   : "the job has had no agents for " + span_text(limit) + " (abandon_timeout)";
  if (!row_.cause().empty()) cause += (is_older ? "; at last: " : "; before that, ") + row_.cause();
  close_run("rallypoint", cause, false);
  row_.set_empty_since_us(0);
}

/// It waits until the next round is due, because agents report their last steps before they rejoin.
void Run::close_if_without_steps() {
  const uint32_t limit = row_.max_rounds_without_step();
  if (limit == 0 || !is_round_due() || world_.count_rounds_without_step(row_.id()) < limit) return;
  close_run("rallypoint",
            count_text(limit, "round") + (limit == 1 ? "" : " in a row") +
                " made no new step (max_rounds_without_step); the last failure: " + row_.cause(),
            false);
}

/// A spare becomes a newcomer when there is room for it.
void Run::promote_spares() {
  if (row_.state() != v1::RUNNING || RALLY_SERVER_BUG(kSpareStaysSpare)) return;
  while (counts().spares != 0 && counts().seated + counts().ready < row_.config().max_nodes()) {
    NodeRecord* first = nullptr;
    for (auto& [name, record] : roster_)
      if (record.row.state() == v1::SPARE && !record.is_parked() &&
          (first == nullptr || record.row.join_order() < first->row.join_order()))
        first = &record;
    roster_.edit(*first, [&](v1::Member& row) {
      row.set_state(v1::WAITING);
      set_waiting_since(row, now_us());
    });
  }
}

/// Once a node has finished, the others are about to, so the round is not stopped for newcomers any more.
bool Run::has_newcomers() const {
  return row_.state() == v1::RUNNING && counts().ready > counts().unannounced && nodes_finished() == 0;
}

/// Tells the seated agents whether newcomers wait, and whether a checkpoint defers the resize. A change of
/// their number is not announced, or each newcomer would wake every agent. A save and a node that was told to
/// stop end the round in their own time.
void Run::announce_newcomers() {
  const bool newcomers = has_newcomers() && !is_saving() && row_.leaving_node().empty();
  const bool deferred = newcomers && counts().promised != 0 && !RALLY_SERVER_BUG(kPromiseIgnored);
  if (newcomers == row_.announced_newcomers() && deferred == row_.announced_deferred()) return;
  row_.set_announced_newcomers(newcomers);
  row_.set_announced_deferred(deferred);
  if (has(since::kDelayedGrowth) && newcomers && !deferred)
    row_.set_resize_until_us(now_us() + row_.config().rejoin_ms() * 1000);
  row_.set_serial(row_.serial() + 1);
  wake_all();
}

std::string Run::resize_cause() const {
  if (counts().ready == 0)
    return has(since::kPlainTexts) ? "the job was about to grow, but the new nodes are gone" : "resized: the newcomers are gone again";
  if (world_.version < since::kRoundRecords)
    return "resized: " + std::to_string(counts().ready) + " newcomers wait";
  NameList newcomers;
  for (const auto& [name, record] : roster_)
    if (record.row.state() == v1::WAITING && !record.is_parked()) newcomers.add(name);
  if (has(since::kPlainTexts)) return (newcomers.size() == 1 ? "the job grows by node " : "the job grows by nodes ") + newcomers.text();
  return "resized: " + count_text(newcomers.size(), "newcomer") +
         (newcomers.size() == 1 ? " waits (" : " wait (") + newcomers.text() + ")";
}

/// When all survivors are back and no other node has come, nothing suggests that one will, and the whole job
/// is idle meanwhile.
void Run::shorten_last_call() {
  const bool applies =
      counts().seated == 0 && counts().survivors == candidates() && candidates() >= row_.config().min_nodes();
  if (!applies) return row_.clear_short_call_us();
  if (row_.short_call_us() != 0) return;
  int64_t call_ms = std::max(row_.config().last_call_ms() / 10, kShortCallMsMin);
  // The job has waited for a lost node already, and a replacement could have come in that time.
  if (world_.version >= since::kQuickReplacement && row_.ended_kind() == v1::RoundEnd::NODE_LOST)
    call_ms -= std::min(call_ms, row_.config().reconnect_ms());
  row_.set_short_call_us(now_us() + call_ms * 1000);
}

/// The last call runs while a forming run has at least min_nodes.
void Run::update_last_call() {
  if (row_.state() != v1::FORMING) return;
  shorten_last_call();
  if (candidates() < row_.config().min_nodes())
    row_.set_last_call_us(0);
  else if (row_.last_call_us() == 0)
    row_.set_last_call_us(now_us() + row_.config().last_call_ms() * 1000);
}

bool Run::is_round_due() const {
  if (row_.state() != v1::FORMING || candidates() < row_.config().min_nodes()) return false;
  if (row_.over_budget() || now_us() < row_.backoff_until_us()) return false;
  // The blamed agent rejoins only when it knows the final cause.
  if (row_.cause_final_us() != 0 && is_culprit_seated()) return false;
  const bool last_call_is_over = last_call_end_us() <= now_us();
  // Agents of the last round rejoin when their workers have stopped. A round without them would break at
  // once, because they would come as newcomers.
  if (counts().seated != 0)
    return last_call_is_over && row_.rejoin_until_us() <= now_us() && counts().promised == 0;
  // The size of an earlier launch says nothing about how many nodes will come now.
  const bool is_new_launch = round_ == nullptr || (has(since::kNewLaunches) && counts().survivors == 0);
  const bool has_previous_size = !is_new_launch && candidates() >= round_->nodes();
  return last_call_is_over || has_previous_size || candidates() >= row_.config().max_nodes();
}

/// FORMING -> RUNNING.
void Run::start_round() {
  RALLY_CHECK(row_.state() == v1::FORMING && candidates() >= row_.config().min_nodes(), "run", row_.id(),
              "candidates", candidates());
  count_blame();
  Seating seating = assign_seats(list_candidates(), row_.config().max_nodes(), row_.rank_zero());
  RALLY_CHECK(!seating.seats.empty(), "run", row_.id());

  record_replacements(seating);
  std::shared_ptr<v1::Round> round = new_round(seating);
  leave_out_nodes(round->number(), seating);
  seat_nodes(std::move(seating), *round);

  change_state(v1::RUNNING);
  row_.set_last_round(round->number());
  row_.set_attempt(round->attempt());
  row_.set_broken(false);
  row_.clear_cause();
  row_.clear_culprit();
  row_.clear_cause_doubt();
  row_.set_rank_zero(round->rank_zero().name());
  round_ = std::move(round);
  round_changed_ = true;
  encode_round();
  // Nodes that go on waiting have no join timeout while the run is running.
  roster_.reschedule();
  wake_all();
}

std::vector<Candidate> Run::list_candidates() const {
  std::vector<Candidate> chosen;
  chosen.reserve(candidates());
  const NodeRecord* blamed = find_blamed();
  for (const auto& [name, record] : roster_) {
    const v1::Member& row = record.row;
    const bool is_parked = RALLY_SERVER_BUG(kFlappingNodeSeated) ? row.unhealthy() : record.is_parked();
    if (record.wants_seat() && !is_parked)
      chosen.push_back({&row.node(), row.last_round() != 0 && row.last_round() == row_.last_round(),
                        row.last_rank(), row.join_order(), record.is_suspect() ? row.blames() : 0,
                        record.is_suspect() && &record == blamed});
  }
  return chosen;
}

/// Begins an attempt, and returns its round without seats and decisions.
std::shared_ptr<v1::Round> Run::new_round(const Seating& seating) {
  auto round = std::make_shared<v1::Round>();
  round->set_number(row_.last_round() + 1);
  round->set_attempt(++world_.attempts);
  world_.attempts_changed = true;
  world_.attempt_changes.push_back({row_.id(), round->attempt(), true});
  round->set_began_us(now_us());
  round->set_nodes(static_cast<uint32_t>(seating.seats.size()));
  const v1::Seat& last = seating.seats.back();
  round->set_world_size(last.first_rank() + last.node().local_world_size());
  *round->mutable_rank_zero() = seating.seats.front().node();
  round->set_heartbeat_ms(row_.config().heartbeat_ms());
  round->set_reconnect_ms(row_.config().reconnect_ms());
  return round;
}

/// Removes the agents that did not rejoin, and records why parked nodes get no seat.
void Run::leave_out_nodes(uint64_t round, Seating& seating) {
  for (auto& [name, record] : roster_) {
    if (record.row.survivor()) roster_.edit(record, [](v1::Member& row) { row.clear_survivor(); });
    if (record.row.state() == v1::SEATED) {
      wake(record);
      mark_absent(record, Code::kAborted,
                  "did not come back for round " + std::to_string(round) + " in time");
    } else if (record.is_present() && record.is_parked()) {
      // As a newcomer it would stop even a full round when its parking ends.
      if (world_.version >= since::kBlame)
        roster_.edit(record, [](v1::Member& row) { row.set_state(v1::SPARE); });
      v1::Decision& decision = seating.decisions.emplace_back();
      decision.set_node(name);
      decision.set_text(
          "left out: " +
          (record.row.drained() ? "it is drained"
           : record.row.unhealthy()
               ? "it is not healthy" +
                     (record.row.health_reason().empty() ? "" : ": " + record.row.health_reason())
               : std::to_string(record.row.failures_us_size()) + " failures within " +
                     seconds_text(row_.config().flap_window_ms() * 1000)));
    }
  }
}

/// Writes the seats and decisions into the rows of the nodes and into the round.
void Run::seat_nodes(Seating seating, v1::Round& round) {
  for (v1::Seat& seat : seating.seats)
    roster_.edit(*roster_.find(seat.node().name()), [&](v1::Member& row) {
      row.set_state(v1::SEATED);
      row.set_last_round(round.number());
      row.set_last_rank(RALLY_SERVER_BUG(kRankTwice) ? seat.group_rank() / 2 : seat.group_rank());
      row.clear_decision();
      row.clear_wanted();
    });
  for (const std::string& spare : seating.spares)
    roster_.edit(*roster_.find(spare), [](v1::Member& row) { row.set_state(v1::SPARE); });
  for (v1::Decision& decision : seating.decisions) {
    roster_.edit(*roster_.find(decision.node()), [&](v1::Member& row) { row.set_decision(decision.text()); });
    *round.add_decisions() = std::move(decision);
  }
  for (v1::Seat& seat : seating.seats) *round.add_seats() = std::move(seat);
}

void Run::encode_round() {
  round_full_.clear();
  round_head_.clear();
  if (round_ == nullptr) return;
  round_bytes_ = counted_bytes(*round_);
  v1::JoinResponse head;
  *head.mutable_round() = brief_round();
  round_head_ = head.SerializeAsString();
}

v1::Round Run::brief_round() const {
  v1::Round round;
  round.set_number(round_->number());
  round.set_attempt(round_->attempt());
  round.set_world_size(round_->world_size());
  round.set_began_us(round_->began_us());
  round.set_nodes(round_->nodes());
  *round.mutable_rank_zero() = round_->rank_zero();
  return round;
}

void Run::end_attempt() {
  if (row_.attempt() == 0) return;
  world_.attempt_changes.push_back({row_.id(), row_.attempt(), false});
  row_.set_attempt(0);
}

/// RUNNING -> FORMING.
void Run::break_round(const std::string& cause, const std::string& culprit, v1::RoundEnd::Kind kind,
                      bool is_planned) {
  const bool is_failure = !is_planned && kind != v1::RoundEnd::NODE_LEFT && kind != v1::RoundEnd::RESIZED;
  RALLY_CHECK(row_.state() == v1::RUNNING, "run", row_.id(), "state", row_.state());
  change_state(v1::FORMING);
  row_.set_broken(true);
  row_.set_cause(cause);
  row_.set_culprit(culprit);
  row_.set_cause_doubt(kLost);
  record_end(kind);
  row_.set_rejoin_until_us(now_us() + row_.config().rejoin_ms() * 1000);
  if (is_failure) {
    const v1::RunConfig& config = row_.config();
    row_.set_failures(row_.failures() + 1);
    row_.set_backoff_until_us(
        config.backoff_ms() == 0
            ? 0
            : now_us() + backoff_us(config.backoff_ms(), config.backoff_max_ms(), row_.failures()));
    if (NodeRecord* record = roster_.find(culprit)) note_failure(*record);
  }
  for (auto& [name, record] : roster_) {
    const v1::MemberState state = record.row.state();
    if (state == v1::SPARE || state == v1::WAITING)
      roster_.edit(record, [&](v1::Member& row) {
        row.set_state(v1::WAITING);
        set_waiting_since(row, now_us());
        row.clear_announce_us();
      });
    if (state != v1::DONE) continue;
    wake(record);
    mark_absent(record, Code::kAborted, "had finished when the round broke");
  }
  wake_all();
  if (!is_failure || row_.failures() <= row_.config().restart_budget()) return;
  if (RALLY_SERVER_BUG(kBudgetOffByOne) && row_.failures() == row_.config().restart_budget() + 1) return;
  if (has(since::kProvisionalCauses))
    row_.set_over_budget(true);  // see settle_cause()
  else
    close_over_budget();
}

/// The only function that makes a node absent. Its row stays, with its last rank and its failures.
void Run::mark_absent(NodeRecord& record, Code code, const std::string& reason) {
  compared_facts_.reset();
  roster_.edit(record, [&](v1::Member& row) {
    row.set_state(v1::MEMBER_STATE_UNSPECIFIED);
    row.clear_survivor();
    row.clear_announce_us();
    // It must fit into the fixed amount of a node. The cause of the round has the whole text.
    row.set_gone_reason(world_.version >= since::kBoundedTexts ? shortened(reason, kNodeRowBytes / 2) : reason);
    row.set_gone_code(static_cast<int>(code));
    clear_promise(row);
    clear_agent_state(row);
  });
}

/// Removes the node's agent. If it had a seat, its round breaks. A challenger takes its place.
void Run::remove_agent(NodeRecord& record, Code code, const std::string& reason, Departure departure) {
  if (departure == Departure::kLost && record.row.is_leaving()) departure = Departure::kStoppedFirst;
  const bool is_failure = departure == Departure::kLost;
  const bool had_seat = record.row.state() == v1::SEATED, breaks = had_seat && row_.state() == v1::RUNNING;
  const std::string name = record.row.node().name();
  wake(record);
  mark_absent(record, code, reason);
  if (!record.row.has_challenger()) roster_.edit(record, [](v1::Member& row) { row.clear_wanted(); });
  const std::string cause = "node " + name + " " + reason;
  if (breaks) {
    break_round(cause, name, is_failure ? v1::RoundEnd::NODE_LOST : v1::RoundEnd::NODE_LEFT);
  } else if (had_seat && has(since::kProvisionalCauses)) {
    reconsider_cause(record, cause, departure);
  } else {
    if (is_failure) note_failure(record);
    if (had_seat && row_.culprit() != name && set_root_cause(record, cause, kLost) && !is_failure) {
      // The end of the round was counted as a failure, but was none.
      row_.set_failures(row_.failures() - 1);
      row_.set_backoff_until_us(0);
    }
  }
  if (!record.row.has_challenger()) return;
  const v1::Node challenger = record.row.challenger();
  roster_.edit(record, [&](v1::Member& row) {
    row.set_allocated_facts(row.release_challenger_facts());
    row.set_agrees_on_saves(row.challenger_agrees_on_saves() && row_.state() != v1::CLOSED);
    clear_challenge(row);
  });
  if (row_.state() != v1::CLOSED) enqueue_agent(record, challenger);
}

/// FORMING or RUNNING -> CLOSED.
void Run::close_run(const std::string& by, const std::string& cause, bool succeeded) {
  wake_all();
  change_state(v1::CLOSED);
  row_.set_broken(row_.last_round() != 0);
  row_.set_closed_by(by);
  row_.set_cause(cause);
  row_.set_succeeded(succeeded);
  for (auto& [name, record] : roster_) {
    if (!record.is_present() && !record.row.has_challenger()) continue;
    mark_absent(record, Code::kFailedPrecondition, "was there when the run was closed");
    roster_.edit(record, clear_challenge);
  }
}

}  // namespace rallypoint::rendezvous
