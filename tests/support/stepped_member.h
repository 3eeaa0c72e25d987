// SteppedMember: a whole member and its sockets on the test's own thread. Nothing happens but what the test
// lets happen, one event at a time, so it can do something between any two of them, and a run repeats itself.
//
// The node is real (node_loop_support.h), and so are the net loop, its sessions and the kernel's sockets.
#pragma once

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "rendezvous/methods.h"
#include "rendezvous/store.pb.h"
#include "server/clients/client_port/http_server.h"
#include "server/clients/rpc/net_loop.h"
#include "server/training/tcpstore/listen.h"
#include "storage/etcd_api/rpc.pb.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {

class SteppedMember final : public Backend {
 public:
  explicit SteppedMember(HttpLimits limits) {
    limits.clock_ticks = false;  // settle() would not wait for a connection that pauses
    node().quick_disk = true;
    EXPECT_TRUE(nodes_.settle());
    Options options;
    options.listen_client_urls = {{"http", "127.0.0.1", 0}};
    options.listen_tcpstore_urls = {{"job", {"tcp", "127.0.0.1", 0}, "auto"},
                                    {"job", {"tcp", "127.0.0.1", 0}, "2.1"}};
    server_ = std::make_unique<HttpServer>(options, *this, limits, &executor_);
    for (const Status& status : {server_->listen(), tcpstore::listen(*server_, options)})
      EXPECT_TRUE(status.is_ok()) << status;
    for (const std::string& address : server_->addresses())
      ports_.push_back(static_cast<uint16_t>(std::stoi(address.substr(address.rfind(':') + 1))));
    server_->start();
  }
  ~SteppedMember() override { server_->stop(); }

  // Of the server.
  void submit(std::vector<Request>&& requests) override {
    node().post(std::move(requests));
    if (answers_at_once) step_node();
  }
  [[nodiscard]] ClusterView cluster_view() const override { return nodes_.nodes.front()->loop->view(); }
  [[nodiscard]] uint64_t cluster_id() const override { return 77; }

  /// One event of the sockets: a connection, some bytes, a piece of posted work. False = there is none.
  bool step_sockets() {
    executor_.context().restart();
    return executor_.context().poll_one() != 0;
  }
  /// The node takes what it was given, and answers. So much time passes that three steps answer everything,
  /// polls as well.
  void step_node() {
    nodes_.clock.now = nodes_.clock.now + Duration::millis(4);
    nodes_.step();
  }
  /// Events of the sockets until there are no more; how many there were.
  size_t run_sockets() {
    size_t events = 0;
    while (step_sockets()) ++events;
    return events;
  }
  /// Until nothing happens any more; how many events of sockets there were.
  size_t settle() {
    size_t events = run_sockets();
    for (size_t more = 1; more != 0; events += more) {
      for (int i = 0; i < 3; ++i) step_node();
      more = run_sockets();
    }
    return events;
  }

  /// Somebody else changes what clients watch: the key `w` of v2, v3 and the worker store.
  void write_watched_key(size_t bytes) {
    const std::string value(bytes, 'x');
    node().put("/w", value);
    etcdserverpb::PutRequest put;
    put.set_key("w");
    put.set_value(value);
    node().ask(V3Write{{}, V3WriteKind::kPut, Bytes(put.SerializeAsString()), {}, {}});
    ask_store(v1::STORE_SET, "w", "x");
  }
  /// So that it can be waited for.
  void delete_watched_key() {
    ask_store(v1::STORE_DELETE, "w");
    step_node();
    node().answers.by_token.clear();
  }

  [[nodiscard]] uint64_t connections() const { return server_->counters().connections; }
  [[nodiscard]] uint16_t http_port() const { return ports_[0]; }
  [[nodiscard]] uint16_t tcpstore_port() const { return ports_[1]; }
  [[nodiscard]] uint16_t old_tcpstore_port() const { return ports_[2]; }  ///< of the dialect 2.1
  [[nodiscard]] boost::asio::io_context& context() { return executor_.context(); }
  TestNode& node() { return *nodes_.nodes.front(); }

  bool answers_at_once = false;  ///< before submit() returns

 private:
  void ask_store(v1::StoreOperation operation, const std::string& key, const std::string& value = "") {
    v1::StoreRequest request;
    request.set_run("job");
    request.set_operation(operation);
    request.add_keys(key);
    if (!value.empty()) request.add_values(value);
    node().ask(RallyCall{{}, rendezvous::Kind::kStoreCall, Bytes(request.SerializeAsString()), true, {}});
  }

  TestNodes nodes_{{1}};
  LoopExecutor executor_;
  std::unique_ptr<HttpServer> server_;
  std::vector<uint16_t> ports_;
};

}  // namespace rallypoint::server
