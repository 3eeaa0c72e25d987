#include "rendezvous/run/run_answers.h"

#include <algorithm>

#include "raft/base/check.h"
#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run_holds.h"
#include "rendezvous/run/run_settings.h"

namespace rallypoint::rendezvous {
namespace {

constexpr size_t kNamesMax = 5;  // in a text
constexpr Duration kWaitingTextAgeMax = Duration::seconds(1);

std::string nodes_text(uint32_t count) {
  return std::to_string(count) + (count == 1 ? " node" : " nodes");
}

std::string parked_text(const v1::Member& row, const v1::RunConfig& config, int64_t now_us) {
  if (row.drained()) return "node " + row.node().name() + " is left out, because it is drained";
  const int64_t until_us = row.unhealthy() ? row.health_until_us() : row.excluded_until_us();
  const std::string text =
      "node " + row.node().name() + " is left out for " + seconds_text(until_us - now_us) + ": ";
  if (row.unhealthy())
    return text + "not healthy" + (row.health_reason().empty() ? "" : ", " + row.health_reason());
  return text + std::to_string(row.failures_us_size()) + " failures within " +
         seconds_text(config.flap_window_ms() * 1000);
}

/// The reason of a join timeout stores this text, and the log of a release must give the text that it gave
/// there.
std::string forming_text_before_version_6(const v1::Run& row, int64_t last_call_end_us, uint32_t ready,
                                          const std::string& missing, int64_t now_us) {
  const std::string round = "round " + std::to_string(row.last_round());
  std::string text = nodes_text(ready) + " of " + std::to_string(row.config().min_nodes()) + " to " +
                     std::to_string(row.config().max_nodes()) + " there";
  if (!missing.empty()) text += "; not back from " + round + ": " + missing;
  if (ready >= row.config().min_nodes()) {
    if (row.backoff_until_us() > now_us)
      text += "; a pause of " + seconds_text(row.backoff_until_us() - now_us) + " after " +
              std::to_string(row.failures()) + " failures";
    if (last_call_end_us > now_us)
      text += "; last call for another " + seconds_text(last_call_end_us - now_us);
  }
  if (!row.cause().empty()) text += "; " + round + " broke: " + row.cause();
  return text;
}

std::string ready_text(uint32_t ready, const v1::RunConfig& config) {
  const std::string text =
      (ready == 0 ? "no node" : nodes_text(ready)) + (ready > 1 ? " are ready" : " is ready");
  if (ready >= config.min_nodes()) return text + ", which is enough";
  return text + ", but the job needs " + (config.min_nodes() == config.max_nodes() ? "" : "at least ") +
         std::to_string(config.min_nodes());
}

}  // namespace

Answer RunAnswers::ask_join(const v1::JoinRequest& request) const {
  const NodeRecord* record = roster_.find(request.node().name());
  // The run may have been closed and opened for another job since this call was last evaluated.
  if (context_.has(since::kCommandKeys) && !has_keys(row_, request.job_key(), request.command_key()))
    return Answer::failed(other_job_status(row_.id()));
  if (row_.state() == v1::CLOSED) return Answer::failed(context_.closed_status());
  if (record == nullptr) return Answer::log();
  const v1::Member& row = record->row;
  const auto wait = [&] {
    return Answer::wait(
        {Roster::row_key(row_.id(), row.node().name())},
        "a round of run \"" + row_.id() + "\"; " + ready_text(roster_.candidates(), row_.config()));
  };
  if (row.has_challenger() && row.challenger().incarnation() == request.node().incarnation()) return wait();
  if (row.node().incarnation() != request.node().incarnation())
    return Answer::failed(Status::already_exists(
        "run \"" + row_.id() + "\" already has a node \"" + row.node().name() + "\" with another agent" +
        (row.node().address().empty() ? "" : " at " + row.node().address()) + "; node names must differ"));
  switch (row.state()) {
    case v1::WAITING:
    case v1::SPARE:
      return wait();
    case v1::SEATED: {
      if (row.last_round() <= request.after_round()) return Answer::log();
      return seat_answer(row, request);
    }
    case v1::DONE:
      return Answer::log();
    default:
      // An agent that was taken for lost still has this call, so it is alive and joins again.
      if (row.gone_code() == static_cast<int>(Code::kAborted) || row.gone_code() == 0) return Answer::log();
      return Answer::failed(
          Status(static_cast<Code>(row.gone_code()),
                 "node \"" + row.node().name() + "\" of run \"" + row_.id() + "\" " + row.gone_reason(),
                 // Only the closing of a run dismisses a node with this code.
                 row.gone_code() == static_cast<int>(Code::kFailedPrecondition) ? Reason::kRunClosed
                                                                                : Reason::kNone));
  }
}

Answer RunAnswers::ask_watch(const v1::WatchRequest& request) const {
  if (request.round() > row_.last_round())
    return Answer::failed(Status::invalid_argument("round " + std::to_string(request.round()) + " of run \"" +
                                                   row_.id() + "\" is not there yet; the newest is " +
                                                   std::to_string(row_.last_round())));
  const bool is_newest = round_.exists() && request.round() == row_.last_round();
  if (is_newest && request.began_us() != 0 && request.began_us() != round_->began_us())
    return Answer::failed(Status::invalid_argument("run \"" + row_.id() + "\" has another round " +
                                                   std::to_string(request.round()) + " in this cluster"));
  v1::WatchResponse response;
  response.set_interrupted(is_newest && row_.interrupted_attempt() != 0);
  response.set_serial(row_.serial());
  response.set_broken(row_.broken() || request.round() < row_.last_round());
  response.set_closed(row_.state() == v1::CLOSED);
  response.set_cause(row_.cause());
  response.set_culprit(row_.culprit());
  if (row_.announced_newcomers()) response.set_newcomers(roster_.counts().ready);
  response.set_deferred(row_.announced_deferred());
  if (row_.save().phase() == v1::SaveState::AGREEING) response.set_save(row_.save().number());
  const NodeRecord* record = request.node().empty() ? nullptr : roster_.find(request.node());
  if (!request.node().empty()) {
    const bool in = record != nullptr && record->row.node().incarnation() == request.incarnation() &&
                    record->row.last_round() == request.round() &&
                    (record->row.state() == v1::SEATED || record->row.state() == v1::DONE);
    if (!in && !response.broken()) {
      response.set_lost(true);
      response.set_broken(true);
      response.set_culprit(request.node());
      response.set_cause("node " + request.node() + " " +
                         (record == nullptr || record->row.gone_reason().empty()
                              ? "is not in round " + std::to_string(request.round())
                              : record->row.gone_reason()));
    }
  }
  // A caller that is up to date waits. Its open call shows that the agent is alive.
  if (response.lost() || response.serial() != request.seen())
    return Answer::done(response.SerializeAsString());
  return Answer::wait(
      {request.node().empty() ? RunContext::row_key(row_.id()) : Roster::row_key(row_.id(), request.node())});
}

v1::RunResponse RunAnswers::response() const {
  v1::RunResponse response;
  *response.mutable_run() = row_;
  if (!context_.has(since::kCommandKeys)) return response;
  response.mutable_run()->clear_job_key();
  response.mutable_run()->clear_command_key();
  response.set_applicants(roster_.counts().applying);
  return response;
}

Answer RunAnswers::describe(const v1::DescribeRequest& request, Instant now) const {
  const NodeRecord* own = roster_.find(request.node());
  if (own != nullptr && row_.cause_final_us() != 0 && request.cause_of_round() == row_.ended_round() &&
      request.node() == verdicts_.charged_node())
    return Answer::wait(
        {RunContext::row_key(row_.id())},
        "the other nodes of round " + std::to_string(row_.ended_round()) + " to rejoin or to be found lost");
  v1::RunResponse response = this->response();
  if (!request.brief()) {
    for (const auto& [name, record] : roster_) *response.add_members() = record.row;
  } else if (own != nullptr) {
    *response.add_members() = own->row;
  }
  response.set_waiting_for(waiting_text(own, now));
  if (round_.exists()) *response.mutable_newest() = request.brief() ? round_.brief_round() : *round_.get();
  if (row_.ended_round() != 0) *response.mutable_ended() = round_end();
  if (own != nullptr && (request.node() == row_.ended_culprit() || request.node() == row_.ended_reporter()) &&
      suspects_.will_culprit_be_replaced(std::max(now, context_.now())))
    response.mutable_ended()->set_replaced(true);
  if (request.brief()) response.set_nodes_present(roster_.nodes_present());
  return Answer::done(response.SerializeAsString());
}

std::string RunAnswers::waiting_for(Instant now) const {
  if (row_.state() == v1::CLOSED) return {};
  const int64_t now_us = std::max(now, context_.now()).us;
  std::string text = row_.state() == v1::RUNNING ? newcomers_text() : forming_text(now_us);
  if (roster_.counts().parked == 0) return text;
  size_t count = 0;
  for (const auto& [name, record] : roster_) {
    if (!record.is_present() || !record.is_parked() || ++count > kNamesMax) continue;
    text += (text.empty() ? "" : "; ") + parked_text(record.row, row_.config(), now_us);
  }
  return text;
}

Answer RunAnswers::seat_answer(const v1::Member& row, const v1::JoinRequest& request) const {
  const std::optional<SeatInRound> place = round_.find_seat(row.node().name(), row.last_round());
  RALLY_CHECK(place.has_value(), "run", row_.id());
  v1::JoinResponse own;
  *own.mutable_seat() = place->seat;
  own.set_reason(row.decision());
  own.set_differences(agents_.compare_facts().text());
  if (request.after_round() != 0 && row_.ended_round() + 1 == round_->number())
    *own.mutable_previous() = round_end();
  // Later entries may have brought newcomers or ended the round. This answer does not say so. Serial 0 then
  // makes the next Watch return at once.
  own.set_serial(RALLY_SERVER_BUG(kSeatClaimsNews) ||
                         (row_.state() == v1::RUNNING && !row_.announced_newcomers() && !saves_.is_saving())
                     ? row_.serial()
                     : 0);
  own.set_heartbeat_ms(round_->heartbeat_ms());
  own.set_reconnect_ms(round_->reconnect_ms());
  // Protobuf merges concatenated messages.
  return Answer::done(round_.encoded(request.members()) + own.SerializeAsString());
}

v1::RoundEnd RunAnswers::round_end() const {
  v1::RoundEnd end;
  end.set_round(row_.ended_round());
  end.set_kind(row_.ended_kind());
  end.set_cause(row_.ended_cause());
  end.set_culprit(row_.ended_culprit());
  end.set_replaced(suspects_.was_culprit_replaced());
  end.set_is_final(row_.cause_final_us() == 0);
  end.set_hung(row_.ended_hung());
  end.set_reporter(row_.ended_reporter());
  if (row_.has_ended_verdict()) *end.mutable_verdict() = row_.ended_verdict();
  return end;
}

/// What the node waits for; with null, what the run waits for.
std::string RunAnswers::waiting_text(const NodeRecord* record, Instant now) const {
  if (record != nullptr && record->row.state() == v1::SEATED && record->row.has_challenger())
    return "another agent is already running as node " + record->row.node().name() +
           "; this one takes its place only if that one is lost";
  if (record != nullptr && record->wants_seat() && record->row.drained())
    return "this node is drained, and gets no seat until 'rallypoint node undrain'";
  if (record != nullptr && record->row.state() == v1::SPARE && !record->is_parked())
    return "already running on " + std::to_string(round_->nodes()) + " of " +
           nodes_text(row_.config().max_nodes()) + "; this node is a " +
           (record->is_suspect() ? last_resort_text(record->row.blames()) : "spare");
  if (!waiting_for_ || now - waiting_for_at_ >= kWaitingTextAgeMax) {
    waiting_for_ = waiting_for(now);
    waiting_for_at_ = now;
  }
  return *waiting_for_;
}

/// The nodes of the broken round that have not rejoined.
std::string RunAnswers::missing_nodes_text(int64_t now_us) const {
  std::string names;
  size_t count = 0;
  for (const auto& [name, record] : roster_) {
    if (record.row.state() != v1::SEATED) continue;
    if (++count > kNamesMax)
      return names + " and " + std::to_string(roster_.counts().seated - kNamesMax) + " more";
    names += (count == 1 ? "" : ", ") + name;
    if (record.row.promise_until_us() != 0)
      names += " (busy for " + seconds_text(record.row.promise_until_us() - now_us) + ": " +
               record.row.promise_reason() + ")";
  }
  return names;
}

std::string RunAnswers::forming_text(int64_t now_us) const {
  const v1::RunConfig& config = row_.config();
  const uint32_t ready = roster_.candidates(), seated = roster_.counts().seated;
  const std::string missing = seated == 0 ? "" : missing_nodes_text(now_us);
  if (!context_.has(since::kPlainTexts))
    return forming_text_before_version_6(row_, deadlines_.last_call_end_us(), ready, missing, now_us);
  std::string text = ready_text(ready, config);
  if (roster_.counts().holding != 0)
    add_clause(text, "the job waits for " + holders_text(roster_.nodes(), roster_.counts().holding));
  if (row_.may_run_with_peers() && seated == 0)
    add_clause(text, "the workers of round " + std::to_string(row_.last_round()) +
                         " may still run without the cluster (on_lost=peers); if all its agents are gone, "
                         "start one with take_over=true");
  if (seated != 0)
    add_clause(text, (seated == 1 ? "node " + missing + " has" : "nodes " + missing + " have") +
                         " not rejoined yet");
  if (ready >= config.min_nodes()) {
    if (row_.backoff_until_us() > now_us)
      add_clause(text, "after " + count_text(row_.failures(), "failure") + " the job pauses for another " +
                           span_text(row_.backoff_until_us() - now_us) + " (backoff)");
    else if (seated == 0 && ready < config.max_nodes() && deadlines_.last_call_end_us() > now_us)
      add_clause(text, "the job waits another " + span_text(deadlines_.last_call_end_us() - now_us) +
                           " in case more nodes join (last_call_timeout)");
  }
  if (!row_.cause().empty())
    add_clause(text, "round " + std::to_string(row_.last_round()) + " has ended: " + row_.cause());
  return text;
}

std::string RunAnswers::newcomers_text() const {
  if (roster_.counts().ready == 0) return {};
  const std::string text =
      count_text(roster_.counts().ready, "new node") + (roster_.counts().ready == 1 ? " waits" : " wait");
  if (round_.nodes_finished() != 0)
    return text + ", but the job does not grow any more, because " + nodes_text(round_.nodes_finished()) +
           (round_.nodes_finished() == 1 ? " has" : " have") + " finished";
  return text + " until the running nodes restart their workers" +
         (roster_.counts().promised != 0 ? ", which they do after a checkpoint" : "");
}

}  // namespace rallypoint::rendezvous
