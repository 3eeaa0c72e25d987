#include "client/channel/dispatcher.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <random>

#include "client/method.h"
#include "raft/base/movable.h"
#include "raft/base/reason.h"

namespace rallypoint::client {
namespace {

/// The longest time from the execution of a call to its answer on a working connection.
constexpr Duration kAnswerDelayMax = Duration::seconds(60);
/// After this time, the calls that still wait start another login.
constexpr Duration kLoginTimeout = Duration::seconds(10);
/// A call ends with the member's error when this many tokens in a row were rejected.
constexpr size_t kTokenRejectionsMax = 5;
/// A member that holds a call for this long has accepted its token, so the count starts again.
constexpr Duration kTokenAcceptedAfter = Duration::seconds(1);
/// A shorter try at an overloaded member would only replace its clear refusal by an unknown outcome.
constexpr Duration kOverloadedTryMin = Duration::millis(500);

/// After this time, a member that is not current may send the channel to the other members again.
constexpr Duration kNoOtherMemberTime = Duration::seconds(10);

Status closed_channel_error() {
  return {Code::kCancelled, "the channel was closed"};
}

}  // namespace

Dispatcher::Dispatcher(boost::asio::io_context& loop, ChannelOptions options, Timers& timers)
    : loop_(loop),
      timers_(timers),
      timer_(timers.make(loop)),
      random_(std::random_device{}()),
      hooks_(loop, std::exchange(options.hooks, {})),
      login_(*this, std::exchange(options.credentials, {}), !options.tls.cert_file.empty()),
      dialer_(*this, loop, timers, std::move(options), random_, hooks_) {}

// ---- Starting a call ----

ChannelCall& Dispatcher::add(ChannelCall::Kind kind, std::string_view method, std::string request,
                             CallOptions options) {
  const CallId id = ++last_id_;
  ChannelCall& call = *(calls_[id] = std::make_unique<ChannelCall>(*this, id, kind));
  if (options.contact) options.contact->is_tracked = true;
  if (options.once && options.idempotency_key.empty())
    options.idempotency_key = call.session_call.emplace(session_for(options)).key();
  call.method = method;
  call.request = std::move(request);
  call.options = std::move(options);
  return call;
}

const std::shared_ptr<CallSession>& Dispatcher::session_for(const CallOptions& options) {
  if (!options.held && options.timeout.us >= 0 &&
      options.timeout <= std::max(kAnswerDelayMax, dialer_.options().call_timeout)) {
    if (!short_session_ || short_session_->is_full())
      short_session_ = std::make_shared<CallSession>(new_idempotency_key());
    return short_session_;
  }
  for (const auto& session : long_sessions_)
    if (session->is_free()) return session;
  return long_sessions_.emplace_back(std::make_shared<CallSession>(new_idempotency_key()));
}

void Dispatcher::start(ChannelCall& call) {
  if (is_closed_) return finish(call, closed_channel_error());
  if (!dialer_.options_error().is_ok()) return finish(call, dialer_.options_error());
  if (!login_.options_error().is_ok()) return finish(call, login_.options_error());
  if (call.options.timeout.us > 0) {
    call.deadline = timers_.now() + call.options.timeout;
    wake_at(*call.deadline, call.id);
  }
  dispatch(call);
}

ChannelCall* Dispatcher::find(CallId id) {
  const auto found = calls_.find(id);
  return found == calls_.end() ? nullptr : found->second.get();
}

void Dispatcher::set_state(ChannelCall& call, State state) {
  switch (std::exchange(call.state, state)) {
    case State::kAwaitingConnection:
      awaiting_connection_.erase(call.id);
      break;
    case State::kAwaitingLogin:
      awaiting_login_.erase(call.id);
      break;
    case State::kSent:
      if (call.connection) std::exchange(call.connection, nullptr)->reset(call.stream);
      break;
    case State::kPausing:
      wake_times_.erase({call.retry_at, call.id});
      break;
    case State::kNew:
    case State::kEnded:
      break;
  }
  switch (state) {
    case State::kAwaitingConnection:
      call.dial_failures_before = dialer_.failures();
      awaiting_connection_.insert(call.id);
      break;
    case State::kAwaitingLogin:
      awaiting_login_.insert(call.id);
      break;
    case State::kPausing:
      wake_at(call.retry_at, call.id);
      break;
    case State::kEnded:
      if (call.deadline) wake_times_.erase({*call.deadline, call.id});
      call.session_call.reset();
      break;
    case State::kNew:
    case State::kSent:
      break;
  }
}

void Dispatcher::dispatch(ChannelCall& call) {
  const bool is_connected = dialer_.connection() && dialer_.connection()->is_open();
  if (is_connected && !login_.is_ready() && call.kind != ChannelCall::Kind::kLogin) {
    set_state(call, State::kAwaitingLogin);
    login_.start();
  } else if (is_connected && send(call)) {
    set_state(call, State::kSent);
  } else {
    set_state(call, State::kAwaitingConnection);
    dialer_.dial();
  }
}

bool Dispatcher::send(ChannelCall& call) {
  Metadata metadata;
  if (!login_.token().empty()) metadata.emplace_back("token", login_.token());
  const Instant now = timers_.now();
  if (may_be_sent_away(call)) {
    // The dialer has tried all other members before it came back, so a late answer is the best there is.
    const bool has_returned =
        now < sent_away_at_ + kNoOtherMemberTime && dialer_.connection()->where() == sent_away_by_;
    metadata.emplace_back(kMovableMetadata, has_returned ? kMovableReturned : "1");
  }
  if (!call.open_on(dialer_.connection(), std::move(metadata), now)) return false;
  call.token = login_.stamp();
  if (call.deadline && call.kind != ChannelCall::Kind::kStream && !call.options.held)
    dialer_.note_request(now);
  return true;
}

bool Dispatcher::may_be_sent_away(const ChannelCall& call) const {
  const bool is_retried = call.kind == ChannelCall::Kind::kLogin ||
                          (call.kind != ChannelCall::Kind::kStream &&
                           (call.options.repeatable || !call.options.idempotency_key.empty()));
  return (call.options.movable || is_retried) && dialer_.has_other_endpoints();
}

// ---- Waiting for a connection ----

void Dispatcher::on_connected() {
  for (const CallId id : std::exchange(awaiting_connection_, {})) dispatch(*calls_.at(id));
}

void Dispatcher::on_dial_failed() {
  const bool is_hopeless = dialer_.is_misconfigured();
  for (const CallId id : std::set<CallId>(awaiting_connection_)) {
    ChannelCall& call = *calls_.at(id);
    if (!call.may_be_executed) call.status = Status::ok();  // The dial's error is newer.
    if (!dialer_.have_all_failed_since(call.dial_failures_before)) continue;
    if (is_hopeless) {
      finish(call, Status(Code::kUnauthenticated, dialer_.describe_failures(), dialer_.failure_reason()));
    } else if (call.options.fail_fast) {
      finish(call, Status(Code::kUnavailable, dialer_.describe_failures(), dialer_.failure_reason()));
    } else if (call.kind == ChannelCall::Kind::kStream) {
      finish(call, dialer_.last_failure());
    }
  }
}

// ---- Waiting for a token ----

void Dispatcher::send_login_call(std::string_view method, std::string request, Channel::Done done) {
  CallOptions options;
  options.timeout = kLoginTimeout;
  options.fail_fast = true;
  ChannelCall& call = add(ChannelCall::Kind::kLogin, method, std::move(request), std::move(options));
  call.done = std::move(done);
  start(call);
}

void Dispatcher::on_login_ended(const Status& status) {
  if (status.is_ok()) {
    hooks_.log(LogLevel::kInfo, login_.token().empty() ? "the cluster needs no token" : "logged in");
  } else {
    hooks_.log(LogLevel::kWarning, "the login failed: " + status.message());
  }
  const Code code = status.code();
  const bool is_temporary =
      code == Code::kUnavailable || code == Code::kDeadlineExceeded || code == Code::kResourceExhausted;
  // The member would refuse the waiting calls for these reasons too, and each has its own remedy.
  const bool refuses_all =
      status.reason() == Reason::kNoClusterData || status.reason() == Reason::kTooManyConnections;
  const Reason reason = refuses_all ? status.reason() : Reason::kLoginUnavailable;
  for (const CallId id : std::exchange(awaiting_login_, {})) {
    ChannelCall& call = *calls_.at(id);
    if (status.is_ok()) {
      dispatch(call);
    } else if (is_temporary) {
      retry_later(call, Status::unavailable("the login failed: " + status.message()).with_reason(reason));
    } else {
      finish(call, status);
    }
  }
}

bool Dispatcher::renew_token(const ChannelCall& call, const Status& error, const Connection* connection) {
  if (call.kind == ChannelCall::Kind::kLogin) return false;
  if (error.reason() != Reason::kJobTokenNeeded || connection == nullptr)
    return login_.renew(call.token, error);
  return login_.renew_for_job(call.token, connection->endpoint().host, connection->endpoint().port);
}

// ---- The end of a try ----

void Dispatcher::on_try_ended(ChannelCall& call, StreamSink::End end) {
  const std::shared_ptr<Connection> connection = std::exchange(call.connection, nullptr);
  const Instant now = timers_.now();
  if (end.page_status != 0) on_page(connection.get(), end);
  const bool is_unavailable = end.status.code() == Code::kUnavailable;
  const bool is_overloaded = end.status.reason() == Reason::kOverloaded;
  const bool is_other_job = end.status.reason() == Reason::kJobTokenNeeded && connection;
  if (end.answered) {
    if (!is_other_job) page_sources_.clear();
    // A member's network threads answer at the deadline even if its node hangs.
    if (call.deadline && now >= *call.deadline) {
      on_answer_overdue(connection.get());
    } else {
      dialer_.note_answer(connection.get());
    }
    if (end.status.reason() == Reason::kNotCurrent && connection && connection == dialer_.connection()) {
      sent_away_by_ = connection->where();
      sent_away_at_ = now;
    }
    // All members share one log, and the calls that moved would lose their place in the queue.
    if (is_unavailable && !is_overloaded) leave_member(connection.get(), Dialer::Fault::kUnavailable);
  } else if (end.executed) {
    call.may_be_executed = true;
    if (call.options.contact) call.options.contact->is_closed = true;
  }
  if (call.options.changes_last && call.first_sent)
    call.first_sent = std::max(*call.first_sent, now - kAnswerDelayMax);

  if (end.answered && renew_token(call, end.status, connection.get()))
    return retry_with_new_token(call, std::move(end.status));
  // Another job may have taken the place of one embedded member, while the others still serve.
  if (is_other_job) on_page(connection.get(), end);
  if (call.kind == ChannelCall::Kind::kStream) return finish(call, std::move(end.status));
  if (is_other_job && end.status.code() == Code::kUnavailable && !call.options.contact)
    return retry_later(call, std::move(end.status));
  if (end.status.is_ok() && !call.response)
    return finish(call, Status::internal("the server answered OK without a message"));
  const bool is_retry_safe = call.options.repeatable || !call.options.idempotency_key.empty() ||
                             (!end.answered && !call.may_be_executed);
  // The reason says that the call was not executed, which must hold for all its tries.
  if (is_overloaded && call.retries > 0 && call.status.reason() != Reason::kOverloaded)
    end.status = std::move(end.status).with_reason(Reason::kNone);
  const bool is_too_late = is_overloaded && call.deadline &&
                           *call.deadline - now < std::min(kOverloadedTryMin, now - call.last_sent);
  if (is_unavailable && is_retry_safe && !is_too_late) return retry_later(call, std::move(end.status));
  finish(call, std::move(end.status));
}

/// A proxy has answered in the member's place. Its refusal, such as 404, is final only if no endpoint is left
/// to try.
void Dispatcher::on_page(const Connection* connection, StreamSink::End& end) {
  page_sources_.insert(connection->endpoint().text);
  last_page_ = end.status.message();
  dialer_.note_answer(connection);
  const auto is_untried = [&](const std::string& endpoint) { return !page_sources_.contains(endpoint); };
  if (std::ranges::any_of(dialer_.options().endpoints, is_untried))
    end.status = Status::unavailable(last_page_);
  leave_member(connection, Dialer::Fault::kUnavailable);
}

/// A member executes no call whose token it rejects, so every call may be sent again.
void Dispatcher::retry_with_new_token(ChannelCall& call, Status rejection) {
  const Status reason = Status::unavailable("the client must log in again: " + rejection.message())
                            .with_reason(rejection.reason());
  // The owner of a stream or a heartbeat must learn of the gap, and starts the next one itself.
  if (call.kind == ChannelCall::Kind::kStream || call.options.contact) return finish(call, reason);
  if (timers_.now() - call.last_sent >= kTokenAcceptedAfter) call.token_rejections = 0;
  if (++call.token_rejections == kTokenRejectionsMax) return finish(call, std::move(rejection));
  retry_later(call, reason);
}

void Dispatcher::retry_later(ChannelCall& call, Status reason) {
  hooks_.log(LogLevel::kDebug, "retrying " + call.method + ": " + reason.message());
  call.status = std::move(reason);
  call.response.reset();
  call.retry_at = timers_.now() + retry_pause(++call.retries, random_);
  set_state(call, State::kPausing);
}

void Dispatcher::leave_member(const Connection* connection, Dialer::Fault fault) {
  if (!dialer_.leave(connection, fault)) return;
  for (const auto& [id, call] : calls_) {
    const bool moves =
        call->kind == ChannelCall::Kind::kLogin || (call->options.movable && call->options.repeatable);
    if (moves && call->connection.get() == connection) retry_later(*call, dialer_.last_failure());
  }
}

// ---- Deadlines and pauses ----

void Dispatcher::wake_at(Instant time, CallId id) {
  wake_times_.emplace(time, id);
  if (wake_times_.begin()->first == time) arm_timer();
}

void Dispatcher::arm_timer() {
  if (!wake_times_.empty()) timer_->set(wake_times_.begin()->first, [this] { on_timer(); });
}

void Dispatcher::on_timer() {
  const Instant now = timers_.now();
  while (!wake_times_.empty() && wake_times_.begin()->first <= now) {
    ChannelCall& call = *calls_.at(wake_times_.begin()->second);
    // Both branches change the call's state, which removes the entry.
    if (call.deadline && *call.deadline <= now) {
      on_deadline(call);
    } else {
      dispatch(call);
    }
  }
  arm_timer();
}

void Dispatcher::on_deadline(ChannelCall& call) {
  const std::shared_ptr<Connection> connection = call.connection;
  if (call.state == State::kSent) {
    const std::string before = page_sources_.empty() ? "" : "; before that, " + last_page_;
    finish(call,
           Status(Code::kDeadlineExceeded, "no answer in time from member " + connection->where() + before));
    on_answer_overdue(connection.get());
  } else if (call.state == State::kAwaitingLogin) {
    finish(call,
           Status(Code::kDeadlineExceeded, "no answer in time to the login", Reason::kLoginUnavailable));
    on_answer_overdue(dialer_.connection().get());
  } else if (!call.status.is_ok()) {
    finish(call, call.status);
  } else if (!dialer_.last_failure().is_ok()) {
    finish(call, dialer_.last_failure());
  } else {
    finish(call, Status(Code::kDeadlineExceeded, "no answer in time"));
  }
}

void Dispatcher::on_answer_overdue(const Connection* connection) {
  if (dialer_.is_member_silent()) leave_member(connection, Dialer::Fault::kSilent);
}

// ---- Ending a call ----

void Dispatcher::finish(ChannelCall& call, Status status) {
  set_state(call, State::kEnded);
  call.status = std::move(status);
  ended_.push_back(std::move(calls_.extract(call.id).mapped()));
  if (!std::exchange(is_delivery_posted_, true))
    boost::asio::post(loop_, [self = shared_from_this()] {
      if (!self->is_closed_) self->deliver_ended();
    });
}

/// Calls that the handlers end wait for the next turn, so that they cannot starve the loop.
void Dispatcher::deliver_ended() {
  is_delivery_posted_ = false;
  for (size_t left = ended_.size(); left > 0 && !ended_.empty(); --left) {
    const std::unique_ptr<ChannelCall> call = std::move(ended_.front());
    ended_.pop_front();
    call->deliver();
  }
}

void Dispatcher::cancel(CallId id) {
  if (ChannelCall* call = find(id)) finish(*call, Status::ok());
  const auto found =
      std::find_if(ended_.rbegin(), ended_.rend(), [id](const auto& call) { return call->id == id; });
  if (found != ended_.rend()) (*found)->is_cancelled = true;
}

void Dispatcher::close() {
  is_closed_ = true;
  hooks_.close();
  timer_->cancel();
  while (!calls_.empty()) finish(*calls_.begin()->second, closed_channel_error());
  dialer_.close(closed_channel_error());
  deliver_ended();
}

}  // namespace rallypoint::client
