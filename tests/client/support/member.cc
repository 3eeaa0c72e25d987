#include "tests/client/support/member.h"

#include <google/protobuf/message.h>

#include <chrono>

#include "tests/support/http_server_fixture.h"

namespace rallypoint::client {
namespace {

std::unique_ptr<server::TestServer> serve(server::Backend& backend) {
  server::Options options;
  options.listen_client_urls = {{"http", "127.0.0.1", 0}};
  options.net_threads = 1;
  server::HttpLimits limits;
  limits.clock_ticks = false;
  return std::make_unique<server::TestServer>(options, backend, limits);
}

}  // namespace

Member::Member() : server_(serve(backend)), port_(server_->port()) {}
Member::~Member() = default;
void Member::stop() {
  server_.reset();
}

LoopTest::LoopTest() = default;
LoopTest::~LoopTest() = default;

bool LoopTest::run_until(const std::function<bool()>& holds) {
  const auto until = std::chrono::steady_clock::now() + server::kTestDeadline;
  while (!holds()) {
    if (std::chrono::steady_clock::now() > until) return false;
    loop.restart();
    loop.run_one_for(std::chrono::milliseconds(5));
  }
  return true;
}

void LoopTest::answer(const server::Call& call, decltype(server::Reply::body) body, bool final) {
  server::Reply reply;
  reply.body = std::move(body);
  reply.final = final;
  server::FakeBackend::answer(call, std::move(reply));
}

void LoopTest::answer(const server::Call& call, const google::protobuf::Message& message) {
  answer(call, Bytes(message.SerializeAsString()));
}

}  // namespace rallypoint::client
