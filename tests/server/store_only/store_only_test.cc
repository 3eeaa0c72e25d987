// Three members without training serve keys, leases and watches. no_layer.cc takes the place of
// server/layer.cc.
#include <gmock/gmock.h>

#include "server/clients/client_port/http_server.h"
#include "server/clients/rpc/rpc.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

using testing::ElementsAre;

class StoreOnly : public testing::Test {
 protected:
  void SetUp() override { ASSERT_TRUE(cluster_.settle()); }

  template <class Response>
  Response await(TestNode& node, uint64_t token) {
    Response response;
    EXPECT_TRUE(cluster_.run_until([&] { return node.answered(token); }));
    EXPECT_TRUE(
        response.ParseFromString(std::get<Bytes>(node.answers.by_token.at(token).front().body).to_string()));
    return response;
  }
  template <class Response>
  Response write(TestNode& node, V3WriteKind kind, const google::protobuf::Message& request) {
    return await<Response>(node, node.ask(V3Write{{}, kind, Bytes(request.SerializeAsString()), {}, {}}));
  }
  void put(TestNode& node, const std::string& value, int64_t lease = 0) {
    etcdserverpb::PutRequest request;
    request.set_key("key");
    request.set_value(value);
    request.set_lease(lease);
    write<etcdserverpb::PutResponse>(node, V3WriteKind::kPut, request);
  }
  std::string get(TestNode& node) {
    auto request = std::make_unique<etcdserverpb::RangeRequest>();
    request->set_key("key");
    const auto response = await<etcdserverpb::RangeResponse>(
        node, node.ask(V3Read{{}, V3Read::Kind::kRange, std::move(request), true, {}}));
    return response.kvs().empty() ? "(none)" : response.kvs(0).value();
  }
  uint64_t watch(TestNode& node) {
    auto request = std::make_unique<etcdserverpb::WatchRequest>();
    request->mutable_create_request()->set_key("key");
    const uint64_t token = node.ask(V3WatchMessage{{}, std::move(request)});
    EXPECT_TRUE(cluster_.run_until([&] { return node.answered(token); }));
    return token;
  }
  static std::vector<std::string> events_of(const TestNode& node, uint64_t watch) {
    std::vector<std::string> events;
    for (const Reply& reply : node.answers.by_token.at(watch))
      for (const WatchPart& part : std::get<WatchParts>(reply.body).parts) {
        etcdserverpb::WatchResponse response;
        EXPECT_TRUE(response.ParseFromString(part.response.to_string()));
        for (const mvccpb::Event& event : response.events())
          events.push_back(event.type() == mvccpb::Event::DELETE ? "(deleted)" : event.kv().value());
      }
    return events;
  }

  TestNodes cluster_{{1, 2, 3}};
};

TEST_F(StoreOnly, APutOutlivesItsLeader) {
  put(cluster_.follower(), "first");
  TestNode& former = *cluster_.leader();
  former.stopped = true;
  ASSERT_TRUE(cluster_.settle());
  EXPECT_EQ(get(cluster_.follower()), "first");
  put(cluster_.follower(), "second");
  former.restart();
  former.stopped = false;
  EXPECT_EQ(get(former), "second");
  cluster_.run(Duration::seconds(1));
  for (const auto& node : cluster_.nodes)
    EXPECT_EQ(node->loop->machine().digest(), former.loop->machine().digest());
}

TEST_F(StoreOnly, AWatchSeesAKeyEndWithItsLease) {
  const uint64_t watcher = watch(cluster_.node(3));
  etcdserverpb::LeaseGrantRequest grant;
  grant.set_id(7);
  grant.set_ttl(4);
  write<etcdserverpb::LeaseGrantResponse>(cluster_.node(1), V3WriteKind::kLeaseGrant, grant);
  put(cluster_.node(2), "leased", grant.id());
  cluster_.run(Duration::seconds(3));
  TestNode& renewer = cluster_.node(2);
  EXPECT_EQ(
      await<etcdserverpb::LeaseKeepAliveResponse>(renewer, renewer.ask(V3KeepAlive{{}, grant.id()})).ttl(),
      4);
  cluster_.run(Duration::seconds(3));
  EXPECT_THAT(events_of(cluster_.node(3), watcher), ElementsAre("leased"));
  cluster_.run(Duration::seconds(3));
  EXPECT_THAT(events_of(cluster_.node(3), watcher), ElementsAre("leased", "(deleted)"));
  EXPECT_EQ(get(cluster_.node(1)), "(none)");
}

TEST(StoreOnlyPort, HasTheRpcsOfTheStoreAndNoMessageOfTraining) {
  struct NoBackend final : Backend {
    void submit(std::vector<Request>&&) override {}
    [[nodiscard]] ClusterView cluster_view() const override { return {}; }
    [[nodiscard]] uint64_t cluster_id() const override { return 1; }
  } backend;
  const HttpServer server(Options(), backend);
  EXPECT_NE(server.rpcs().find("/etcdserverpb.KV/Put"), nullptr);
  EXPECT_NE(server.rpcs().find("/rallypoint.v1.Inspect/Keys"), nullptr);
  EXPECT_EQ(server.rpcs().find("/rallypoint.v1.Rendezvous/Join"), nullptr);
  for (const char* file : {"rendezvous/rendezvous.proto", "rendezvous/job.proto", "rendezvous/store.proto"})
    EXPECT_EQ(google::protobuf::DescriptorPool::generated_pool()->FindFileByName(file), nullptr) << file;
}

}  // namespace
}  // namespace rallypoint::server
