#include "rendezvous/run/run_deadlines.h"

#include <algorithm>

#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

/// After a loss the last call is a tenth of last_call_ms, but is not shortened to less than this.
constexpr int64_t kShortCallMsMin = 3000;
/// An agent has this long to rejoin after its hold has ended.
constexpr int64_t kAfterHoldUs = 5'000'000;

}  // namespace

int64_t RunDeadlines::next_deadline() const {
  return earliest_set({roster_.next_deadline(), row_.check_us()});
}

int64_t RunDeadlines::last_call_end_us() const {
  return row_.short_call_us() == 0 ? row_.last_call_us()
                                   : std::min(row_.last_call_us(), row_.short_call_us());
}

AgentTimeouts RunDeadlines::timeouts(const v1::Member& record) const {
  AgentTimeouts timeouts{row_.config().heartbeat_ms(), row_.config().reconnect_ms()};
  if (record.state() != v1::SEATED) return timeouts;
  AgentTimeouts seated{std::max(timeouts.heartbeat_ms, round_->heartbeat_ms()),
                       std::max(timeouts.reconnect_ms, round_->reconnect_ms())};
  if (context_.has(since::kFencedLoss))
    seated.unreported_ms = liveness::unreported_limit_ms(seated.heartbeat_ms, seated.reconnect_ms);
  return seated;
}

bool RunDeadlines::is_empty() const {
  return row_.state() == v1::FORMING && roster_.nodes_present() == 0 && roster_.counts().holding == 0;
}

void RunDeadlines::update_last_call() {
  if (row_.state() != v1::FORMING) return;
  shorten_last_call();
  if (roster_.candidates() < row_.config().min_nodes())
    row_.set_last_call_us(0);
  else if (row_.last_call_us() == 0)
    row_.set_last_call_us(context_.now_us() + row_.config().last_call_ms() * 1000);
}

void RunDeadlines::begin_rejoin() {
  int64_t wait_ms = row_.config().rejoin_ms();
  // An agent that has not heard of the end runs its workers until its fence. The run cannot wait for its loss
  // instead, because frequent elections put that off for ever.
  if (context_.has(since::kFencedRejoin))
    wait_ms = std::max(wait_ms, liveness::all_fenced_ms(round_->heartbeat_ms(), round_->reconnect_ms()));
  row_.set_rejoin_until_us(context_.now_us() + wait_ms * 1000);
}

void RunDeadlines::note_hold_end() {
  if (row_.state() != v1::FORMING) return;
  row_.set_hold_ended_us(context_.now_us());
  extend_rejoin(context_.now_us() + kAfterHoldUs);
}

int64_t RunDeadlines::waits_excused_until_us() const {
  // A join timeout that outlasts rejoin_ms must also outlast what begin_rejoin() has added to that.
  const bool awaits_fence = context_.has(since::kFencedRejoin) && roster_.counts().seated != 0 &&
                            roster_.candidates() >= row_.config().min_nodes() &&
                            row_.config().rejoin_ms() < row_.config().join_timeout_ms() &&
                            context_.now_us() < row_.rejoin_until_us();
  if (awaits_fence || roster_.counts().holding != 0) return context_.now_us() + kAfterHoldUs;
  return row_.hold_ended_us() == 0 ? 0 : row_.hold_ended_us() + kAfterHoldUs;
}

int64_t RunDeadlines::join_deadline(const NodeRecord& record) const {
  const int64_t deadline_us = roster_.join_deadline(record);
  if (deadline_us == 0 || roster_.counts().holding != 0) return 0;
  return std::max(deadline_us, waits_excused_until_us() + row_.config().join_timeout_ms() * 1000);
}

void RunDeadlines::extend_rejoin(int64_t until_us) {
  row_.set_rejoin_until_us(std::max(row_.rejoin_until_us(), until_us));
}

void RunDeadlines::end_waits() {
  row_.clear_last_call_us();
  row_.clear_short_call_us();
  row_.clear_rejoin_until_us();
  row_.clear_hold_ended_us();
}

/// If all agents are lost or stopped at once, nobody ends the run, and callers that wait for the job's end
/// would wait for ever.
std::optional<std::string> RunDeadlines::track_abandonment() {
  if (!is_empty()) {
    row_.set_empty_since_us(0);
    return std::nullopt;
  }
  if (row_.empty_since_us() == 0) row_.set_empty_since_us(context_.now_us());
  const int64_t limit = row_.config().abandon_ms() * 1000;
  if (limit == 0 || context_.now_us() < row_.empty_since_us() + limit) return std::nullopt;
  const bool is_older =
      !context_.has(since::kPlainTexts);  // The log of a release must give the texts that it gave there.
  std::string cause = is_older ? "nobody has been there for " + seconds_text(limit)
                               : "the job has had no agents for " + span_text(limit) + " (abandon_timeout)";
  if (!row_.cause().empty()) cause += (is_older ? "; at last: " : "; before that, ") + row_.cause();
  row_.set_empty_since_us(0);
  return cause;
}

void RunDeadlines::schedule_check() {
  row_.set_check_us(next_check_us());
}

void RunDeadlines::check_at(int64_t time_us) {
  row_.set_check_us(time_us);
}

void RunDeadlines::check_at_once() {
  if (row_.state() != v1::CLOSED) row_.set_check_us(1);
  if (row_.state() == v1::FORMING && roster_.candidates() >= row_.config().min_nodes() &&
      row_.last_call_us() == 0)
    row_.set_last_call_us(1);
  if (roster_.candidates() < row_.config().min_nodes()) row_.clear_last_call_us();
}

void RunDeadlines::drop_short_call() {
  row_.clear_short_call_us();
}

/// When all survivors are back and no other node has come, nothing suggests that one will, and the whole job
/// is idle meanwhile.
void RunDeadlines::shorten_last_call() {
  const bool applies = roster_.counts().seated == 0 && roster_.counts().survivors == roster_.candidates() &&
                       roster_.candidates() >= row_.config().min_nodes();
  if (!applies) return row_.clear_short_call_us();
  if (row_.short_call_us() != 0) return;
  int64_t call_ms = std::max(row_.config().last_call_ms() / 10, kShortCallMsMin);
  // The job has waited for a lost node already, and a replacement could have come in that time.
  if (context_.has(since::kQuickReplacement) && row_.ended_kind() == v1::RoundEnd::NODE_LOST)
    call_ms -= std::min(call_ms, row_.config().reconnect_ms());
  row_.set_short_call_us(context_.now_us() + call_ms * 1000);
}

/// When the run must settle again if no event comes; 0 = never.
int64_t RunDeadlines::next_check_us() const {
  int64_t next = row_.state() == v1::RUNNING ? earliest_set({row_.refill_us(), row_.save().deadline_us()})
                                             : row_.cause_final_us();
  if (row_.state() == v1::FORMING && row_.last_call_us() != 0)
    for (const int64_t at :
         {row_.last_call_us(), row_.short_call_us(), row_.backoff_until_us(), row_.rejoin_until_us()})
      if (at > context_.now_us() && (next == 0 || at < next)) next = at;
  if (row_.empty_since_us() != 0 && row_.config().abandon_ms() != 0)
    next = row_.empty_since_us() + row_.config().abandon_ms() * 1000;
  if (row_.interrupted_attempt() != 0)
    next = earliest_set({next, row_.interrupted_us() + kInterruptionMax.us});
  return next;
}

}  // namespace rallypoint::rendezvous
