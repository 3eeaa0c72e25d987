// Bursts of streams and of their messages reach the node in parts, and none is lost on the way.
#include <list>
#include <vector>

#include "server/clients/rpc/submit_window.h"
#include "tests/support/http2_fixture.h"

namespace rallypoint::server {
namespace {

using Http2Bursts = Http2Test;

TEST_F(Http2Bursts, AConnectionWaitsUntilTheNodeHasHandledItsWatchMessages) {
  constexpr size_t kMessages = 2000;
  constexpr size_t kUnhandled = SubmitWindow::kBacklogBytesMax / SubmitWindow::kRequestBytes;
  start();
  RawH2Client client(server->port());
  RawH2Client other(server->port());
  ASSERT_TRUE(client.greet() && other.greet());
  const int32_t stream = client.open(kWatchPath);
  for (size_t i = 0; i < kMessages; ++i) client.write(stream, watch().SerializeAsString());
  std::vector<std::optional<V3WatchMessage>> unhandled;
  while (unhandled.size() < kUnhandled / 2)
    ASSERT_TRUE(unhandled.emplace_back(backend.next<V3WatchMessage>()));
  for (int turn = 0; turn < 20; ++turn) ASSERT_TRUE(other.alive());
  while (!backend.idle()) unhandled.push_back(backend.next<V3WatchMessage>());
  const size_t taken = unhandled.size();
  EXPECT_LT(taken, 3 * kUnhandled);

  unhandled.clear();
  for (size_t i = taken; i < kMessages; ++i) ASSERT_TRUE(backend.next<V3WatchMessage>()) << i;
}

TEST_F(Http2Bursts, AllStreamsOfManySlicesAreSentAwayAndCancelled) {
  constexpr int kConnections = 4;
  constexpr int kStreams = 1500;
  limits.clock_ticks = false;
  start();
  std::list<RawH2Client> clients;
  for (int i = 0; i < kConnections; ++i) {
    RawH2Client& client = clients.emplace_back(server->port());
    ASSERT_TRUE(client.greet());
    for (int stream = 0; stream < kStreams; ++stream)
      client.write(client.open(kWatchPath, {{"client-api-version", "3.7"}}), watch().SerializeAsString());
    for (int stream = 0; stream < kStreams; ++stream) ASSERT_TRUE(backend.next<V3WatchMessage>());
  }
  backend.service = ServiceState{Freshness::kStalled, /*sends_away=*/true};
  server->pass(limits.tick);
  for (int i = 0; i < kConnections * kStreams; ++i) ASSERT_TRUE(backend.next<V3WatchFlow>()) << i;
  clients.clear();
  for (int i = 0; i < kConnections * kStreams; ++i) ASSERT_TRUE(backend.next<CancelCall>()) << i;
  EXPECT_TRUE(wait_until([&] { return connections() == 0; }));
}

}  // namespace
}  // namespace rallypoint::server
