#include "tests/client/support/timeless_member.h"

#include <mutex>

#include "server/clients/client_port/http_server.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::client {
namespace {

constexpr Duration kStep = Duration::millis(10);  ///< a tick of the node

server::Options any_port() {
  server::Options options;
  options.listen_client_urls = {{"http", "127.0.0.1", 0}};
  options.net_threads = 1;
  return options;
}

server::HttpLimits without_clock() {
  server::HttpLimits limits;
  limits.clock_ticks = false;
  return limits;
}

}  // namespace

/// The node does its work on the thread that asks for it, before submit() returns.
struct TimelessMember::Parts final : server::Backend {
  Parts() {
    EXPECT_TRUE(nodes.settle());
    work();
  }
  void submit(std::vector<server::Request>&& requests) override {
    std::lock_guard lock(mutex);
    node.post(std::move(requests));
    work();
  }
  [[nodiscard]] server::ClusterView cluster_view() const override { return node.loop->view(); }
  [[nodiscard]] uint64_t cluster_id() const override { return cluster_view().cluster_id; }

  void pass(Duration time) {
    std::lock_guard lock(mutex);
    for (const Instant until = nodes.clock.now + time; nodes.clock.now < until; work())
      nodes.clock.now = nodes.clock.now + kStep;
  }
  void work() {
    while (node.member->log().has_work() || node.loop->wants_turn()) {
      node.member->log().run_ready();
      node.member->turn();
    }
  }

  std::mutex mutex;
  server::TestNodes nodes{{1}};
  server::TestNode& node = *nodes.nodes.front();
  server::HttpServer http{any_port(), *this, without_clock()};
};

TimelessMember::TimelessMember() : parts_(std::make_unique<Parts>()) {
  EXPECT_TRUE(parts_->http.listen().is_ok());
  parts_->http.start();
  lead_to(parts_->http.port());
}

TimelessMember::~TimelessMember() {
  parts_->http.stop();
}

void TimelessMember::pass(Duration time) {
  parts_->pass(time);
}

void TimelessClientTest::pass(Duration duration) {
  constexpr Duration kSlice = Duration::millis(500);
  for (Duration passed; passed < duration; passed.us += kSlice.us) {
    time.pass(kSlice);
    // What the clients have asked for by themselves has been answered when these are.
    for (Client* each : {&client, &other}) EXPECT_TRUE(each->get("-").is_ok());
    member.pass(kSlice);
  }
}

}  // namespace rallypoint::client
