#include "server/coordination/transport/link.h"

#include <algorithm>
#include <array>
#include <boost/asio/post.hpp>
#include <chrono>
#include <iterator>
#include <utility>

#include "client/net/unix_socket.h"
#include "raft/base/option_text.h"
#include "server/common/obs/logging.h"
#include "server/coordination/transport/address.h"

namespace rallypoint::server {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;
using boost::system::error_code;

constexpr std::array<int64_t, 7> kBackoffMillis = {20, 50, 100, 200, 400, 800, 1000};
/// A dying process may close its connections before its listening port; a dial in between is accepted by the
/// kernel and then reset. So a link that breaks while it greets is dialled again at once, a few times.
constexpr int kImmediateDials = 3;
/// After a partition, TCP may take seconds to repeat the lost packets of a handshake. A new dial is faster, so a handshake
/// gets only TransportOptions::silence_max. But one in this many slow ones gets the whole time, in case the peer needs it, as for slow DNS.
constexpr uint64_t kPatientHandshakeEvery = 3;
/// Members do not start at the same moment, and founders open their ports anew. That is not worth a warning.
constexpr Duration kQuietAtFirst = Duration::seconds(5);

/// The host has no such kind of address: says nothing about the peer.
bool is_local_trouble(const error_code& error) {
  return error == asio::error::network_unreachable || error == asio::error::address_family_not_supported ||
         error == error_code(EADDRNOTAVAIL, boost::system::system_category());
}

bool is_named(const HostPort& endpoint) {
  const Result<SplitAddress> address = split_address(without_tls(endpoint));
  return address.is_ok() && !numeric_endpoint(*address);
}

}  // namespace

Link::Link(LoopContext& context, NodeId peer, Lane lane, Events& events)
    : context_(context),
      peer_(peer),
      lane_(lane),
      events_(events),
      resolver_(context.io),
      socket_(context.io),
      timer_(context.io),
      random_(context.options.self.value() * 0x9E3779B97F4A7C15 + peer.value() * kLanes +
              static_cast<uint64_t>(lane)),
      quiet_until_(context.now + context.rounds(kQuietAtFirst)) {}

void Link::warn(std::string_view fact, const std::string& reason) const {
  log_warning(fact, {{"peer", id_text(peer_)}, {"for", lane_ == Lane::kUrgent ? "heartbeats" : "data"}, {"reason", reason}});
}

void Link::set_endpoints(std::vector<HostPort> endpoints) {
  if (endpoints_ == endpoints) return;
  endpoints_ = std::move(endpoints);
  next_endpoint_ = 0;  // A handshake that is under way goes on with these if it fails.
  if ((waiting_ || resolving_ || connecting_) && !closed_) dial();
}

void Link::dial_now(const std::string& seen_at, bool is_at_own_url) {
  if (up_ || closed_) return;
  const Result<SplitAddress> address = split_address(seen_at);
  const auto endpoint = address.is_ok() ? numeric_endpoint(*address) : std::nullopt;
  if (endpoint) seen_at_ = endpoint->address();
  is_seen_at_own_url_ = is_at_own_url;
  // A dial that waits for DNS or for the old address is given up.
  const bool is_misled = may_guess() && (resolving_ || connecting_) && !is_guess_ && is_named(endpoint_) &&
                         (resolving_ || std::ranges::none_of(candidates_, [this](const Endpoint& one) { return one.address() == *seen_at_; }));
  if (!waiting_ && !is_misled) return;
  failures_ = 0;
  dial();
}

void Link::greet_again_if_at_own_url() {
  if (!has_greeted_at_own_url_ && std::ranges::contains(context_.own_addresses, greeted_from_)) reconnect("this member has found its own address");
}

void Link::reconnect(const std::string& why) {
  if (!connection_) return;
  connection_->close();
  on_closed(Status::unavailable(why));
}

void Link::close() {
  closed_ = true;
  ++dial_;
  up_ = resolving_ = handshaking_ = false;
  if (connection_) connection_->close();
  connection_.reset();
  resolver_.cancel();
  timer_.cancel();
  error_code ignored;
  socket_.close(ignored);
}

void Link::tick() {
  if (is_handshake_slow() && (slow_handshakes_ + 1) % kPatientHandshakeEvery != 0) return abandon_handshake();
  if (connection_) return connection_->tick();
  if (context_.now - connect_began_ <= context_.rounds(context_.options.connect_timeout)) return;
  if (resolving_) {
    // The peer may have other endpoints. The lookup goes on, and a later dial gets its result.
    skip_endpoint(endpoint_ + ": DNS did not answer in time");
  } else if (connecting_) {
    failures_ = 0;  // A backoff after the time-out would delay reconnecting when a partition ends.
    error_code ignored;
    socket_.close(ignored);  // its handler comes with operation_aborted and goes on
  }
}

// ---- dialling -------------------------------------------------------------------------------------------------

void Link::dial() {
  ++dial_;
  waiting_ = false;
  connecting_ = false;
  timer_.cancel();
  next_endpoint_ = 0;
  dial_errors_.clear();
  any_refused_ = any_other_error_ = false;
  try_next_endpoint();
}

void Link::try_next_endpoint() {
  resolver_.cancel();
  resolving_ = is_guess_ = false;
  if (next_endpoint_ >= endpoints_.size()) {
    if (dial_errors_.empty()) dial_errors_ = "it has no address; ";
    return dial_failed(dial_errors_.substr(0, dial_errors_.size() - 2), any_refused_ && !any_other_error_);
  }
  endpoint_ = endpoints_[next_endpoint_++];
  const Result<HandshakeRules> rules = rules_for_dialing(endpoint_, context_.options.tls);
  if (!rules.is_ok()) {
    is_turned_away_ = true;
    return skip_endpoint(endpoint_ + ": " + rules.status().message());
  }
  tls_ = *rules;
  const HostPort endpoint = without_tls(endpoint_);
  if (const auto path = option_text::parse_unix_url(endpoint)) {
    socket_ = tcp::socket(context_.io);
    // As with TCP, the result comes later: the caller may be the connection that has just broken.
    asio::post(context_.io, [self = shared_from_this(), dial = dial_, endpoint, error = net::connect_unix(socket_, *path)] {
      if (dial != self->dial_) return;
      if (!error) return self->secure();
      self->note_connect_error(error, endpoint);
      self->try_next_endpoint();
    });
    return;
  }
  const Result<SplitAddress> address = split_address(endpoint);
  if (!address.is_ok()) return skip_endpoint(address.status().message());
  if (const auto numeric = numeric_endpoint(*address)) {
    candidates_ = {*numeric};
    return connect_from(0);
  }
  if (may_guess()) {
    --next_endpoint_;  // If that address fails, the name is looked up.
    candidates_ = {{*std::exchange(seen_at_, std::nullopt), address->port}};
    is_guess_ = true;
    return connect_from(0);
  }
  resolving_ = true;
  connect_began_ = context_.now;
  resolver_.resolve(address->host, address->port, [self = shared_from_this(), endpoint](const Result<net::Addresses>& found) {
    self->resolving_ = false;
    if (!found.is_ok()) return self->skip_endpoint(endpoint + ": " + found.status().message());
    self->candidates_ = *found;
    self->connect_from(0);
  });
}

void Link::skip_endpoint(const std::string& why) {
  any_other_error_ = true;
  dial_errors_ += why + "; ";
  try_next_endpoint();
}

void Link::connect_from(size_t candidate) {
  connecting_ = false;
  if (candidate == candidates_.size()) return try_next_endpoint();
  socket_ = tcp::socket(context_.io);
  connecting_ = true;
  connect_began_ = context_.now;
  socket_.async_connect(candidates_[candidate],
                        [self = shared_from_this(), dial = dial_, candidate](const error_code& error) {
                          if (dial != self->dial_) return;
                          if (!error) return self->on_connected();
                          self->note_connect_error(error, to_text(self->candidates_[candidate]));
                          self->connect_from(candidate + 1);
                        });
}

void Link::note_connect_error(const error_code& error, const std::string& address) {
  const bool timed_out = error == asio::error::operation_aborted;
  is_turned_away_ = false;
  if (!is_guess_ && !is_local_trouble(error)) is_url_vacant_ = error == asio::error::connection_refused;
  if (error == asio::error::connection_refused) {
    any_refused_ = true;
  } else if (!is_local_trouble(error)) {
    any_other_error_ = true;
  }
  dial_errors_ += address + ": " + (timed_out ? "no answer in time" : error.message()) + "; ";
}

void Link::on_connected() {
  connecting_ = false;
  // Dialling a free port of this host's ephemeral range can, by TCP's simultaneous open, connect to itself.
  error_code error;
  const auto local = socket_.local_endpoint(error);
  const auto remote = error ? tcp::endpoint() : socket_.remote_endpoint(error);
  if (error || local == remote) {
    socket_.close(error);
    dial_failed(to_text(remote) + ": Connection refused", true);
    return;
  }
  secure();
}

void Link::secure() {
  handshaking_ = true;
  connect_began_ = context_.now;
  if (!tls_.context) return greet(net::Stream(std::move(socket_)));
  context_.dial_handshaker.run(std::move(socket_), tls_, [weak = weak_from_this(), dial = dial_](Result<net::Stream> stream) {
    const auto self = weak.lock();
    if (!self || dial != self->dial_) return;
    if (stream.is_ok()) return self->greet(std::move(*stream));
    self->on_closed(Status::unavailable("TLS with " + self->tls_.host + ": " + stream.status().message()));
  });
}

bool Link::is_handshake_slow() const {
  return handshaking_ && context_.now - connect_began_ > context_.rounds(context_.options.silence_max);
}

void Link::abandon_handshake() {
  ++dial_;  // The result of a TLS handshake that still runs is ignored.
  // If its hello arrived late, the peer would close the next connection in favour of this one.
  if (connection_) std::exchange(connection_, nullptr)->abort();
  is_url_vacant_ = false;
  on_closed(Status::unavailable("no handshake in time"));
}

void Link::end_failed_handshake() {
  is_turned_away_ = handshaking_ && !is_handshake_slow();
  if (is_handshake_slow()) {
    ++slow_handshakes_;
    failures_ = 0;  // The handshake has taken longer than the longest backoff.
  }
  handshaking_ = false;
}

void Link::greet(net::Stream stream) {
  connect_began_ = context_.now;
  error_code error;
  const bool is_ip = !net::unix_url_of(stream.socket().native_handle());
  greeted_from_ = is_ip ? stream.socket().local_endpoint(error).address() : asio::ip::address();
  has_greeted_at_own_url_ = std::ranges::count(context_.own_addresses, greeted_from_) != 0;
  connection_ = std::make_shared<PeerConnection>(context_, std::move(stream), *this);
  const TransportOptions& options = context_.options;
  const ClusterFacts& facts = context_.facts;
  takes_answers_ = needs_answers(options, context_.first_endpoints, facts);
  connection_->enqueue(FrameType::kHello, encode_hello({kPeerProtocolVersion, lane_, options.cluster_id, options.self, peer_, options.directory,
                                                        facts.founding, facts.endpoints_of(options.self), options.process,
                                                        has_greeted_at_own_url_, facts.log_end, takes_answers_}));
  connection_->start();
  connection_->flush();
}

void Link::dial_failed(const std::string& why, bool refused) {
  immediate_dials_left_ = 0;
  if (why != last_logged_ && context_.now >= quiet_until_) {
    last_logged_ = why;
    warn("this member cannot reach another member, and keeps trying", why);
  }
  retry_after(next_backoff());
  // The first dial after a break may fail otherwise: a port that closes resets the connections in its queue.
  if (refused && std::exchange(was_up_, false)) events_.on_link_refused(peer_, lane_);
}

Duration Link::next_backoff() {
  const int64_t base = kBackoffMillis[std::min(failures_++, kBackoffMillis.size() - 1)] * 1000;
  // Nodes that lost the same peer must not come back in step.
  return Duration::micros(base - static_cast<int64_t>(random_.below(static_cast<uint64_t>(base / 4))));
}

void Link::retry_after(Duration delay) {
  waiting_ = true;
  timer_.expires_after(std::chrono::microseconds(delay.us));
  timer_.async_wait([self = shared_from_this(), dial = dial_](const error_code& error) {
    if (!error && dial == self->dial_ && !self->closed_) self->dial();
  });
}

// ---- what the connection tells --------------------------------------------------------------------------------

Status Link::on_frame(Frame frame) {
  if (up_ && takes_answers_) return batch_.add(frame, peer_, context_.options.self);
  if (up_) return Status::invalid_argument("the peer sent data on a connection on which it may only send keep-alives");
  if (frame.type == FrameType::kReject) {
    const Result<Reject> reject = decode_reject(frame.body.view());
    if (!reject.is_ok()) return Status::failed_precondition(reject.status().message());
    if (reject->reason == RejectReason::kRemoved) events_.on_link_removed(peer_);
    else context_.handler.on_refused();
    if (!is_guess_) is_url_vacant_ = reject->reason == RejectReason::kWrongMember || reject->reason == RejectReason::kWrongCluster;
    const bool may_pass = reject->reason == RejectReason::kBusy || is_guess_ || may_guess();
    return Status(may_pass ? Code::kUnavailable : Code::kFailedPrecondition, reject->text);
  }
  if (frame.type != FrameType::kWelcome) return Status::invalid_argument("the peer answered the hello with an unexpected frame");
  const Result<Welcome> welcome = decode_welcome(frame.body.view());
  if (!welcome.is_ok()) return welcome.status();

  connection_->established(context_.stats.of(peer_));
  process_ = welcome->process;
  seen_at_.reset();
  is_url_vacant_ = is_turned_away_ = false;
  up_ = was_up_ = true;
  handshaking_ = false;
  slow_handshakes_ = 0;
  immediate_dials_left_ = 0;
  failures_ = 0;
  last_logged_.clear();
  context_.stats.links_up.fetch_add(1, std::memory_order_relaxed);
  quiet_until_ = 0;
  log_debug("a link is up", {{"peer", id_text(peer_)}, {"lane", lane_name(lane_)}, {"address", connection_->remote()},
                             {"tls", tls_.context != nullptr}, {"directory", id_text(welcome->directory.value())}});
  events_.on_link_up(peer_, lane_);
  return Status::ok();
}

void Link::on_closed(const Status& why) {
  end_failed_handshake();
  connection_.reset();
  if (up_) {
    up_ = false;
    immediate_dials_left_ = kImmediateDials;
    context_.stats.links_up.fetch_sub(1, std::memory_order_relaxed);
    context_.stats.links_broken.fetch_add(1, std::memory_order_relaxed);
    warn("a connection to another member broke, dialling again", why.message());
    events_.on_link_down(peer_, lane_);
    if (!closed_) dial();
  } else if (next_endpoint_ < endpoints_.size()) {
    skip_endpoint(why.message());
  } else if (why.code() == Code::kFailedPrecondition) {
    immediate_dials_left_ = 0;
    if (why.message() != last_logged_) {
      last_logged_ = why.message();
      warn("another member refuses this one; check the cluster token, names and peer URLs", why.message());
    }
    retry_after(context_.options.refused_retry);
  } else if (immediate_dials_left_ > 1) {
    --immediate_dials_left_;
    dial();
  } else {
    dial_failed("hung up during the handshake: " + why.message(), false);
  }
}

}  // namespace rallypoint::server
