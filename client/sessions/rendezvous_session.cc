#include "client/sessions/rendezvous_session.h"

#include <algorithm>

#include "raft/base/check.h"

namespace rallypoint::client {
namespace {

constexpr std::string_view kJoinMethod = "/rallypoint.v1.Rendezvous/Join", kWatchMethod = "/rallypoint.v1.Rendezvous/Watch";
constexpr std::string_view kFailMethod = "/rallypoint.v1.Rendezvous/Fail";
constexpr std::string_view kResumeMethod = "/rallypoint.v1.Rendezvous/Resume", kDescribeMethod = "/rallypoint.v1.Rendezvous/Describe";
constexpr Duration kOutageMin = Duration::seconds(1);  // a shorter time without contact is only a change of the member
constexpr size_t kOpenWatchesMax = 16;  // beyond it the oldest is cancelled, which counts as a closed connection
constexpr Duration kAfterStall = Duration::seconds(1);  // by then what came meanwhile has been heard
constexpr Duration kPauseMin = Duration::millis(10), kPauseMax = Duration::seconds(1);

/// Another try may do better.
bool is_transient(const Status& status) {
  switch (status.code()) {
    case Code::kUnavailable:
    case Code::kOutcomeUnknown:
    case Code::kCancelled:
    case Code::kDeadlineExceeded:
    case Code::kResourceExhausted:
    case Code::kUnknown:
    case Code::kInternal:
      return true;
    default:
      return false;
  }
}

/// True for the answer of a member that knows no such run, or no such round of it.
bool is_denial(const Status& status) { return status.code() == Code::kNotFound || status.code() == Code::kInvalidArgument; }

RendezvousSession::News news_of(RendezvousSession::News::What what, const v1::WatchResponse& response) {
  return {what, {}, response.cause(), response.culprit(), response.newcomers(), response.deferred(), what == RendezvousSession::News::What::kLost};
}

}  // namespace

Duration RendezvousSession::patience() const {
  // A member that dies leaves its agents heartbeat_ms.
  const Duration reconnect = Duration::millis(std::min(round_.reconnect_ms(), round_.heartbeat_ms()));
  const Duration margin = std::min(liveness::kFenceMargin, Duration::micros(reconnect.us / 5));
  return Duration::micros(reconnect.us - margin.us);
}

void RendezvousSession::send(std::string_view method, std::string request, bool resend, Duration timeout, uint64_t& id) {
  id = next_id_++;
  actions_.sends.push_back({id, method, std::move(request), resend, timeout});
}

void RendezvousSession::cancel(uint64_t& id) {
  if (id == 0) return;
  // Cancels are carried out first, so a call that has not been taken yet must not be sent after them.
  if (std::erase_if(actions_.sends, [&](const Send& send) { return send.id == id; }) == 0) actions_.cancels.push_back(id);
  id = 0;
}

void RendezvousSession::cancel_older_watches() {
  for (Watch& watch : watches_)
    if (watch.id != held_) cancel(watch.id);
  std::erase_if(watches_, [](const Watch& watch) { return watch.id == 0; });
}

void RendezvousSession::drop_calls() {
  cancel_older_watches();
  watches_.clear();
  cancel(held_);
  cancel(proof_);
  closed_since_.reset();
  suspended_since_.reset();
  unheld_since_.reset();
  returned_at_.reset();
  interruption_.reset();
  retry_at_.reset();
  pause_ = {};
}

void RendezvousSession::join(Instant now, Duration timeout) {
  stop(now);
  state_ = State::kJoining;
  join_until_ = timeout.us > 0 ? std::optional(now + timeout) : std::nullopt;
  search_ ? ask_for_round(now) : send_join(round_.round().number());
}

void RendezvousSession::send_join(uint64_t after_round) {
  search_.reset();
  after_round_ = after_round;
  v1::JoinRequest request;
  request.set_run(settings_.run);
  *request.mutable_node() = settings_.node;
  *request.mutable_config() = settings_.config;
  // The servers' default is shorter, and it is part of the replicated rules.
  if (!settings_.config.has_heartbeat_ms()) request.mutable_config()->set_heartbeat_ms(liveness::kDefaultHeartbeat.us / 1000);
  request.set_job_key(settings_.job_key);
  request.set_command_key(settings_.command_key);
  request.set_dialect(settings_.dialect);
  if (settings_.facts.ByteSizeLong() != 0) *request.mutable_facts() = settings_.facts;
  request.set_after_round(after_round);
  request.set_take_over(settings_.take_over);
  request.set_members(settings_.members);
  request.set_agrees_on_saves(settings_.agrees_on_saves);
  request.set_max_rounds_without_step(settings_.max_rounds_without_step);
  if (!settings_.host.empty()) request.mutable_traits()->set_host(settings_.host);
  if (settings_.resumable) request.mutable_traits()->set_resumes(true);
  if (!settings_.sort_name.empty()) request.mutable_traits()->set_sort_name(settings_.sort_name);
  if (settings_.runs_with_peers) request.mutable_traits()->set_runs_with_peers(true);
  const Duration timeout = join_until_ ? std::max(*join_until_ - last_seen_, Duration::micros(1)) : Duration();
  // The same incarnation asking again is the same join, so the channel may carry it from member to member.
  send(kJoinMethod, request.SerializeAsString(), true, timeout, held_);
}

void RendezvousSession::stop(Instant now) {
  drop_calls();
  state_ = State::kIdle;
  lingers_ = false;
  check(now);
}

void RendezvousSession::watch() {
  retry_at_.reset();
  v1::WatchRequest request;
  request.set_run(settings_.run);
  request.set_round(round_.round().number());
  request.set_began_us(round_.round().began_us());
  request.set_seen(seen_);
  request.set_node(settings_.node.name());
  request.set_incarnation(settings_.node.incarnation());
  request.set_long_grace(long_grace_ && is_member());
  // The session must hear when the call is lost, so the channel does not send it again.
  send(kWatchMethod, request.SerializeAsString(), false, {}, held_);
  if (!is_member()) return;
  if (watches_.size() == kOpenWatchesMax) {
    cancel(watches_.front().id);
    watches_.erase(watches_.begin());
    if (!closed_since_) closed_since_ = last_seen_;
  }
  const auto contact = std::make_shared<CallContact>();
  contact->heard_at = unheld_since_ ? last_seen_ : heard_at_;
  actions_.sends.back().contact = contact;
  watches_.push_back({held_, contact, !unheld_since_});
  if (unheld_since_) prove(Proof::kRead);
}

void RendezvousSession::prove(Proof step) {
  cancel(proof_);
  proof_step_ = step;
  if (step == Proof::kResume) return send(kResumeMethod, resume_request(/*declines=*/false), false, {}, proof_);
  if (step == Proof::kWrite) {
    // Servers of every release put a failure of round 0 through the log, and then refuse it because that round is over.
    v1::FailRequest request;
    request.set_run(settings_.run);
    request.set_node(settings_.node.name());
    return send(kFailMethod, request.SerializeAsString(), false, liveness::kConfirmTimeoutMax, proof_);
  }
  v1::WatchRequest request;  // it has seen no news, so it is answered at once
  request.set_run(settings_.run);
  request.set_round(round_.round().number());
  request.set_began_us(round_.round().began_us());
  const Duration timeout = std::clamp(Duration::micros((last_seen_ - *unheld_since_).us / 4), liveness::kConfirmTimeoutMin, liveness::kConfirmTimeoutMax);
  send(kWatchMethod, request.SerializeAsString(), false, timeout, proof_);
}

void RendezvousSession::on_proof(const Status& status, std::string_view message, Instant now) {
  proof_ = 0;
  if (is_denial(status)) return on_watch_denied(status, now);
  if (proof_step_ == Proof::kResume) {
    if (status.is_ok()) return prove(Proof::kRead);
    // A proxy may refuse only this call, so its failure must not start the wait again.
    auto wait = std::exchange(interruption_, std::nullopt);
    retry_later(now);
    interruption_ = std::move(wait);
    return;
  }
  if (proof_step_ == Proof::kWrite) return status.code() == Code::kFailedPrecondition ? prove(Proof::kReadAfterWrite) : retry_later(now);
  v1::WatchResponse response;
  if (!status.is_ok() || !response.ParseFromArray(message.data(), static_cast<int>(message.size()))) return retry_later(now);
  search_.reset();
  if (awaits_others(response, now)) return prove(Proof::kResume);
  if (end_if_over(response)) return;
  long_grace_ = long_grace_ && response.long_grace();  // it may begin only with a watch that tells the member so
  Watch& watch = watches_.back();
  // The answer may have waited while this process was stopped.
  if (watch.contact->is_closed || now - watch.contact->heard_at >= liveness::kNotice) return retry_later(now);
  if (suspended_since_ && proof_step_ == Proof::kRead) return prove(Proof::kWrite);
  watch.is_confirmed = true;
  heard_at_ = std::max(heard_at_, watch.contact->heard_at);
  confirm(now);
}

/// The leader knows of the newest watch and has not given this agent up.
void RendezvousSession::confirm(Instant now) {
  cancel(proof_);
  cancel_older_watches();
  // After an interruption all agents are known to be back, so the next loss is another matter.
  if (std::exchange(interruption_, std::nullopt)) returned_at_.reset();
  else if (suspended_since_ || (unheld_since_ && now - *unheld_since_ >= kOutageMin)) returned_at_ = now;
  unheld_since_.reset();
  closed_since_.reset();
  pause_ = {};
  if (!suspended_since_) return;
  News news;
  news.what = News::What::kResumed;
  news.text = "the cluster confirmed this node's seat after " + std::to_string((now - *suspended_since_).us / 1000) + " ms";
  actions_.news.push_back(std::move(news));
  suspended_since_.reset();
}

void RendezvousSession::answered(uint64_t id, const Status& status, std::string_view message, Instant now) {
  if (id == 0 || !check(now)) return;
  if (id == proof_) return on_proof(status, message, now);
  if (const auto watch = std::find_if(watches_.begin(), watches_.end(), [&](const Watch& one) { return one.id == id; }); watch != watches_.end()) {
    v1::WatchResponse response;
    const bool is_news = status.is_ok() && response.ParseFromArray(message.data(), static_cast<int>(message.size())) && !response.interrupted();
    if (id == held_ && is_news) heard_at_ = std::max(heard_at_, watch->contact->heard_at);
    if (!status.is_ok() && !watch->contact->is_tracked && !closed_since_) closed_since_ = unsure_since_;
    watches_.erase(watch);
    // Of an older watch only the end of the round matters. The newest one repeats other news.
    if (id != held_ && is_news) end_if_over(response);
  }
  if (id != held_) return;
  held_ = 0;
  if (lingers_) on_lingering(status, message, now);
  else if (state_ == State::kJoining && search_) on_round_described(status, message, now);
  else if (state_ == State::kJoining) on_joined(status, message);
  else on_news(status, message, now);
}

void RendezvousSession::on_joined(const Status& status, std::string_view message) {
  News news;
  v1::JoinResponse response;
  if (status.is_ok() && !response.ParseFromArray(message.data(), static_cast<int>(message.size())))
    return refuse(Status::internal("the answer is malformed: JoinResponse"));
  // The rest of the request was accepted before, so only after_round can be wrong.
  if (is_denial(status) && after_round_ != 0) {
    note_denial(last_seen_);
    retry_at_ = last_seen_ + kPauseMax;
    return;
  }
  if (!status.is_ok()) return refuse(status);
  // The answer may have waited while this process was stopped, and the seat may be another agent's by now.
  if (const auto woke_at = std::exchange(returned_at_, std::nullopt); woke_at && last_seen_ - *woke_at <= kAfterStall) return send_join(after_round_);
  round_ = std::move(response);
  seen_ = round_.serial();
  long_grace_ = round_.long_grace();
  heard_at_ = last_seen_;
  state_ = State::kMember;
  newcomers_ = false;
  save_ = 0;
  watch();
  actions_.news.push_back(std::move(news));
}

void RendezvousSession::on_news(const Status& status, std::string_view message, Instant now) {
  v1::WatchResponse response;
  if (!status.is_ok() || !response.ParseFromArray(message.data(), static_cast<int>(message.size()))) {
    if (status.is_ok() || is_transient(status)) return retry_later(now);
    if (is_denial(status)) return on_watch_denied(status, now);
    News news;
    news.what = News::What::kLost;
    news.status = status;
    news.text = status.message();
    news.by_server = true;
    return end(std::move(news));
  }
  search_.reset();
  if (awaits_others(response, now)) {
    seen_ = response.serial();
    return watch();
  }
  if (end_if_over(response)) return;
  if (!suspended_since_) confirm(now);
  seen_ = response.serial();
  long_grace_ = response.long_grace();
  if (std::exchange(newcomers_, response.newcomers() != 0) || newcomers_) actions_.news.push_back(news_of(News::What::kNewcomers, response));
  if (settings_.agrees_on_saves && response.save() != 0 && std::exchange(save_, response.save()) != response.save())
    actions_.news.push_back({.what = News::What::kSave, .count = save_});
  watch();
}

bool RendezvousSession::end_if_over(const v1::WatchResponse& response) {
  if (!response.lost() && !response.closed() && !response.broken()) return false;
  end_round(response);
  return true;
}

void RendezvousSession::end_round(const v1::WatchResponse& response) {
  search_.reset();
  seen_ = response.serial();
  // The loss of an agent breaks its round, and the answer then names it only as the culprit.
  const bool is_lost = response.lost() || (suspended_since_ && !response.closed() && response.culprit() == settings_.node.name());
  end(news_of(is_lost ? News::What::kLost : response.closed() ? News::What::kClosed : News::What::kBroken, response));
  // The caller may wait in the round's store, which ends only now. No answer is needed, because a join has the same effect.
  uint64_t unused = 0;
  if (response.interrupted()) send(kResumeMethod, resume_request(/*declines=*/true), true, liveness::kReturnSpread, unused);
}

void RendezvousSession::end(News news) {
  drop_calls();
  state_ = State::kIdle;
  lingers_ = news.what == News::What::kBroken;
  if (lingers_) retry_at_ = last_seen_;  // without a call, its death would look like silence
  actions_.news.push_back(std::move(news));
}

/// Nothing hangs on this watch but that the cluster waits for us: without it, it would for heartbeat_ms.
void RendezvousSession::on_lingering(const Status& status, std::string_view message, Instant now) {
  v1::WatchResponse response;
  if (status.is_ok() && response.ParseFromArray(message.data(), static_cast<int>(message.size()))) {
    lingers_ = !response.closed() && !response.lost();
    seen_ = response.serial();
    pause_ = {};
    if (lingers_) watch();
  } else if (is_transient(status)) {
    pause_ = std::clamp(Duration::micros(pause_.us * 2), kPauseMin, kPauseMax);
    retry_at_ = now + pause_;
  } else {
    lingers_ = false;
  }
}

/// No member is known to hold the watch. It may be so since the session last ran.
void RendezvousSession::retry_later(Instant now) {
  if (held_ != 0 && !watches_.back().contact->was_sent) {
    cancel(held_);
    watches_.pop_back();
  }
  held_ = 0;
  cancel(proof_);
  if (!unheld_since_) unheld_since_ = unsure_since_;
  if (suspended_since_) interruption_.reset();  // The wait starts again when the agent is back.
  if (pause_.us == 0) {
    pause_ = kPauseMin;
    return watch();
  }
  retry_at_ = now + pause_;
  pause_ = std::min(kPauseMax, Duration::micros(pause_.us * 2));
}

/// A caller that tracks no contacts ends a call when its connection is silent, so an open call counts as heard.
void RendezvousSession::read_contacts(Instant before) {
  for (const Watch& watch : watches_) {
    // A member that was silent may have stood still, so the leader may have been missing its agents since then.
    if (watch.is_confirmed && !watch.contact->was_silent) heard_at_ = std::max(heard_at_, watch.contact->is_tracked ? watch.contact->heard_at : before);
    if (watch.contact->is_closed && !closed_since_) closed_since_ = unsure_since_;
  }
}

/// Each of the two rules is safe by itself, so the later time holds.
Instant RendezvousSession::fence_time() const {
  const Instant noticed = heard_at_ + liveness::kNotice;
  const Instant by_reconnect = std::min(noticed, unheld_since_.value_or(noticed)) + patience();
  const Instant by_grace = heard_at_ + liveness::grace(round_.heartbeat_ms(), round_.reconnect_ms()) - liveness::kFenceMargin;
  const Instant fence = long_grace_ ? std::max(by_reconnect, by_grace) : by_reconnect;
  return closed_since_ ? std::min(fence, *closed_since_ + patience()) : fence;
}

bool RendezvousSession::check(Instant now) {
  const Instant before = std::exchange(last_seen_, now);
  if (state_ != State::kMember) {  // nothing was to be missed until now
    if (state_ == State::kJoining && now - before > kOutageMin) returned_at_ = now;
    stall_ = {now, now};
    unsure_since_ = now;
    return true;
  }
  if (now - before > Duration::micros(2 * kTick.us)) stall_ = {before, now};
  if (now - before >= liveness::kNotice) returned_at_ = now;
  // What is only heard of now may have happened at any time since.
  unsure_since_ = now - stall_.second <= kAfterStall ? stall_.first : before;
  read_contacts(before);
  if (held_ != 0 && watches_.back().contact->was_silent) retry_later(now);
  if (!settings_.fenced || suspended_since_ || now < fence_time()) return true;
  const Duration stall = stall_.second - stall_.first;
  News news;
  news.what = settings_.resumable ? News::What::kSuspended : News::What::kLost;
  news.text = now - stall_.second <= kAfterStall && stall >= std::max(patience(), kAfterStall)
                  ? "this process stood still for " + std::to_string(stall.us / 1'000'000) + " s, so the cluster may count this node as lost"
                  : "no member of the cluster answered for " + std::to_string((now - unheld_since_.value_or(heard_at_)).us / 1000) +
                        " ms, so the cluster may count this node as lost";
  if (!settings_.resumable) {
    end(std::move(news));
    return false;
  }
  suspend(std::move(news.text), now);
  if (!unheld_since_) retry_later(now);
  return true;
}

std::optional<Instant> RendezvousSession::next_tick(Instant now) const {
  if (state_ == State::kJoining) return now + kTick;  // to notice that the process was stopped
  if (lingers_ && retry_at_) return std::max(*retry_at_, now);
  if (state_ != State::kMember) return std::nullopt;
  Instant next = now + kTick;
  if (retry_at_) next = std::min(next, *retry_at_);
  if (settings_.fenced && !suspended_since_) next = std::min(next, fence_time());
  return std::max(next, now);
}

void RendezvousSession::tick(Instant now) {
  if (!check(now)) return;
  if (interruption_ && interruption_->until <= now) return end_round(std::exchange(interruption_, std::nullopt)->end);
  if (retry_at_ && *retry_at_ <= now) state_ == State::kJoining ? ask_for_round(now) : watch();
}

void RendezvousSession::suspend(std::string text, Instant now) {
  suspended_since_ = now;
  actions_.news.push_back({.what = News::What::kSuspended, .text = std::move(text)});
}

void RendezvousSession::note(std::string text) {
  if (settings_.notes) actions_.news.push_back({.what = News::What::kNote, .text = std::move(text)});
}

void RendezvousSession::refuse(Status status) {
  std::string text = status.message();
  end({.what = News::What::kRefused, .status = std::move(status), .text = std::move(text)});
}

// ---- An interrupted round

bool RendezvousSession::awaits_others(const v1::WatchResponse& response, Instant now) {
  if (!response.interrupted()) {
    if (interruption_) interruption_->until = std::max(interruption_->until, now + liveness::kConfirmTimeoutMax);  // for the proof
    return false;
  }
  if (interruption_) return true;
  const bool was_away = suspended_since_ || (unheld_since_ && now - *unheld_since_ >= kOutageMin);
  if (was_away) returned_at_ = now;
  // An agent that has kept its contact knows that the lost node has a fault of its own.
  if (!returned_at_ || now - *returned_at_ >= liveness::kReturnSpread) return false;
  interruption_ = {*returned_at_ + liveness::kReturnSpread, response};
  if (!unheld_since_) unheld_since_ = now;
  // The round may have broken long ago, so the next one may be due before the wait is over.
  if (was_away && settings_.fenced && !suspended_since_) suspend(response.cause(), now);
  note("round " + std::to_string(round_.round().number()) + " was interrupted, and goes on if all its agents come back: " + response.cause());
  return true;
}

std::string RendezvousSession::resume_request(bool declines) const {
  v1::ResumeRequest request;
  request.set_run(settings_.run);
  request.set_node(settings_.node.name());
  request.set_incarnation(settings_.node.incarnation());
  request.set_round(round_.round().number());
  request.set_declines(declines);
  request.set_agrees_on_saves(settings_.agrees_on_saves);
  return request.SerializeAsString();
}

// ---- A member that does not know the round

void RendezvousSession::note_denial(Instant now) {
  if (!search_) {
    const int64_t limit_ms = liveness::silence_limit_ms(round_.heartbeat_ms(), round_.reconnect_ms());
    search_.emplace(now, Duration::millis(limit_ms));
    note("member " + source_.endpoint + " does not know round " + std::to_string(round_.round().number()) +
         "; it may be empty, or restored from an older backup. If no endpoint knows the round, this node joins anew in " +
         std::to_string(limit_ms / 1000) + " s (heartbeat_timeout), or later if most endpoints do not answer");
  }
  search_->note_denial(source_);
  actions_.leaves_member = true;
}

void RendezvousSession::on_watch_denied(const Status& status, Instant now) {
  note_denial(now);
  if (!search_->is_round_lost(now)) return retry_later(now);
  end({.what = News::What::kLost, .status = status, .text = "the cluster no longer knows this round: " + status.message(), .by_server = true});
}

void RendezvousSession::ask_for_round(Instant now) {
  retry_at_.reset();
  if (join_until_ && *join_until_ <= now)
    return refuse({Code::kDeadlineExceeded, "timed out looking for a member that knows round " + std::to_string(round_.round().number())});
  v1::DescribeRequest request;
  request.set_run(settings_.run);
  request.set_node(settings_.node.name());
  request.set_brief(true);
  send(kDescribeMethod, request.SerializeAsString(), false, liveness::kConfirmTimeoutMax, held_);
}

void RendezvousSession::on_round_described(const Status& status, std::string_view message, Instant now) {
  v1::RunResponse response;
  if (status.is_ok() ? !response.ParseFromArray(message.data(), static_cast<int>(message.size())) : is_transient(status)) {
    retry_at_ = now + kPauseMax;
    return;
  }
  if (!status.is_ok() && !is_denial(status)) return refuse(status);
  const v1::Round &own = round_.round(), &newest = response.newest();
  if (newest.number() > own.number() || (newest.number() == own.number() && newest.began_us() == own.began_us())) return send_join(own.number());
  note_denial(now);
  if (!search_->may_join_anew(now)) {
    retry_at_ = now + kPauseMax;
    return;
  }
  const std::string unknown = "no endpoint knows round " + std::to_string(own.number());
  // The end of an earlier launch must not pass for the end of this one.
  if (response.run().state() == v1::CLOSED)
    return refuse(Status::failed_precondition(unknown + ", and run \"" + settings_.run + "\" is closed in the cluster's data; launch the job again"));
  note(unknown + ", so this node joins anew; the numbers of rounds and attempts may repeat");
  actions_.leaves_member = false;
  // A backup may have this agent in an older round, whose seat and store it must not get again.
  const auto is_own = [&](const v1::Member& row) { return row.node().name() == settings_.node.name() && row.node().incarnation() == settings_.node.incarnation(); };
  const auto row = std::find_if(response.members().begin(), response.members().end(), is_own);
  send_join(row == response.members().end() ? 0 : row->last_round());
}

}  // namespace rallypoint::client
