// A member of the cluster for tests of the client: the real server on a port of its own, whose node is the
// test.
#pragma once

#include <gtest/gtest.h>

#include <boost/asio/io_context.hpp>
#include <functional>
#include <memory>
#include <string>

#include "tests/client/support/test_time.h"
#include "tests/support/fake_backend.h"

namespace google::protobuf {
class Message;
}

namespace rallypoint::server {
class TestServer;
}

namespace rallypoint::client {

/// Its time stands still.
class Member {
 public:
  Member();
  ~Member();
  void stop();
  [[nodiscard]] uint16_t port() const { return port_; }
  [[nodiscard]] std::string endpoint() const { return "127.0.0.1:" + std::to_string(port_); }

  server::FakeBackend backend;

 private:
  std::unique_ptr<server::TestServer> server_;
  const uint16_t port_;
};

class LoopTest : public testing::Test {
 protected:
  LoopTest();
  ~LoopTest() override;

  /// Runs the loop until it holds. False if it does not within ten seconds, which only a test that fails
  /// waits for.
  bool run_until(const std::function<bool()>& holds);
  static void answer(const server::Call& call, decltype(server::Reply::body) body, bool final = true);
  static void answer(const server::Call& call, const google::protobuf::Message& message);

  boost::asio::io_context loop;
  TestTime time{&loop};
};

}  // namespace rallypoint::client
