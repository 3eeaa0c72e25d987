#include "tests/support/http_server_fixture.h"

#include <thread>

#include "server/clients/client_port/http_server.h"

namespace rallypoint::server {

TestServer::TestServer(const Options& options, Backend& backend, const HttpLimits& limits)
    : server_(std::make_unique<HttpServer>(options, backend, limits)) {
  const Status status = server_->listen();
  EXPECT_TRUE(status.is_ok()) << status;
  server_->start();
}

TestServer::~TestServer() {
  server_->stop();
}
void TestServer::stop() {
  server_->stop();
}
void TestServer::pass(HttpLimits::Millis time) {
  server_->pass(time);
}
uint16_t TestServer::port() const {
  return server_->port();
}
std::vector<std::string> TestServer::addresses() const {
  return server_->addresses();
}
const HttpCounters& TestServer::counters() const {
  return server_->counters();
}

HttpServerTest::HttpServerTest() {
  options.listen_client_urls = {{"http", "127.0.0.1", 0}};
  options.net_threads = 1;
}

HttpServerTest::~HttpServerTest() = default;

bool HttpServerTest::wait_until(const std::function<bool()>& holds) {
  const auto until = std::chrono::steady_clock::now() + kTestDeadline;
  while (!holds()) {
    if (std::chrono::steady_clock::now() > until) return false;
    std::this_thread::yield();
  }
  return true;
}

std::string HttpServerTest::get(std::string_view target) {
  return "GET " + std::string(target) + " HTTP/1.1\r\nHost: localhost\r\n\r\n";
}

std::string HttpServerTest::put(std::string_view target, std::string_view form) {
  return "PUT " + std::string(target) + " HTTP/1.1\r\nHost: localhost\r\n" +
         "Content-Type: application/x-www-form-urlencoded\r\nContent-Length: " + std::to_string(form.size()) +
         "\r\n\r\n" + std::string(form);
}

}  // namespace rallypoint::server
