#include "client/channel/dialer.h"

#include <algorithm>
#include <random>
#include <utility>

#include "raft/base/reason.h"

namespace rallypoint::client {
namespace {

/// A member's sockets can work while its node hangs. A shorter silence may be due to a caller's short
/// timeout.
constexpr Duration kMemberSilenceMax = Duration::seconds(1);
/// Further addresses of a name are not used until the next lookup.
constexpr size_t kAddressesOfNameMax = 32;

/// Shuffles the addresses, which spreads the clients over the members. IPv6 and IPv4 take turns, beginning
/// with the family that the system prefers (RFC 8305, section 4).
std::vector<boost::asio::ip::address> order_for_dialling(net::Addresses found, Random& random) {
  const bool prefers_v6 = found.front().address().is_v6();
  std::shuffle(found.begin(), found.end(), std::minstd_rand(random.next()));
  const auto others = std::partition(found.begin(), found.end(),
                                     [&](const auto& one) { return one.address().is_v6() == prefers_v6; });
  std::vector<boost::asio::ip::address> ordered;
  for (auto first = found.begin(), second = others; first != others || second != found.end();) {
    if (first != others) ordered.push_back((first++)->address());
    if (second != found.end()) ordered.push_back((second++)->address());
  }
  if (ordered.size() > kAddressesOfNameMax) ordered.resize(kAddressesOfNameMax);
  return ordered;
}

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
  auto routes = make_routes(options_.endpoints, options_.tls, options_.address);
  options_error_ = routes.status();
  routes_ = routes.is_ok() ? std::move(*routes) : std::vector<Route>();
  std::shuffle(routes_.begin(), routes_.end(), std::minstd_rand(random_.next()));
  targets_.clear();
  for (size_t route = 0; route < routes_.size(); ++route) targets_.push_back({route});
  plan_ = DialPlan(targets_.size());
}

size_t Dialer::index_of(const Target& target) const {
  const auto found =
      std::find_if(targets_.begin(), targets_.end(), [&](const Target& other) { return &other == &target; });
  return static_cast<size_t>(std::distance(targets_.begin(), found));
}

void Dialer::remove_target(const Target& target) {
  if (target.pending) target.pending->abandon();
  const size_t index = index_of(target);
  plan_.remove(index);
  targets_.erase(std::next(targets_.begin(), static_cast<std::ptrdiff_t>(index)));
}

/// One IPv6 and one IPv4 address, as `localhost` has, are taken for one member.
size_t Dialer::count_members_of(size_t route) const {
  size_t v4 = 0, v6 = 0;
  for (const Target& target : targets_)
    if (target.route == route && target.address) ++(target.address->is_v6() ? v6 : v4);
  return std::max({v4, v6, size_t{1}});
}

size_t Dialer::count_members() const {
  size_t count = 0;
  for (size_t route = 0; route < routes_.size(); ++route) count += count_members_of(route);
  return count;
}

bool Dialer::has_other_endpoints() const {
  return routes_.size() > 1 || has_several_members(0);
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
  if (const auto index = plan_.take(timers_.now()))
    start_dial(*std::next(targets_.begin(), static_cast<std::ptrdiff_t>(*index)));
  const auto due = plan_.next_time();
  if (std::exchange(timer_due_, due) == due) return;
  if (!due) return timer_->cancel();
  timer_->set(*due, [this] {
    timer_due_.reset();
    dial();
  });
}

void Dialer::start_dial(Target& target) {
  if (!have_all_failed_since(failures_at_connect_)) set_state(ConnectionState::kConnecting);
  const std::weak_ptr<bool> is_alive = is_alive_;
  // A dial is abandoned before its target is removed, and then calls neither of these two.
  auto on_found = [this, &target](const net::Addresses& found) { on_addresses_found(target, found); };
  auto on_ready = [this, is_alive, &target](Status status) {
    if (is_alive.expired()) return;
    if (status.is_ok()) return on_dial_succeeded(target);
    on_dial_failed(target, std::move(status));
  };
  auto on_lost = [this, is_alive](Status status) {
    if (is_alive.expired() || !current_ || current_->is_open()) return;
    drop_connection(std::move(status));
    dial();
  };
  Route route = routes_[target.route];
  const bool is_fresh = target.address && timers_.now() < std::exchange(target.fresh_until, {});
  if (is_fresh) route.address = target.address;
  target.pending = Connection::dial(loop_, timers_, route, options_, on_found, on_ready, on_lost);
  if (is_fresh && has_several_members(target.route)) target.pending->show_address(*target.address);
}

/// A target keeps its address while the name has it, so that the plan knows which one to try last.
void Dialer::on_addresses_found(Target& target, const net::Addresses& found) {
  const size_t route = target.route;
  const Instant fresh_until = timers_.now() + options_.dial_timeout;
  std::vector<Address> unused = order_for_dialling(found, random_);
  std::vector<Target*> outdated;
  for (Target& other : targets_) {
    if (other.route != route) continue;
    if (other.address && std::erase(unused, *other.address) != 0) {
      if (!other.pending) other.fresh_until = fresh_until;
    } else if (&other == &target) {
      outdated.insert(outdated.begin(), &other);
    } else if (!other.pending) {
      outdated.push_back(&other);
    }
  }
  const bool is_gone = unused.empty() && !outdated.empty() && outdated.front() == &target;
  for (size_t i = 0; i < unused.size(); ++i) {
    if (i >= outdated.size()) plan_.add();
    Target& taker = i < outdated.size() ? *outdated[i] : targets_.emplace_back(Target{route});
    taker.address = unused[i];
    if (!taker.pending) taker.fresh_until = fresh_until;
  }
  for (size_t i = unused.size(); i < outdated.size(); ++i) remove_target(*outdated[i]);
  if (!is_gone && target.address) {
    if (has_several_members(route)) target.pending->show_address(*target.address);
    target.pending->connect(*target.address);
  }
  dial();
}

void Dialer::abandon_dials() {
  timer_->cancel();
  timer_due_.reset();
  for (Target& target : targets_)
    if (target.pending) std::exchange(target.pending, nullptr)->abandon();
}

void Dialer::on_dial_succeeded(Target& target) {
  current_ = std::exchange(target.pending, nullptr);
  is_current_named_ = routes_[target.route].needs_lookup();
  abandon_dials();
  plan_.succeeded(index_of(target));
  last_failure_ = Status::ok();
  failures_at_connect_ = failures_;
  has_ever_connected_ = true;
  unanswered_since_.reset();
  hooks_.log(LogLevel::kInfo, "connected to member " + current_->where() + current_->describe_security());
  set_state(ConnectionState::kConnected);
  owner_.on_connected();
}

void Dialer::on_dial_failed(Target& target, Status status) {
  const bool is_repeated = target.failure_number > failures_at_connect_ && target.failure == status;
  target.pending = nullptr;
  target.failure = std::move(status);
  target.failure_number = ++failures_;
  plan_.failed(index_of(target), timers_.now(), random_);
  // It is normal that a member listens on only one of its two addresses.
  const bool is_significant = has_route_failed(target.route) || has_several_members(target.route);
  hooks_.log(is_significant && !is_repeated ? LogLevel::kWarning : LogLevel::kDebug,
             target.failure.message());
  if (is_significant) {
    last_failure_ =
        Status::unavailable(describe_failure(target.route)).with_reason(failure_reason(target.route));
    // A member that is down must not hide a certificate error, which the user has to correct.
    for (const Target& other : targets_)
      if (other.failure_number > failures_at_connect_ && other.failure.code() == Code::kUnauthenticated)
        last_failure_ = Status::unavailable(other.failure.message()).with_reason(other.failure.reason());
    if (have_all_failed_since(failures_at_connect_)) set_state(ConnectionState::kDisconnected);
    owner_.on_dial_failed();
  }
  dial();
}

void Dialer::drop_connection(Status reason) {
  std::exchange(current_, nullptr)->retire();
  last_failure_ = std::move(reason);
  hooks_.log(LogLevel::kWarning, last_failure_.message());
  set_state(ConnectionState::kDisconnected);
}

bool Dialer::leave(const Connection* connection, Fault fault) {
  if (connection == nullptr || connection != current_.get()) return false;
  // A name may have gained addresses since its lookup, and a proxy may choose another member.
  const bool may_find_another = fault == Fault::kOtherState || (fault == Fault::kSilent && is_current_named_);
  if (!has_other_endpoints() && !may_find_another) return false;
  const char* reason = fault == Fault::kSilent       ? " does not answer calls"
                       : fault == Fault::kOtherState ? " lacks data that the cluster had"
                                                     : " cannot serve calls now";
  drop_connection(Status::unavailable("member " + connection->where() + reason));
  if (fault != Fault::kUnavailable && targets_.size() > 1) plan_.avoid_last();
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

bool Dialer::has_route_failed(size_t route) const {
  return std::all_of(targets_.begin(), targets_.end(), [&](const Target& target) {
    return target.route != route || target.failure_number > failures_at_connect_;
  });
}

bool Dialer::is_misconfigured() const {
  if (has_ever_connected_) return false;
  std::vector<bool> has_tls_error(routes_.size());
  for (const Target& target : targets_)
    if (target.failure.code() == Code::kUnauthenticated) has_tls_error[target.route] = true;
  return std::find(has_tls_error.begin(), has_tls_error.end(), false) == has_tls_error.end();
}

std::string Dialer::describe_failure(size_t route) const {
  std::string text;
  for (const Target& target : targets_) {
    if (target.route != route || target.failure_number <= failures_at_connect_) continue;
    const std::string& message = target.failure.message();
    if (text.find(message) == std::string::npos) text += (text.empty() ? "" : "; ") + message;
  }
  return text;
}

Reason Dialer::failure_reason(std::optional<size_t> route) const {
  for (const Target& target : targets_) {
    if ((route && target.route != *route) || target.failure_number <= failures_at_connect_) continue;
    if (target.failure.reason() != Reason::kNone) return target.failure.reason();
  }
  return Reason::kNone;
}

std::string Dialer::describe_failures() const {
  std::string text;
  for (size_t route = 0; route < routes_.size(); ++route)
    text += (text.empty() ? "" : "; ") + describe_failure(route);
  return text;
}

}  // namespace rallypoint::client
