// Requests with a real state machine. The test does the work of Raft and of the net loop.
#pragma once

#include "server/node/requests/requests.h"
#include "tests/server/state/support.h"
#include "tests/support/test_accounts.h"

namespace rallypoint::server {

class RequestsTest : public testing::Test {
 protected:
  static constexpr NodeId kSelf{1};
  static constexpr uint64_t kIncarnation = 1;

  /// Records the replies.
  class Sink final : public ReplySink {
   public:
    void deliver(std::vector<Reply>&& batch) override {
      ++batches;
      for (Reply& reply : batch) replies.push_back(std::move(reply));
    }
    std::vector<Reply> replies;
    int batches = 0;
  };

  RequestsTest() {
    Effects effects;
    EXPECT_TRUE(machine->apply(entry_at(1, {registration(kSelf, 9)}), effects).is_ok());
    requests.set_incarnation(kIncarnation);
  }
  RaftPosition at() const { return {machine->applied().index, Term(1)}; }
  void take(Request request) {
    std::visit([&](auto& any) { any.call.account = accounts[connection]; }, request);
    std::vector<Request> batch;
    batch.push_back(std::move(request));
    requests.take(std::move(batch), *machine, now, {}, at());
  }
  /// As the v3 services send it; `to` hears the answer.
  V3Write v3_write(Sink& to, V3WriteKind kind, const google::protobuf::Message& message) {
    V3Write request;
    request.call = {&to, ++token};
    request.kind = kind;
    request.message = Bytes(message.SerializeAsString());
    return request;
  }
  uint64_t write(const v2::WriteRequest& request) {
    take(V2Write{{&sink, ++token}, request});
    return token;
  }
  /// What a leader would do with them: one entry, applied here.
  void commit(const std::vector<Bytes>& commands) {
    Effects effects;
    ASSERT_TRUE(machine->apply(entry_at(machine->applied().index.value() + 1, commands), effects).is_ok());
    requests.applied(effects, *machine, now, at());
    requests.flush();
  }

  TestAccounts accounts{{1 << 30}};  ///< Pools of 128 MiB, and shares of 32.
  uint64_t connection = 0;           ///< Of the next requests.
  std::unique_ptr<StateMachine> machine = open_machine(std::make_shared<storage::MemoryEngine>());
  Requests requests{kSelf, {}};
  Sink sink;
  Instant now{1'000'000};
  uint64_t token = 0;
};

}  // namespace rallypoint::server
