// Thousands of simulated nodes on one thread, each with an HTTP/2 connection of its own (gRPC's protocol), for load only:
// the frames are made by hand, so that the machine's two cores are left to the servers. A node answers the server's PINGs
// and settings; it knows neither deadlines nor another member, and a connection that ends is a failure unless the load
// closed it itself.
#pragma once

#include <google/protobuf/message_lite.h>

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "client/net/tls_stream.h"

struct nghttp2_hd_inflater;

namespace rallypoint::bench {

class Nodes {
 public:
  /// The answer of a call; `failure` is empty if it is one. `tag` is the caller's.
  using OnAnswer = std::function<void(size_t node, uint64_t tag, const std::string& failure, std::string_view message)>;

  /// Node i talks to ports[i % size], with TLS if there is a context.
  Nodes(std::vector<uint16_t> ports, size_t count, std::shared_ptr<net::TlsContext> tls);
  ~Nodes();
  Nodes(const Nodes&) = delete;
  Nodes& operator=(const Nodes&) = delete;

  /// Connects all and waits until each has heard the server's settings. False: not within the time.
  /// At most `window_nodes` nodes connect at a time.
  [[nodiscard]] bool connect(int seconds, size_t window_nodes = 500);
  /// Closes all connections. The next connect() goes to `port`.
  void move_to(uint16_t port);
  void on_answer(OnAnswer handler) { on_answer_ = std::move(handler); }
  void call(size_t node, std::string_view path, const google::protobuf::MessageLite& request, uint64_t tag = 0);
  /// What our client does on a connection that was silent for RendezvousSession::kKeepalive.
  void ping(size_t node);
  void close(size_t node);
  /// Handles what has come; false when nothing came within `patience_ms`.
  bool turn(int patience_ms);
  [[nodiscard]] size_t size() const { return nodes_.size(); }
  [[nodiscard]] uint64_t requests() const { return requests_; }

 private:
  struct Call {
    int32_t stream = 0;
    uint64_t tag = 0;
    std::string body;
  };
  struct Node {
    int fd = -1;
    bool greeted = false;
    bool handshaking = false;
    std::unique_ptr<net::TlsStream> tls;
    bool write_waiting = false;
    int32_t next_stream = 1;
    std::string input, output;
    std::vector<Call> calls;
  };

  void open(size_t index);
  void handshake(size_t index);
  void read(size_t index);
  void flush(size_t index);
  void watch(size_t index, bool write);
  void frame(size_t index, uint8_t type, uint8_t flags, int32_t stream, std::string_view payload);
  void headers(size_t index, int32_t stream, bool end, std::string_view block);
  void finish(size_t index, int32_t stream, const std::string& failure);
  void dropped(size_t index, const std::string& why);

  std::vector<uint16_t> ports_;
  std::vector<Node> nodes_;
  std::shared_ptr<net::TlsContext> tls_;
  OnAnswer on_answer_;
  nghttp2_hd_inflater* inflater_ = nullptr;  ///< for all: their tables are empty by their settings
  int epoll_ = -1;
  size_t greeted_ = 0;
  uint64_t requests_ = 0;
};

}  // namespace rallypoint::bench
