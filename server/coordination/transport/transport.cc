#include "server/coordination/transport/transport.h"

#include <algorithm>

#include "server/coordination/transport/address.h"
#include "server/coordination/transport/loop.h"

namespace rallypoint::server {
namespace {

bool has_endpoint_beyond(const std::vector<HostPort>& endpoints, const std::vector<HostPort>& known) {
  return std::ranges::any_of(endpoints, [&](const HostPort& one) { return !std::ranges::contains(known, one); });
}

}  // namespace

std::vector<HostPort> ClusterFacts::endpoints_of(NodeId member) const {
  const auto peer = std::ranges::find(peers, member, &PeerAddress::id);
  return peer == peers.end() ? std::vector<HostPort>() : peer->endpoints;
}

bool tells_new_address(const Hello& hello, const ClusterFacts& facts) {
  // The log that ends later has all committed entries of the other one (Raft thesis 3.6.1).
  const std::vector<HostPort> known = facts.endpoints_of(hello.from);
  return facts.log_end < hello.log_end && !known.empty() && has_endpoint_beyond(hello.endpoints, known);
}

bool needs_answers(const TransportOptions& options, const std::vector<HostPort>& first_endpoints, const ClusterFacts& facts) {
  const auto has_tls = [](const HostPort& endpoint) { return without_tls(endpoint) != endpoint; };
  const auto is_unlike_own_port = [&](const HostPort& endpoint) { return !std::ranges::contains(options.listen, has_tls(endpoint), has_tls); };
  return has_endpoint_beyond(facts.endpoints_of(options.self), first_endpoints) ||
         std::ranges::any_of(facts.peers, [&](const PeerAddress& peer) { return std::ranges::any_of(peer.endpoints, is_unlike_own_port); });
}

Status TransportOptions::validate() const {
  const auto require = [](bool fine, const char* what) {
    return fine ? Status::ok() : Status::invalid_argument(std::string("transport options: ") + what);
  };
  RALLY_RETURN_IF_ERROR(require(!self.is_zero(), "self must not be 0"));
  RALLY_RETURN_IF_ERROR(require(hello_bytes_max >= 128, "hello_bytes_max must be at least 128"));
  RALLY_RETURN_IF_ERROR(require(frame_bytes_max >= 4096 && frame_bytes_max <= (1u << 30),
                                "frame_bytes_max must lie between 4 KiB and 1 GiB"));
  RALLY_RETURN_IF_ERROR(require(queue_bytes_max > 0, "queue_bytes_max must not be 0"));
  RALLY_RETURN_IF_ERROR(require(queue_frames_max > 0, "queue_frames_max must not be 0"));
  RALLY_RETURN_IF_ERROR(require(mailbox_messages_max > 0, "mailbox_messages_max must not be 0"));
  RALLY_RETURN_IF_ERROR(require(inbound_connections_max > 0, "inbound_connections_max must not be 0"));
  RALLY_RETURN_IF_ERROR(require(keepalive_interval.us >= 4000, "keepalive_interval must be at least 4 ms"));
  RALLY_RETURN_IF_ERROR(require(silence_max.us >= 2 * keepalive_interval.us,
                                "silence_max must be at least two keepalive_intervals"));
  RALLY_RETURN_IF_ERROR(require(handshake_timeout.us > 0, "handshake_timeout must be above 0"));
  RALLY_RETURN_IF_ERROR(require(connect_timeout.us > 0, "connect_timeout must be above 0"));
  return require(refused_retry.us > 0, "refused_retry must be above 0");
}

Transport::Transport(TransportOptions options, TransportHandler& handler, LoopExecutor* shared)
    : loop_(std::make_unique<Loop>(std::move(options), handler, shared)) {}
Transport::~Transport() = default;

Status Transport::listen() { return loop_->listen(); }
std::vector<HostPort> Transport::listening() const { return loop_->listening(); }
void Transport::start() { loop_->start(); }
void Transport::stop() { loop_->stop(); }
void Transport::set_cluster(ClusterFacts facts) { loop_->set_cluster(std::move(facts)); }
void Transport::send(std::vector<raft::Message>&& messages) { loop_->send(std::move(messages)); }
void Transport::send_app(NodeId to, uint8_t type, Bytes payload, bool is_urgent) { loop_->send_app(to, type, std::move(payload), is_urgent); }
const TransportStats& Transport::stats() const { return loop_->stats(); }

}  // namespace rallypoint::server
