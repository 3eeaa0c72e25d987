// What clients of each protocol say before they disappear (vanishing_clients.h).
#include "tests/support/vanishing_clients.h"

#include "rendezvous/rendezvous.pb.h"
#include "storage/etcd_api/lock.pb.h"
#include "tests/support/raw_h2_client.h"
#include "tests/support/tcpstore_talks.h"

namespace rallypoint::server {
namespace {

using namespace etcdserverpb;

// ---- HTTP/1.1 ----

std::string http(const std::string& method, const std::string& target, const std::string& body = "",
                 const std::string& more = "") {
  return method + " " + target + " HTTP/1.1\r\nHost: localhost\r\n" + more +
         (body.empty() ? "" : "Content-Length: " + std::to_string(body.size()) + "\r\n") + "\r\n" + body;
}
std::string get(const std::string& target) {
  return http("GET", target);
}
std::string http_put(const std::string& target, const std::string& value) {
  return http("PUT", target, "value=" + value, "Content-Type: application/x-www-form-urlencoded\r\n");
}

TEST_F(VanishingClients, Http1) {
  const uint16_t port = member.http_port();
  const std::string get_large = get("/v2/keys/large");
  member.node().put("/large", std::string(1 << 20, 'v'));
  let_vanish({
      {"a write and a read behind it", port, http_put("/v2/keys/a", "1") + get("/v2/keys/a"),
       R"("action":"get")"},
      {"errors", port,
       get("/v2/keys/none") + http("DELETE", "/v2/members/123") + get("/nowhere") +
           http("OPTIONS", "/v2/keys"),
       "Key not found"},
      {"pages", port, get("/version") + get("/health") + http("HEAD", "/v2/keys/a"), "etcdcluster"},
      {"no HTTP", port, "ADD /k 1 and so on\r\n\r\n", "505 HTTP Version Not Supported"},
      {"a body in chunks", port,
       http("PUT", "/v2/keys/a", "", "Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n") +
           "7\r\nvalue=1\r\n0\r\n\r\n",
       R"("action":"set")"},
      {"a body that is too large", port,
       http("PUT", "/v2/keys/a", "", "Content-Length: 9999999\r\n") + std::string(1000, 'x'),
       "413 Request Entity Too Large"},
      {"a large value", port, http_put("/v2/keys/b", std::string(100'000, 'v')), "vvvv"},
      {"more than the sockets take", port, get_large + get_large + get_large + get_large, "vvvv"},
  });
}

TEST_F(VanishingClients, Http1Watches) {
  const uint16_t port = member.http_port();
  const std::string stream = get("/v2/keys/w?wait=true&stream=true"), behind = get("/v2/keys/a");
  let_vanish({
      {"one change", port, get("/v2/keys/w?wait=true"), R"("action":"set")", true, 1},
      {"a stream", port, stream, R"("action":"set")", true, 3},
      {"a stream of HTTP/1.0", port, "GET /v2/keys/w?wait=true&stream=true HTTP/1.0\r\n\r\n",
       R"("action":"set")", true, 3},
      {"a stream that is too much, with requests behind it", port, stream + behind + behind + behind,
       "HTTP/1.1 200", true, 10, 1000},
  });
}

TEST_F(VanishingClients, Gateway) {
  const uint16_t port = member.http_port();
  const auto post = [](const std::string& target, const std::string& body) {
    return http("POST", target, body);
  };
  const std::string store = "/rallypoint/v1/store/call",
                    watch = post("/v3/watch", R"({"create_request":{"key":"dw=="}})");
  let_vanish({
      {"a write, a read, an error", port,
       post("/v3/kv/put", R"({"key":"YQ==","value":"MQ=="})") + post("/v3/kv/range", R"({"key":"YQ=="})") +
           post("/v3/kv/range", "{}") + post("/v3/none", "{}"),
       R"("kvs":[)"},
      {"no JSON", port, post("/v3/kv/put", "{"), R"("code":3)"},
      {"a watch", port, watch, R"("events":[)", true, 3},
      {"a watch that is too much", port, watch + get("/v2/keys/a") + get("/v2/keys/a"), "HTTP/1.1 200", true,
       10, 1000},
      {"an answer that is held", port,
       post(store, R"({"run":"job","operation":"STORE_WAIT","keys":["dw=="]})"), R"("found":true)", true, 1},
      {"an addition to a text", port,
       post(store, R"({"run":"job","operation":"STORE_SET","keys":["dA=="],"values":["dA=="]})") +
           post(store, R"({"run":"job","operation":"STORE_ADD","keys":["dA=="],"amount":1})"),
       R"("code":)", true},
  });
}

// ---- gRPC ----

/// The frames of a client that allows as much as there is.
class Frames {
 public:
  Frames() {
    bytes =
        std::string(h2::kPreface) +
        h2::frame(h2::kSettings, 0, 0, h2::setting(NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, h2::kWindowMax)) +
        h2::frame(h2::kWindowUpdate, 0, 0, h2::number32(h2::kWindowMax - 65535));
  }
  Frames& open(const std::string& path, const std::string& timeout = "") {
    std::vector<h2::Field> fields{
        {":method", "POST"}, {":scheme", "http"}, {":path", path}, {"content-type", "application/grpc"}};
    if (!timeout.empty()) fields.emplace_back("grpc-timeout", timeout);
    return open_with(fields);
  }
  /// A request that is not gRPC.
  Frames& ask(const std::string& method, const std::string& path, const std::string& body = "") {
    return open_with({{":method", method}, {":path", path}, {":authority", "localhost"}})
        .add(h2::kData, h2::kEndStream, body);
  }
  Frames& say(const google::protobuf::MessageLite& message, bool end = false) {
    bytes += h2::frame(h2::kData, end ? h2::kEndStream : h2::kNone, stream_,
                       h2::message(message.SerializeAsString()));
    return *this;
  }
  Frames& call(const std::string& path, const google::protobuf::MessageLite& message) {
    return open(path).say(message, true);
  }
  Frames& add(uint8_t type, uint8_t flags, std::string_view payload, bool to_connection = false) {
    bytes += h2::frame(type, flags, to_connection ? 0 : stream_, payload);
    return *this;
  }
  std::string bytes;

 private:
  /// Opens a stream. Fields as they are, without a table: every byte of a header counts for itself.
  Frames& open_with(const std::vector<h2::Field>& fields) {
    std::string block;
    for (const auto& [name, value] : fields) {
      block += '\0';
      for (const std::string& text : {name, value}) block += static_cast<char>(text.size()), block += text;
    }
    stream_ += 2;
    bytes += h2::frame(h2::kHeaders, h2::kEndHeaders, stream_, block);
    return *this;
  }

  int32_t stream_ = -1;
};

template <class Message>
Message with_key(const std::string& key) {
  Message message;
  message.set_key(key);
  return message;
}
WatchRequest watch_w() {
  WatchRequest watch;
  watch.mutable_create_request()->set_key("w");
  return watch;
}

TEST_F(VanishingClients, RequestsOverHttp2) {
  const uint16_t port = member.http_port();
  let_vanish({
      {"pages and writes", port,
       Frames()
           .ask("GET", "/version")
           .ask("HEAD", "/health")
           .ask("PUT", "/v2/keys/a?value=1")
           .ask("POST", "/v3/kv/put", R"({"key":"YQ=="})")
           .bytes,
       R"("action":"set")", true},
      {"a v2 stream that is too much", port, Frames().ask("GET", "/v2/keys/w?wait=true&stream=true").bytes,
       "", true, 10, 1000},
      {"a watch of the gateway", port,
       Frames().ask("POST", "/v3/watch", R"({"create_request":{"key":"dw=="}})").bytes, R"("events":[)", true,
       3},
  });
}

TEST_F(VanishingClients, Grpc) {
  const uint16_t port = member.http_port();
  auto large = with_key<PutRequest>("large");
  large.set_value(std::string(16'000, 'v'));
  LeaseGrantRequest grant;
  grant.set_id(7);
  grant.set_ttl(1000);
  LeaseKeepAliveRequest renew;
  renew.set_id(7);
  let_vanish({
      {"a write and a read", port,
       Frames()
           .call("/etcdserverpb.KV/Put", with_key<PutRequest>("a"))
           .call("/etcdserverpb.KV/Range", with_key<RangeRequest>("a"))
           .bytes,
       "\x0a\x01"
       "a"},
      {"errors", port,
       Frames()
           .call("/etcdserverpb.KV/Put", PutRequest())
           .call("/etcdserverpb.KV/None", PutRequest())
           .open("/etcdserverpb.KV/Put")
           .add(h2::kData, h2::kEndStream, "")
           .bytes,
       ""},
      {"a large value, read often", port,
       Frames()
           .call("/etcdserverpb.KV/Put", large)
           .call("/etcdserverpb.KV/Range", with_key<RangeRequest>("large"))
           .call("/etcdserverpb.KV/RangeStream", with_key<RangeRequest>("large"))
           .bytes,
       "vvvv"},
      {"a lease and its renewals", port,
       Frames()
           .call("/etcdserverpb.Lease/LeaseGrant", grant)
           .open("/etcdserverpb.Lease/LeaseKeepAlive")
           .say(renew)
           .say(renew, true)
           .bytes,
       "\x10\x07"},
      {"no frame", port, Frames().bytes + h2::frame(h2::kData, 0, 0, "x"), ""},
      {"pings, a stream that is reset, a farewell", port,
       Frames()
           .add(h2::kPing, 0, "12345678", true)
           .open("/etcdserverpb.KV/Put")
           .add(h2::kReset, 0, h2::number32(8))
           .add(h2::kGoAway, 0, std::string(8, '\0'), true)
           .bytes,
       "12345678"},
  });
}

TEST_F(VanishingClients, GrpcStreamsAndHeldCalls) {
  const uint16_t port = member.http_port();
  const auto lock = [&](int64_t session) {
    LeaseGrantRequest grant;
    grant.set_id(session);
    grant.set_ttl(1'000'000);
    member.node().ask(V3Write{{}, V3WriteKind::kLeaseGrant, Bytes(grant.SerializeAsString()), {}, {}});
    v3lockpb::LockRequest request;
    request.set_name("lock");
    request.set_lease(session);
    return request;
  };
  v1::StoreRequest wait;
  wait.set_run("job");
  wait.set_operation(v1::STORE_WAIT);
  wait.add_keys("w");
  v1::JoinRequest join;
  join.set_run("alone");
  join.mutable_node()->set_name("a");
  join.mutable_node()->set_incarnation(1);
  join.mutable_node()->set_local_world_size(1);
  join.mutable_config()->set_min_nodes(2);
  join.mutable_config()->set_max_nodes(2);
  WatchRequest cancel;
  cancel.mutable_cancel_request()->set_watch_id(0);
  let_vanish({
      {"a watch", port,
       Frames().open("/etcdserverpb.Watch/Watch").say(watch_w()).say(watch_w()).say(cancel).bytes, "xxxx",
       true, 3},
      {"a watch of much", port, Frames().open("/etcdserverpb.Watch/Watch").say(watch_w()).bytes, "xxxx", true,
       2, 600'000},
      {"a lock, and another session that waits for it", port,
       Frames().call("/v3lockpb.Lock/Lock", lock(7)).call("/v3lockpb.Lock/Lock", lock(8)).bytes, "lock/7",
       true},
      {"a wait", port, Frames().call("/rallypoint.v1.Store/Call", wait).bytes, "\x18\x01", true, 1},
      {"a place in a round that does not begin", port,
       Frames().call("/rallypoint.v1.Rendezvous/Join", join).bytes, "", true},
  });
}

// ---- TCPStore ----

TEST_F(VanishingClients, TcpStore) {
  let_vanish(tcpstore_talks(member.tcpstore_port(), member.old_tcpstore_port()));
}

}  // namespace
}  // namespace rallypoint::server
