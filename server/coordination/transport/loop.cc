#include "server/coordination/transport/loop.h"

#include <algorithm>
#include <boost/asio/ip/v6_only.hpp>
#include <chrono>
#include <ranges>
#include <utility>

#include "client/net/resolver.h"
#include "client/net/unix_socket.h"
#include "raft/base/check.h"
#include "raft/base/option_text.h"
#include "raft/wire.h"
#include "server/common/obs/logging.h"
#include "server/coordination/transport/address.h"

namespace rallypoint::server {

namespace asio = boost::asio;
using asio::ip::tcp;
using boost::system::error_code;

namespace {
constexpr int kListenBacklog = 128;
constexpr auto kAcceptRetry = std::chrono::milliseconds(100);
constexpr Duration kRejectedLogPeriod = Duration::seconds(1);
constexpr Duration kOwnNameRetry = Duration::seconds(2);
}  // namespace

Transport::Loop::Loop(TransportOptions options, TransportHandler& handler, LoopExecutor* shared)
    : options_(std::move(options)),
      own_executor_(shared == nullptr ? std::make_unique<LoopExecutor>() : nullptr),
      executor_(shared == nullptr ? *own_executor_ : *shared),
      context_{io_, options_, handler, stats_, 0, Duration::micros(options_.keepalive_interval.us / 4)} {
  const Status valid = options_.validate();
  RALLY_CHECK(valid.is_ok(), "status", valid);
}

Transport::Loop::~Loop() { stop(); }

// ---- from other threads ---------------------------------------------------------------------------------------

void Transport::Loop::start() {
  for (const auto& acceptor : acceptors_) accept(*acceptor);
  schedule_round();
  if (own_executor_) thread_ = std::thread([this] { io_.run(); });
}

void Transport::Loop::stop() {
  if (std::exchange(stopped_, true)) return;
  if (own_executor_) io_.stop();
  if (thread_.joinable()) thread_.join();
  own_name_resolver_.cancel();
  accept_handshaker_.stop();
  context_.dial_handshaker.stop();
  for (auto& acceptor : acceptors_) {
    error_code ignored;
    acceptor->socket.close(ignored);
    acceptor->retry_timer.cancel();
  }
  for (auto& [id, peer] : peers_) {
    for (auto& link : peer.links) link->close();
  }
  for (auto& inbound : inbound_) inbound->close();
}

void Transport::Loop::set_cluster(ClusterFacts facts) {
  executor_.post([this, facts = std::move(facts)]() mutable { apply_facts(std::move(facts)); });
}

void Transport::Loop::wake(bool was_empty) {
  if (was_empty) executor_.post([this] { drain_mailbox(); });
}

void Transport::Loop::send(std::vector<raft::Message>&& messages) {
  if (messages.empty()) return;
  bool was_empty = false;
  size_t dropped = 0;
  {
    std::lock_guard lock(mutex_);
    was_empty = mailbox_.empty() && app_mailbox_.empty();
    if (mailbox_.empty()) {
      mailbox_ = std::move(messages);
    } else if (mailbox_.size() + messages.size() <= options_.mailbox_messages_max) {
      std::move(messages.begin(), messages.end(), std::back_inserter(mailbox_));
    } else {
      dropped = messages.size();
    }
  }
  messages.clear();
  if (dropped > 0) stats_.dropped_messages.fetch_add(dropped, std::memory_order_relaxed);
  wake(was_empty);
}

void Transport::Loop::send_app(NodeId to, uint8_t type, Bytes payload, bool is_urgent) {
  bool was_empty = false;
  {
    std::lock_guard lock(mutex_);
    was_empty = mailbox_.empty() && app_mailbox_.empty();
    if (app_mailbox_.size() < options_.mailbox_messages_max) {
      app_mailbox_.push_back({to, type, std::move(payload), is_urgent});
    } else {
      stats_.dropped_app.fetch_add(1, std::memory_order_relaxed);
    }
  }
  wake(was_empty);
}

// ---- sending --------------------------------------------------------------------------------------------------

void Transport::Loop::drain_mailbox() {
  {
    std::lock_guard lock(mutex_);
    std::swap(mailbox_, draining_);
    std::swap(app_mailbox_, app_draining_);
  }
  for (const raft::Message& message : draining_) enqueue(message);
  for (const App& app : app_draining_) enqueue(app);
  draining_.clear();
  app_draining_.clear();
  // Each connection makes one write for all that waited.
  for (const auto& connection : dirty_) connection->flush();
  dirty_.clear();
}

PeerConnection* Transport::Loop::way_to(NodeId to, Lane lane) const {
  const auto peer = peers_.find(to);
  if (peer == peers_.end()) return nullptr;
  const Link& link = *peer->second.links[static_cast<size_t>(lane)];
  if (link.is_up() || !link.is_barred()) return link.connection();
  for (const auto& one : inbound_)
    if (one->is_greeted() && one->peer() == to && one->lane() == lane && one->hello().takes_answers) return &one->connection();
  return nullptr;
}

void Transport::Loop::mark_dirty(PeerConnection& connection) {
  if (std::ranges::none_of(dirty_, [&](const auto& one) { return one.get() == &connection; })) dirty_.push_back(connection.shared_from_this());
}

void Transport::Loop::enqueue(const raft::Message& message) {
  PeerConnection* way = way_to(message.to, is_urgent(message) ? Lane::kUrgent : Lane::kBulk);
  bool taken = false;
  if (way != nullptr) {
    head_.clear();
    payloads_.clear();
    raft::encode(message, head_, payloads_);
    size_t bytes = head_.size();
    for (const Bytes& payload : payloads_) bytes += payload.size();
    // The receiver would end the connection for a larger one.
    taken = bytes <= options_.frame_bytes_max && way->enqueue(FrameType::kRaft, head_, payloads_);
    payloads_.clear();
  }
  if (taken) {
    mark_dirty(*way);
  } else {
    stats_.dropped_messages.fetch_add(1, std::memory_order_relaxed);
    stats_.of(message.to).dropped.fetch_add(1, std::memory_order_relaxed);
  }
}

void Transport::Loop::enqueue(const App& app) {
  PeerConnection* way = way_to(app.to, app.is_urgent ? Lane::kUrgent : Lane::kBulk);
  const char type = static_cast<char>(app.type);
  const std::span<const Bytes> payload(&app.payload, app.payload.empty() ? 0 : 1);
  if (way != nullptr && app.payload.size() < options_.frame_bytes_max &&
      way->enqueue(FrameType::kApp, {&type, 1}, payload)) {
    mark_dirty(*way);
  } else {
    stats_.dropped_app.fetch_add(1, std::memory_order_relaxed);
  }
}

// ---- peers ----------------------------------------------------------------------------------------------------

void Transport::Loop::apply_facts(ClusterFacts facts) {
  context_.facts = std::move(facts);
  if (context_.first_endpoints.empty()) context_.first_endpoints = context_.facts.endpoints_of(options_.self);
  look_up_own_name();
  apply_peers();
  close_unwelcome();
}

/// A machine usually knows its own new address before DNS tells it to the others. Kubernetes writes it into /etc/hosts.
void Transport::Loop::look_up_own_name() {
  const auto self = std::ranges::find(context_.facts.peers, options_.self, &PeerAddress::id);
  if (self == context_.facts.peers.end() || self->endpoints.empty()) return;
  const Result<SplitAddress> address = split_address(without_tls(self->endpoints.front()));
  if (!address.is_ok() || numeric_endpoint(*address) || std::exchange(own_name_, address->host) == address->host) return;
  own_name_resolver_.resolve(address->host, address->port, [this](const Result<net::Addresses>& found) {
    context_.own_addresses.clear();
    for (const tcp::endpoint& one : found.is_ok() ? *found : net::Addresses()) context_.own_addresses.push_back(one.address());
    for (auto& [id, peer] : peers_)
      if (!is_connected_to_us(id))
        for (auto& link : peer.links) link->greet_again_if_at_own_url();
  });
}

/// A peer that is no longer accepted dials again, and then gets the refusal.
void Transport::Loop::close_unwelcome() {
  const auto all = inbound_;
  for (const auto& inbound : all) {
    if (!inbound->is_greeted() || inbound->is_welcome()) continue;
    inbound->close();
    remove_later(*inbound);
  }
}

void Transport::Loop::apply_peers() {
  const std::vector<PeerAddress>& peers = context_.facts.peers;
  for (auto it = peers_.begin(); it != peers_.end();) {
    const bool is_member = std::any_of(peers.begin(), peers.end(), [&](const auto& peer) { return peer.id == it->first; });
    if (is_member) it->second.is_guest = false;
    it = is_member || it->second.is_guest ? std::next(it) : drop_peer(it);
  }
  for (const PeerAddress& address : peers) {
    if (address.id == options_.self || address.id.is_zero()) continue;
    const Hello* move = find_move_of(address.id);
    add_peer({address.id, move != nullptr ? move->endpoints : address.endpoints});
  }
}

const Hello* Transport::Loop::find_move_of(NodeId peer) const {
  for (const auto& one : std::views::reverse(inbound_))
    if (one->is_greeted() && one->peer() == peer && tells_new_address(one->hello(), context_.facts)) return &one->hello();
  return nullptr;
}

Transport::Loop::Peer& Transport::Loop::add_peer(const PeerAddress& address) {
  Peer& peer = peers_[address.id];
  for (Lane lane : {Lane::kUrgent, Lane::kBulk}) {
    auto& link = peer.links[static_cast<size_t>(lane)];
    if (!link) link = std::make_shared<Link>(context_, address.id, lane, *this);
    link->set_endpoints(address.endpoints);
  }
  return peer;
}

std::unordered_map<NodeId, Transport::Loop::Peer>::iterator Transport::Loop::drop_peer(std::unordered_map<NodeId, Peer>::iterator peer) {
  for (auto& link : peer->second.links) {
    if (link->is_up()) stats_.links_up.fetch_sub(1, std::memory_order_relaxed);
    link->close();
  }
  if (peer->second.up_told) stats_.of(peer->first).is_connected = false;
  return peers_.erase(peer);
}

bool Transport::Loop::is_connected_to_us(NodeId peer) const {
  return std::any_of(inbound_.begin(), inbound_.end(), [&](const auto& one) { return one->is_greeted() && one->peer() == peer; });
}

/// A process that was left running at a former URL must not keep out the one that has moved.
uint64_t Transport::Loop::process_at_url_of(const Hello& caller) const {
  const auto peer = peers_.find(caller.from);
  if (peer == peers_.end()) return 0;
  const Link& link = *peer->second.links[static_cast<size_t>(Lane::kUrgent)];
  if (tells_new_address(caller, context_.facts)) return std::ranges::contains(caller.endpoints, link.endpoint()) ? link.process() : 0;
  const Hello* move = find_move_of(caller.from);
  return move != nullptr ? move->process : link.process();
}

void Transport::Loop::on_link_up(NodeId id, Lane) {
  executor_.post([this] { close_unwelcome(); });  // Later, because closing may drop the link that calls.
  const auto it = peers_.find(id);
  if (it == peers_.end()) return;
  Peer& peer = it->second;
  peer.lost_told = false;
  const bool all = std::all_of(peer.links.begin(), peer.links.end(), [](const auto& link) { return link->is_up(); });
  if (!all || std::exchange(peer.up_told, true)) return;
  stats_.of(id).is_connected = true;
  context_.handler.on_peer_up(id);
}

void Transport::Loop::on_link_down(NodeId id, Lane) {
  const auto it = peers_.find(id);
  if (it != peers_.end() && std::exchange(it->second.up_told, false)) {
    stats_.of(id).is_connected = false;
    ++stats_.of(id).disconnections;
  }
}

void Transport::Loop::on_link_refused(NodeId id, Lane) {
  const auto it = peers_.find(id);
  if (it == peers_.end() || std::exchange(it->second.lost_told, true)) return;
  log_warning("another member is down: its connection broke and its port refuses a new one", {{"peer", id_text(id)}});
  context_.handler.on_peer_lost(id);
}

// ---- accepting ------------------------------------------------------------------------------------------------

Status Transport::Loop::bind(const tcp::endpoint& endpoint, bool is_ipv6_only) {
  auto acceptor = std::make_unique<Acceptor>(io_);
  error_code error;
  acceptor->socket.open(endpoint.protocol(), error);
  if (!error) acceptor->socket.set_option(asio::socket_base::reuse_address(true), error);
  if (!error && is_ipv6_only) acceptor->socket.set_option(asio::ip::v6_only(true), error);
  if (!error) acceptor->socket.bind(endpoint, error);
  if (!error) acceptor->socket.listen(kListenBacklog, error);
  if (error) {
    return Status::unavailable("can not listen for members on " + to_text(endpoint) + ": " + error.message());
  }
  acceptors_.push_back(std::move(acceptor));
  return Status::ok();
}

Status Transport::Loop::listen() {
  for (const HostPort& text : options_.listen) {
    const HostPort plain = without_tls(text);
    const bool is_tls = plain != text;
    const bool is_mixed = std::any_of(options_.listen.begin(), options_.listen.end(),
                                      [&](const HostPort& other) { return other != text && without_tls(other) == plain; });
    if (is_mixed && !is_tls) continue;
    RALLY_CHECK(!is_tls || options_.tls.from_peers != nullptr);
    const size_t first = acceptors_.size();
    RALLY_RETURN_IF_ERROR(listen_on(plain));
    for (size_t i = first; is_tls && i < acceptors_.size(); ++i)
      acceptors_[i]->tls = {.context = options_.tls.from_peers, .allows_plain = is_mixed, .checks_address = options_.tls.checks_peer_addresses};
  }
  // 0.0.0.0 includes IPv6, as in etcd. This comes last and may fail: the machine may lack IPv6, or another URL may have that port.
  for (size_t i = 0, named = acceptors_.size(); i < named; ++i) {
    if (net::unix_url_of(acceptors_[i]->socket.native_handle())) continue;
    const tcp::endpoint own = acceptors_[i]->socket.local_endpoint();
    if (own.address() == asio::ip::address_v4::any() && bind({tcp::v6(), own.port()}, true).is_ok()) acceptors_.back()->tls = acceptors_[i]->tls;
  }
  return Status::ok();
}

Status Transport::Loop::listen_on(const HostPort& text) {
  if (const auto path = option_text::parse_unix_url(text)) {
    auto acceptor = std::make_unique<Acceptor>(io_);
    RALLY_RETURN_IF_ERROR(net::listen_unix(acceptor->socket, *path, kListenBacklog));
    acceptors_.push_back(std::move(acceptor));
    return Status::ok();
  }
  Result<SplitAddress> address = split_address(text);
  if (!address.is_ok()) return address.status();
  if (const auto endpoint = numeric_endpoint(*address)) return bind(*endpoint);
  const auto results = net::resolve_blocking(address->host, address->port);
  if (!results.is_ok()) return Status::unavailable("can not resolve peer address " + text + ": " + results.status().message());
  // A name like localhost may have an IPv6 address on a host without IPv6: one that works is enough.
  Status last = Status::unavailable("peer address " + text + " has no address");
  bool bound = false;
  for (const auto& result : *results) {
    last = bind(result);
    bound = bound || last.is_ok();
  }
  return bound ? Status::ok() : last;
}

std::vector<HostPort> Transport::Loop::listening() const {
  std::vector<HostPort> all;
  for (const auto& acceptor : acceptors_) {
    error_code error;
    const auto endpoint = acceptor->socket.local_endpoint(error);
    if (!error) all.push_back(net::unix_url_of(acceptor->socket.native_handle()).value_or(to_text(endpoint)));
  }
  return all;
}

void Transport::Loop::accept(Acceptor& acceptor) {
  acceptor.socket.async_accept(io_, [this, &acceptor](const error_code& error, tcp::socket socket) {
    if (!error) {
      secure(std::move(socket), acceptor.tls);
      accept(acceptor);
    } else if (error != asio::error::operation_aborted) {
      // Out of file descriptors, most likely: it would fail again at once.
      log_rejected("can not accept a connection: " + error.message());
      acceptor.retry_timer.expires_after(kAcceptRetry);
      acceptor.retry_timer.async_wait([this, &acceptor](const error_code& cancelled) {
        if (!cancelled) accept(acceptor);
      });
    }
  });
}

void Transport::Loop::secure(tcp::socket socket, const HandshakeRules& tls) {
  if (!tls.context) return on_accepted(net::Stream(std::move(socket)));
  accept_handshaker_.run(std::move(socket), tls, [this](Result<net::Stream> stream) {
    if (stream.is_ok()) return on_accepted(std::move(*stream));
    stats_.rejected.fetch_add(1, std::memory_order_relaxed);
  });
}

void Transport::Loop::on_accepted(net::Stream stream) {
  if (!make_room_for_inbound()) {
    stats_.rejected.fetch_add(1, std::memory_order_relaxed);
    log_rejected("refused a connection: all " + std::to_string(options_.inbound_connections_max) +
                 " are taken by members");
    return;
  }
  inbound_.push_back(std::make_shared<Inbound>(context_, std::move(stream), *this));
  stats_.inbound.store(inbound_.size(), std::memory_order_relaxed);
  inbound_.back()->start();
}

bool Transport::Loop::make_room_for_inbound() {
  if (inbound_.size() < options_.inbound_connections_max) return true;
  const auto it = std::find_if(inbound_.begin(), inbound_.end(), [](const auto& one) { return !one->is_greeted(); });
  if (it == inbound_.end()) return false;
  stats_.rejected.fetch_add(1, std::memory_order_relaxed);
  log_rejected("ended the connection from " + (*it)->remote() + ", which had not said hello, for a newer one");
  (*it)->close();
  remove_later(**it);
  return true;
}

void Transport::Loop::remove_later(Inbound& inbound) {
  const auto it = std::find_if(inbound_.begin(), inbound_.end(), [&](const auto& one) { return one.get() == &inbound; });
  if (it == inbound_.end()) return;
  // It may be in one of its own functions just now.
  executor_.post([keep = std::move(*it)] {});
  inbound_.erase(it);
  if (const auto guest = peers_.find(inbound.peer()); guest != peers_.end() && guest->second.is_guest && !is_connected_to_us(guest->first))
    drop_peer(guest);
  if (inbound.is_greeted()) apply_peers();  // An address that it has told ends with its connection.
  stats_.inbound.store(inbound_.size(), std::memory_order_relaxed);
}

void Transport::Loop::on_inbound_hello(Inbound& inbound) {
  const Hello& hello = inbound.hello();
  apply_peers();
  if (const auto peer = peers_.find(hello.from); peer != peers_.end()) {
    for (const auto& link : peer->second.links) {
      if (link->is_up() && link->process() != hello.process && tells_new_address(hello, context_.facts))
        link->reconnect("the member has moved, and another process runs at its former URL");
      // A member that has come back is spoken to again at once: until then it would hear no vote, and if the leader died
      // right now, nobody could be elected before the back-off ends.
      link->dial_now(inbound.remote(), hello.is_at_own_url);
    }
  } else if (!hello.endpoints.empty()) {
    // One that is not known here may be known to all the others, and lead them: whoever was away learns of it only from
    // the log that it brings, and it brings more only when it is answered.
    add_peer({hello.from, hello.endpoints}).is_guest = true;
  }
  // The peer dials a lane again only after it gave the old connection up, whatever that one looks like from here.
  const auto old = std::find_if(inbound_.begin(), inbound_.end(), [&](const auto& one) {
    return one.get() != &inbound && one->is_greeted() && one->peer() == inbound.peer() && one->lane() == inbound.lane();
  });
  if (old == inbound_.end()) return;
  (*old)->close();
  remove_later(**old);
}

void Transport::Loop::on_inbound_closed(Inbound& inbound, const Status& why) {
  // Others have just left: peers tell about that on their side, and port probes are nobody's business.
  if (why.code() == Code::kInvalidArgument || why.code() == Code::kDeadlineExceeded) {
    stats_.rejected.fetch_add(1, std::memory_order_relaxed);
    log_rejected("ended the connection from " + inbound.remote() + ": " + why.message());
  }
  remove_later(inbound);
}

void Transport::Loop::log_rejected(const std::string& line) {
  uint64_t suppressed = 0;
  if (!rejected_limiter_.allow(context_.now, context_.rounds(kRejectedLogPeriod), suppressed)) return;
  log_warning(suppressed == 0 ? line : line + " (and " + std::to_string(suppressed) + " more like this)");
}

// ---- housekeeping ---------------------------------------------------------------------------------------------

void Transport::Loop::schedule_round() {
  round_timer_.expires_after(std::chrono::microseconds(context_.round.us));
  round_timer_.async_wait([this](const error_code& error) {
    if (!error) round();
  });
}

void Transport::Loop::round() {
  ++context_.now;
  for (auto& [id, peer] : peers_) {
    for (auto& link : peer.links) link->tick();
  }
  const auto is_unheard = [this](const auto& peer) { return !is_connected_to_us(peer.first); };
  if (context_.now % context_.rounds(kOwnNameRetry) == 0 && std::ranges::any_of(peers_, is_unheard)) {
    own_name_.clear();
    look_up_own_name();
  }
  const auto all = inbound_;  // a tick may remove its connection
  for (const auto& inbound : all) inbound->tick();
  schedule_round();
}

}  // namespace rallypoint::server
