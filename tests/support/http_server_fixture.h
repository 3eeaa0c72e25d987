// A running HttpServer on a free loopback port, with a FakeBackend behind it.
#pragma once

#include <gtest/gtest.h>

#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "server/common/config/options.h"
#include "server/clients/rpc/http_counters.h"
#include "server/clients/rpc/limits.h"
#include "tests/support/fake_backend.h"
#include "tests/support/raw_client.h"

namespace rallypoint::server {

class HttpServer;

/// What tests ask of an HttpServer. Its own header would bring Asio into each of them.
class TestServer {
 public:
  /// Serves at once.
  TestServer(const Options& options, Backend& backend, const HttpLimits& limits);
  ~TestServer();
  void stop();
  void pass(HttpLimits::Millis time);
  [[nodiscard]] uint16_t port() const;
  [[nodiscard]] std::vector<std::string> addresses() const;
  [[nodiscard]] const HttpCounters& counters() const;

 private:
  const std::unique_ptr<HttpServer> server_;
};

class HttpServerTest : public testing::Test {
 protected:
  HttpServerTest();
  ~HttpServerTest() override;

  void start() { server = std::make_unique<TestServer>(options, backend, limits); }
  void set_memory(size_t bytes) { backend.memory = std::make_shared<MemoryPools>(MemoryPlan{bytes}); }
  size_t unsent_bytes() const { return backend.memory->used(Pool::kAnswers); }
  RawClient connect() { return RawClient(server->port()); }

  /// For what the server does by itself. False if it does not within ten seconds, which only a test that fails waits for.
  static bool wait_until(const std::function<bool()>& holds);
  /// What the client port has read so far, in bytes.
  uint64_t received() const { return server->counters().bytes_received; }
  uint64_t connections() const { return server->counters().connections; }

  static std::string get(std::string_view target);
  static std::string put(std::string_view target, std::string_view form);

  Options options;
  HttpLimits limits;
  FakeBackend backend;
  std::unique_ptr<TestServer> server;
};

}  // namespace rallypoint::server
