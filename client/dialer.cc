#include "client/dialer.h"

#include <algorithm>
#include <random>
#include <utility>

namespace rallypoint::client {
namespace {

/// A member's sockets can work while its node hangs. A shorter silence may be due to a caller's short
/// timeout.
constexpr Duration kMemberSilenceMax = Duration::seconds(1);

}  // namespace

Dialer::Dialer(Owner& owner, boost::asio::io_context& loop, Timers& timers, ChannelOptions options,
               Random& random, HookCaller& hooks)
    : owner_(owner),
      loop_(loop),
      timers_(timers),
      options_(std::move(options)),
      random_(random),
      hooks_(hooks),
      timer_(timers.make(loop)) {
  load_targets();
}

void Dialer::load_targets() {
  auto routes = make_routes(options_.endpoints, options_.tls);
  options_error_ = routes.status();
  targets_.clear();
  if (routes.is_ok())
    for (Route& route : *routes) targets_.push_back({std::move(route)});
  std::shuffle(targets_.begin(), targets_.end(), std::minstd_rand(random_.next()));
  plan_ = DialPlan(targets_.size());
}

void Dialer::set_endpoints(std::vector<std::string> endpoints) {
  if (current_ && std::find(endpoints.begin(), endpoints.end(), current_->endpoint().text) == endpoints.end())
    drop_connection(Status::unavailable("member " + current_->endpoint().text + " is no longer an endpoint"));
  options_.endpoints = std::move(endpoints);
  abandon_dials();
  load_targets();
  dial();
}

void Dialer::set_state(ConnectionState state) {
  if (std::exchange(state_, state) == state) return;
  ConnectionEvent event{state};
  if (state == ConnectionState::kConnected) event.endpoint = current_->endpoint().text;
  if (state == ConnectionState::kDisconnected) event.reason = last_failure_.message();
  hooks_.report(std::move(event));
}

void Dialer::dial() {
  if (!owner_.needs_connection()) return;
  if (const auto index = plan_.take(timers_.now())) start_dial(*index);
  const auto due = plan_.next_time();
  if (std::exchange(timer_due_, due) == due) return;
  if (!due) return timer_->cancel();
  timer_->set(*due, [this] {
    timer_due_.reset();
    dial();
  });
}

void Dialer::start_dial(size_t index) {
  if (!have_all_failed_since(failures_at_connect_)) set_state(ConnectionState::kConnecting);
  const std::weak_ptr<bool> is_alive = is_alive_;
  auto on_ready = [this, is_alive, index](Status status) {
    if (is_alive.expired()) return;
    if (status.is_ok()) return on_dial_succeeded(index);
    on_dial_failed(index, std::move(status));
  };
  auto on_lost = [this, is_alive](Status status) {
    if (is_alive.expired() || !current_ || current_->is_open()) return;
    drop_connection(std::move(status));
    dial();
  };
  targets_[index].pending =
      Connection::dial(loop_, timers_, targets_[index].route, options_, on_ready, on_lost);
}

void Dialer::abandon_dials() {
  timer_->cancel();
  timer_due_.reset();
  for (Target& target : targets_)
    if (target.pending) std::exchange(target.pending, nullptr)->abandon();
}

void Dialer::on_dial_succeeded(size_t index) {
  current_ = std::exchange(targets_[index].pending, nullptr);
  abandon_dials();
  plan_.succeeded(index);
  last_failure_ = Status::ok();
  failures_at_connect_ = failures_;
  has_ever_connected_ = true;
  unanswered_since_.reset();
  hooks_.log(LogLevel::kInfo,
             "connected to member " + current_->endpoint().text + current_->describe_security());
  set_state(ConnectionState::kConnected);
  owner_.on_connected();
}

void Dialer::on_dial_failed(size_t index, Status status) {
  Target& target = targets_[index];
  const bool is_repeated = target.failure_number > failures_at_connect_ && target.failure == status;
  hooks_.log(is_repeated ? LogLevel::kDebug : LogLevel::kWarning, status.message());
  target.pending = nullptr;
  target.failure = std::move(status);
  target.failure_number = ++failures_;
  last_failure_ = Status::unavailable(target.failure.message());
  // A member that is down must not hide a certificate error, which the user has to correct.
  for (const Target& other : targets_)
    if (other.failure_number > failures_at_connect_ && other.failure.code() == Code::kUnauthenticated)
      last_failure_ = Status::unavailable(other.failure.message());
  plan_.failed(index, timers_.now(), random_);
  if (have_all_failed_since(failures_at_connect_)) set_state(ConnectionState::kDisconnected);
  owner_.on_dial_failed();
  dial();
}

void Dialer::drop_connection(Status reason) {
  std::exchange(current_, nullptr)->retire();
  last_failure_ = std::move(reason);
  hooks_.log(LogLevel::kWarning, last_failure_.message());
  set_state(ConnectionState::kDisconnected);
}

bool Dialer::leave(const Connection* connection, Fault fault) {
  if (connection == nullptr || connection != current_.get() || !has_other_endpoints()) return false;
  const char* reason = fault == Fault::kSilent ? " does not answer calls" : " cannot serve calls now";
  drop_connection(Status::unavailable("member " + connection->endpoint().text + reason));
  if (fault == Fault::kSilent) plan_.avoid_last();
  return true;
}

void Dialer::close(const Status& reason) {
  is_alive_.reset();
  abandon_dials();
  if (current_) std::exchange(current_, nullptr)->close(reason);
}

void Dialer::note_request(Instant now) {
  if (!unanswered_since_) unanswered_since_ = now;
}

void Dialer::note_answer(const Connection* connection) {
  if (connection == current_.get()) unanswered_since_.reset();
}

bool Dialer::is_member_silent() const {
  return unanswered_since_ && timers_.now() - *unanswered_since_ >= kMemberSilenceMax;
}

bool Dialer::have_all_failed_since(uint64_t failures) const {
  return std::all_of(targets_.begin(), targets_.end(),
                     [&](const Target& target) { return target.failure_number > failures; });
}

bool Dialer::is_misconfigured() const {
  const auto has_tls_error = [](const Target& target) {
    return target.failure.code() == Code::kUnauthenticated;
  };
  return !has_ever_connected_ && std::all_of(targets_.begin(), targets_.end(), has_tls_error);
}

std::string Dialer::describe_failures() const {
  std::string text;
  for (const Target& target : targets_) text += (text.empty() ? "" : "; ") + target.failure.message();
  return text;
}

}  // namespace rallypoint::client
