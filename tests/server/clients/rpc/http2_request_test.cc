// The limits and the malformed requests of HTTP over HTTP/2. tests/process/api/test_http2_routes.py has the
// routes.
#include <gmock/gmock.h>

#include "tests/support/http2_fixture.h"

namespace rallypoint::server {
namespace {

class Http2Requests : public Http2Test {
 protected:
  static std::vector<h2::Field> head(const std::string& method, const std::string& path,
                                     const std::vector<h2::Field>& more = {}) {
    std::vector<h2::Field> fields{
        {":method", method}, {":scheme", "http"}, {":path", path}, {":authority", "localhost"}};
    fields.insert(fields.end(), more.begin(), more.end());
    return fields;
  }
  static v2::EventPtr value_of(size_t bytes) {
    return FakeBackend::event(v2::Action::kSet, "/a", std::string(bytes, 'v'), 5);
  }
  /// Returns when the backend has all requests that the client has sent.
  static void settle(RawH2Client& client) { ASSERT_TRUE(client.alive() && client.alive()); }
};

TEST_F(Http2Requests, MalformedRequestsReachNoHandler) {
  start();
  RawH2Client client(server->port());
  client.greet();
  const std::vector<std::vector<h2::Field>> requests{
      {{":path", "/v2/keys/a"}, {":authority", "localhost"}},
      {{":method", "GET"}, {":authority", "localhost"}},
      head("G T", "/v2/keys/a"),
      head("GET", "v2/keys/a"),
      head("GET", "/v2/keys/a\r\nb"),
      head("GET", "/v2/keys/a", {{"host", "other"}}),
      head("GET", "/v2/keys/a", {{"origin", "http://a\nb"}}),
      head("PUT", "/v2/keys/a", {{"content-length", "7"}}),
      head("PUT", "/v2/keys/a", {{"content-length", "-0"}}),
      head("PUT", "/v2/keys/a", {{"content-length", "7"}, {"content-length", "0"}})};
  for (const auto& fields : requests)
    EXPECT_EQ(client.wait(client.open(fields, true)).field(":status"), "400")
        << testing::PrintToString(fields);
  settle(client);
  EXPECT_TRUE(backend.idle());
  EXPECT_EQ(server->counters().bad_requests, requests.size());
}

TEST_F(Http2Requests, ABodyThatIsTooLargeOrTooLateEndsOnlyItsStream) {
  limits.body_bytes_max = 100;
  start();
  RawH2Client client(server->port());
  client.greet();
  EXPECT_EQ(client.wait(client.open(head("PUT", "/v2/keys/a", {{"content-length", "301"}}))).field(":status"),
            "413");
  const int32_t stream = client.open(head("PUT", "/v2/keys/a"));
  client.write_bytes(stream, std::string(101, 'v'), false);
  EXPECT_THAT(client.wait(stream).body, testing::HasSubstr("max-request-bytes"));
  EXPECT_EQ(client.wait(client.open(head("GET", "/version"), true)).field(":status"), "200");

  limits.body_timeout = HttpLimits::Millis(1);
  start();
  RawH2Client slow(server->port());
  slow.greet();
  EXPECT_EQ(slow.wait(slow.open(head("PUT", "/v2/keys/a"))).field(":status"), "408");
  EXPECT_TRUE(slow.alive());
}

TEST_F(Http2Requests, AClientThatExpectsItIsToldToContinue) {
  start();
  RawH2Client client(server->port());
  client.greet();
  const int32_t stream = client.open(head("PUT", "/v2/keys/a", {{"expect", "100-continue"}}));
  while (client.streams[stream].header_frames == 0) ASSERT_TRUE(client.receive());
  EXPECT_EQ(client.streams[stream].field(":status"), "100");
}

TEST_F(Http2Requests, ResettingALongPollFreesItsWatch) {
  start();
  RawH2Client client(server->port());
  client.greet();
  const int32_t stream = client.open(head("GET", "/v2/keys/a?wait=true"), true);
  const auto watch = backend.next<V2Watch>();
  ASSERT_TRUE(watch);
  client.reset(stream);
  const auto cancellation = backend.next<CancelWatch>();
  ASSERT_TRUE(cancellation);
  EXPECT_EQ(cancellation->call.token, watch->call.token);
}

TEST_F(Http2Requests, AClientThatDoesNotReadGetsABoundedNumberOfAnswers) {
  set_memory(512 << 20);
  constexpr size_t kServed = 128, kSent = 150;
  start();
  RawH2Client client(server->port());
  client.greet(0);
  std::vector<int32_t> streams(kSent);
  for (int32_t& stream : streams) stream = client.open(head("GET", "/v2/keys/a"), true);
  std::vector<Call> calls;
  while (calls.size() < kServed) calls.push_back(backend.next<V2Read>().value().call);
  settle(client);
  EXPECT_TRUE(backend.idle());

  // One unread answer of this size keeps the others waiting, although there is room among the open requests.
  FakeBackend::answer(calls[0], value_of(33 << 20));
  while (client.streams[streams[0]].header_frames == 0) ASSERT_TRUE(client.receive());
  for (size_t i = 1; i < kServed; ++i) FakeBackend::answer(calls[i], value_of(1));
  while (client.streams[streams[kServed - 1]].header_frames == 0) ASSERT_TRUE(client.receive());
  settle(client);
  EXPECT_TRUE(backend.idle());
  client.reset(streams[0]);
  for (size_t i = kServed; i < kSent; ++i) ASSERT_TRUE(backend.next<V2Read>());
}

TEST_F(Http2Requests, AStreamThatIsNotReadEndsAfterWhatIsQueued) {
  limits.stream_bytes_max = 1000;
  start();
  RawH2Client client(server->port());
  client.greet(0);
  const int32_t stream = client.open(head("GET", "/v2/keys/a?wait=true&stream=true"), true);
  const auto watch = backend.next<V2Watch>();
  ASSERT_TRUE(watch);
  FakeBackend::answer_registered(watch->call, 4);
  for (int i = 0; i < 2; ++i) answer(watch->call, value_of(2000), false);
  EXPECT_TRUE(backend.next<CancelWatch>());
  client.allow(stream, 10'000);
  EXPECT_EQ(std::ranges::count(client.wait(stream).body, '\n'), 1);
  EXPECT_FALSE(client.streams[stream].reset);
}

TEST_F(Http2Requests, AStopDoesNotClaimThatAWriteHasFailed) {
  start();
  RawH2Client client(server->port());
  client.greet();
  const int32_t unfinished = client.open(head("PUT", "/v2/keys/a"));
  const int32_t write = client.open(head("PUT", "/v2/keys/a?value=1"), true);
  ASSERT_TRUE(backend.next<V2Write>());
  settle(client);
  server->stop();
  EXPECT_EQ(client.wait(unfinished).field(":status"), "503");
  EXPECT_EQ(client.wait(write).reset, uint32_t{NGHTTP2_INTERNAL_ERROR});
}

}  // namespace
}  // namespace rallypoint::server
