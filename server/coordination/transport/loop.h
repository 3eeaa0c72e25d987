// Transport::Loop: the peer loop. Owns every link, every accepted connection and the mailbox from other threads.
#pragma once

#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/steady_timer.hpp>

#include <algorithm>
#include <array>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <unordered_map>
#include <vector>

#include "server/common/threads/loop_executor.h"
#include "server/coordination/transport/inbound.h"
#include "server/coordination/transport/link.h"
#include "server/coordination/transport/transport.h"

namespace rallypoint::server {

class Transport::Loop final : public Link::Events, public Inbound::Events {
 public:
  Loop(TransportOptions options, TransportHandler& handler, LoopExecutor* shared);
  ~Loop();

  // Any thread (listen, start, stop: the owner's).
  Status listen();
  [[nodiscard]] std::vector<HostPort> listening() const;
  void start();
  void stop();
  void set_cluster(ClusterFacts facts);
  void send(std::vector<raft::Message>&& messages);
  void send_app(NodeId to, uint8_t type, Bytes payload, bool is_urgent);
  [[nodiscard]] const TransportStats& stats() const { return stats_; }

 private:
  struct Acceptor {
    explicit Acceptor(boost::asio::io_context& io) : socket(io), retry_timer(io) {}
    boost::asio::ip::tcp::acceptor socket;
    boost::asio::steady_timer retry_timer;  ///< Not shared: setting a timer wakes those that wait for it.
    HandshakeRules tls;                     ///< It has no context on a plain port.
  };
  struct Peer {
    std::array<std::shared_ptr<Link>, kLanes> links;
    bool lost_told = false;
    bool up_told = false;
    bool is_guest = false;  ///< not among the facts' peers; known by its hello, for as long as it is connected
  };
  struct App {
    NodeId to;
    uint8_t type = 0;
    Bytes payload;
    bool is_urgent = false;
  };

  void wake(bool was_empty);
  void drain_mailbox();
  void enqueue(const raft::Message& message);
  void enqueue(const App& app);
  /// The connection that carries this lane to the peer now, or null.
  [[nodiscard]] PeerConnection* way_to(NodeId to, Lane lane) const;
  void mark_dirty(PeerConnection& connection);

  void apply_facts(ClusterFacts facts);
  void look_up_own_name();
  void apply_peers();
  /// The hello with which a connected peer has told a new address, or null.
  [[nodiscard]] const Hello* find_move_of(NodeId peer) const;
  Peer& add_peer(const PeerAddress& address);
  std::unordered_map<NodeId, Peer>::iterator drop_peer(std::unordered_map<NodeId, Peer>::iterator peer);
  [[nodiscard]] bool is_connected_to_us(NodeId peer) const;
  void on_link_up(NodeId peer, Lane lane) override;
  void on_link_down(NodeId peer, Lane lane) override;
  void on_link_refused(NodeId peer, Lane lane) override;
  void on_link_removed(NodeId peer) override { context_.handler.on_removed(peer); }

  Status listen_on(const HostPort& text);
  Status bind(const boost::asio::ip::tcp::endpoint& endpoint, bool is_ipv6_only = false);
  void accept(Acceptor& acceptor);
  void secure(boost::asio::ip::tcp::socket socket, const HandshakeRules& tls);
  void on_accepted(net::Stream stream);
  /// Room for one more: by ending the oldest stranger, if need be.
  bool make_room_for_inbound();
  void remove_later(Inbound& inbound);
  void on_inbound_hello(Inbound& inbound) override;
  void on_inbound_closed(Inbound& inbound, const Status& why) override;
  [[nodiscard]] uint64_t process_at_url_of(const Hello& caller) const override;
  void close_unwelcome();
  void log_rejected(const std::string& line);

  void schedule_round();
  void round();

  const TransportOptions options_;
  TransportStats stats_;
  std::unique_ptr<LoopExecutor> own_executor_;  ///< none if they are shared
  LoopExecutor& executor_;
  boost::asio::io_context& io_{executor_.context()};
  boost::asio::executor_work_guard<boost::asio::io_context::executor_type> work_{io_.get_executor()};
  LoopContext context_;
  /// Its descriptors count against the share of the peer port (raft/base/descriptor_shares.h).
  Handshaker accept_handshaker_{{.pending_max = std::max<size_t>(options_.inbound_connections_max / 2, 1)}};
  boost::asio::steady_timer round_timer_{io_};
  net::Resolver own_name_resolver_{io_};
  std::string own_name_;
  std::vector<std::unique_ptr<Acceptor>> acceptors_;
  std::unordered_map<NodeId, Peer> peers_;
  std::vector<std::shared_ptr<Inbound>> inbound_;  ///< oldest first
  LogLimiter rejected_limiter_;
  std::thread thread_;
  bool stopped_ = false;  ///< owner's thread

  std::mutex mutex_;  ///< guards what follows
  std::vector<raft::Message> mailbox_;
  std::vector<App> app_mailbox_;

  // Scratch of drain_mailbox(), kept for its memory.
  std::vector<raft::Message> draining_;
  std::vector<App> app_draining_;
  std::vector<std::shared_ptr<PeerConnection>> dirty_;
  std::string head_;
  std::vector<Bytes> payloads_;
};

}  // namespace rallypoint::server
