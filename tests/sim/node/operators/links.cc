#include "tests/sim/node/operators/links.h"

#include <algorithm>

#include "raft/base/reason.h"
#include "tests/sim/node/network.h"

namespace rallypoint::node_sim::operators {

template <class Action>
void Links::reply(Site& site, const ConnectionPtr& connection, Action action) {
  site.world.network->send(connection->to, connection->from, true, [connection, action = std::move(action)] {
    const auto caller = connection->caller.lock();
    if (caller == nullptr) return;
    const auto link = caller->links_.find(connection->hello.to);
    if (link == caller->links_.end() || link->second.connection != connection) return;
    connection->caller_heard_at = caller->site_.world.now();
    action(*caller, link->second);
  });
}

void Links::reset(Site& site, const ConnectionPtr& connection) {
  connection->callee.reset();
  reply(site, connection, [peer = connection->hello.to](Links& caller, Link&) { caller.dial(peer); });
}

template <class Action>
void Links::deliver(NodeId peer, bool is_urgent, Action action) {
  const auto link = links_.find(peer);
  if (link == links_.end() || link->second.process == 0) return;
  auto arrive = [&site = site_, connection = link->second.connection, action = std::move(action)]() mutable {
    const auto callee = connection->callee.lock();
    if (callee == nullptr) return reset(site, connection);
    connection->callee_heard_at = site.world.now();
    action(*callee);
  };
  site_.world.network->send(machine_, link->second.connection->to, is_urgent, std::move(arrive));
}

void Links::start() {
  site_.ports[machine_] = weak_from_this();
  check_silence();
}

void Links::stop(bool has_power) {
  site_.ports[machine_].reset();
  for (const auto& [caller, connection] : inbound_)
    if (has_power) reset(site_, connection);
  site_.world.network->reconnect(machine_);
}

void Links::set_cluster(server::ClusterFacts facts) {
  facts_ = std::move(facts);
  std::erase_if(links_, [&](const auto& link) {
    return !link.second.is_guest &&
           std::ranges::count(facts_.peers, link.first, &server::PeerAddress::id) == 0;
  });
  for (const server::PeerAddress& peer : facts_.peers) {
    if (peer.id == options_.self) continue;
    const auto [link, is_new] = links_.try_emplace(peer.id);
    link->second.endpoints = peer.endpoints;
    link->second.is_guest = false;
    if (is_new) dial(peer.id);
  }
  close_unwelcome();
}

void Links::send(raft::Message message) {
  const NodeId to = message.to;
  const bool is_urgent = raft::is_urgent(message);
  deliver(to, is_urgent, [message = std::move(message)](Links& callee) mutable {
    std::vector<raft::Message> messages;
    messages.push_back(std::move(message));
    callee.handler_.on_messages(std::move(messages));
  });
}

void Links::send_app(NodeId to, uint8_t type, Bytes payload) {
  deliver(to, false, [from = options_.self, type, payload = std::move(payload)](Links& callee) {
    callee.handler_.on_app(from, type, payload);
  });
}

// ---- The caller's side

void Links::dial(NodeId peer) {
  Link& link = links_.at(peer);
  server::Hello hello{.cluster_id = options_.cluster_id,
                      .from = options_.self,
                      .to = peer,
                      .directory = options_.directory,
                      .founding = facts_.founding,
                      .endpoints = facts_.endpoints_of(options_.self),
                      .process = options_.process,
                      .log_end = facts_.log_end};
  const auto caller = inbound_.find(peer);
  const bool has_moved = caller != inbound_.end() && server::tells_new_address(caller->second->hello, facts_);
  const std::vector<server::HostPort>& endpoints =
      has_moved ? caller->second->hello.endpoints : link.endpoints;
  const server::HostPort endpoint = endpoints[link.dials++ % endpoints.size()];
  if (has_moved) site_.world.counters.add("addresses learned from a hello");
  link.process = 0;
  link.connection = std::make_shared<Connection>(
      Connection{std::move(hello), machine_, machine_of(endpoint), weak_from_this()});
  site_.world.network->send(
      machine_, link.connection->to, true, [&site = site_, connection = link.connection, peer, endpoint] {
        const auto callee = site.port_at(endpoint);
        const Greeting greeting = callee == nullptr ? Greeting() : callee->greet(connection);
        reply(site, connection,
              [peer, greeting](Links& caller, Link& one) { caller.on_greeting(one, peer, greeting); });
      });
  dial_after(peer, options_.connect_timeout);
}

void Links::dial_after(NodeId peer, Duration delay) {
  const Instant at = links_.at(peer).dial_at = site_.world.now() + delay;
  site_.world.scheduler.after(delay, [weak = weak_from_this(), peer, at] {
    const auto self = weak.lock();
    if (self == nullptr || !self->links_.contains(peer)) return;
    if (const Link& link = self->links_.at(peer); link.process == 0 && link.dial_at == at) self->dial(peer);
  });
}

void Links::on_greeting(Link& link, NodeId peer, const Greeting& greeting) {
  if (greeting.process != 0) {
    link.process = greeting.process;
    link.was_up = true;
    link.failures = 0;
    return close_unwelcome();
  }
  link.connection = nullptr;
  if (!greeting.is_listening && std::exchange(link.was_up, false)) handler_.on_peer_lost(peer);
  if (greeting.reject && greeting.reject->reason == server::RejectReason::kRemoved)
    handler_.on_removed(peer);
  else if (greeting.reject)
    handler_.on_refused();
  if (greeting.reject && greeting.reject->reason != server::RejectReason::kBusy)
    return dial_after(peer, options_.refused_retry);
  link.failures = std::min(link.failures + 1, 6);
  dial_after(peer, Duration::millis(15 << link.failures));
}

void Links::check_silence() {
  const Instant heard_by = site_.world.now() - options_.silence_max;
  for (const auto& [peer, link] : links_) {
    if (link.process != 0 && link.connection->caller_heard_at < heard_by) dial(peer);
    deliver(peer, true, [connection = link.connection](Links& callee) {
      reply(callee.site_, connection, [](Links&, Link&) {});
    });
  }
  for (const auto& [caller, connection] : std::map(inbound_))
    if (connection->callee_heard_at < heard_by) close(caller);
  site_.world.scheduler.after(options_.keepalive_interval, [weak = weak_from_this()] {
    if (const auto self = weak.lock()) self->check_silence();
  });
}

// ---- The callee's side

std::optional<server::Reject> Links::judge(const server::Hello& hello) const {
  const auto link = links_.find(hello.from);
  return server::judge_hello(hello, {options_.cluster_id, options_.self, facts_.founding, facts_.removed,
                                     link == links_.end() ? 0 : link->second.process});
}

Links::Greeting Links::greet(const ConnectionPtr& connection) {
  using Reason = server::RejectReason;
  const server::Hello& hello = connection->hello;
  if (const auto reject = judge(hello)) {
    const bool has_identity = options_.cluster_id != 0;
    if (!has_identity || reject->reason == Reason::kWrongCluster || reject->reason == Reason::kFoundedTwice)
      handler_.on_stranger(hello);
    if (has_identity) site_.world.counters.add("hellos refused");
    return {true, has_identity ? reject : std::nullopt};
  }
  connection->callee = weak_from_this();
  connection->callee_heard_at = site_.world.now();
  if (const ConnectionPtr old = std::exchange(inbound_[hello.from], connection)) reset(site_, old);
  if (!links_.contains(hello.from) && !hello.endpoints.empty()) {
    Link& guest = links_[hello.from];
    guest.endpoints = hello.endpoints;
    guest.is_guest = true;
  }
  if (const auto link = links_.find(hello.from); link != links_.end() && link->second.connection == nullptr)
    dial(hello.from);
  return {true, {}, options_.process};
}

void Links::close_unwelcome() {
  for (const auto& [caller, connection] : std::map(inbound_))
    if (judge(connection->hello)) close(caller);
}

void Links::close(NodeId caller) {
  reset(site_, inbound_.extract(caller).mapped());
  if (const auto link = links_.find(caller); link != links_.end() && link->second.is_guest)
    links_.erase(link);
}

}  // namespace rallypoint::node_sim::operators
