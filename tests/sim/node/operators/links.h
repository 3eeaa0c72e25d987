// Links: the peer port and the connections of one member, as server/coordination/transport/ keeps them. It
// dials each peer at its registered URLs, or at newer ones that the peer has told, whoever runs there.
// judge_hello() decides about each connection.
// Everything travels over the Network, also refusals and resets. One connection stands for both lanes.
#pragma once

#include <map>
#include <memory>
#include <optional>

#include "server/coordination/transport/transport.h"
#include "tests/sim/node/operators/site.h"

namespace rallypoint::node_sim::operators {

class Links : public std::enable_shared_from_this<Links> {
 public:
  /// Of `options`, it reads the ids and the times. `handler` must outlive this object.
  Links(Site& site, size_t machine, server::TransportOptions options, server::TransportHandler& handler)
      : site_(site), machine_(machine), options_(std::move(options)), handler_(handler) {}

  void start();
  /// Without `power`, the callers are not told.
  void stop(bool has_power);
  void set_cluster(server::ClusterFacts facts);
  void send(raft::Message message);
  void send_app(NodeId to, uint8_t type, Bytes payload);
  [[nodiscard]] std::string answer(std::string_view question) { return handler_.answer(question, false); }

 private:
  struct Connection {
    server::Hello hello;
    size_t from = 0, to = 0;
    std::weak_ptr<Links> caller;
    std::weak_ptr<Links> callee = {};  ///< empty unless that one has accepted it, and keeps it open
    Instant caller_heard_at = {}, callee_heard_at = {};
  };
  using ConnectionPtr = std::shared_ptr<Connection>;
  struct Link {
    std::vector<server::HostPort> endpoints;
    size_t dials = 0;  ///< Each one takes the next endpoint.
    bool is_guest = false;
    ConnectionPtr connection;
    uint64_t process = 0;  ///< of the peer; 0 exactly while the link is down
    bool was_up = false;
    int failures = 0;
    Instant dial_at;  ///< the next try, while it is down
  };
  struct Greeting {
    bool is_listening = false;
    std::optional<server::Reject> reject = {};
    uint64_t process = 0;  ///< 0 unless it is welcome
  };

  void dial(NodeId peer);
  void dial_after(NodeId peer, Duration delay);
  void on_greeting(Link& link, NodeId peer, const Greeting& greeting);
  void check_silence();
  Greeting greet(const ConnectionPtr& connection);
  [[nodiscard]] std::optional<server::Reject> judge(const server::Hello& hello) const;
  void close_unwelcome();
  void close(NodeId caller);
  /// Runs `action(Links&)` at the peer, if the link is up and the message arrives.
  template <class Action>
  void deliver(NodeId peer, bool is_urgent, Action action);
  /// Runs `action(Links&, Link&)` at the caller, if that still uses the connection.
  template <class Action>
  static void reply(Site& site, const ConnectionPtr& connection, Action action);
  static void reset(Site& site, const ConnectionPtr& connection);

  Site& site_;
  const size_t machine_;
  const server::TransportOptions options_;
  server::TransportHandler& handler_;
  server::ClusterFacts facts_;
  std::map<NodeId, Link> links_;
  std::map<NodeId, ConnectionPtr> inbound_;
};

}  // namespace rallypoint::node_sim::operators
