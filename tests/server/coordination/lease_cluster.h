// LeaseCluster: whole nodes on one thread, in virtual time, with the calls and checks of tests about leases.
#pragma once

#include <gtest/gtest.h>

#include <functional>
#include <string>
#include <utility>

#include "tests/support/node_loop_support.h"

namespace rallypoint::server {

class LeaseCluster : public TestNodes {
 public:
  using TestNodes::TestNodes;

  /// Returns the TTL in the newest answer to the call, or -1 if there is none.
  template <class Response>
  static int64_t ttl_of(TestNode& node, uint64_t token) {
    const auto it = node.answers.by_token.find(token);
    if (it == node.answers.by_token.end()) return -1;
    Response response;
    const Bytes* bytes = std::get_if<Bytes>(&it->second.back().body);
    EXPECT_TRUE(bytes != nullptr && response.ParseFromString(bytes->to_string()));
    return response.ttl();
  }
  void grant(TestNode& node, int64_t lease, int64_t ttl_s) {
    etcdserverpb::LeaseGrantRequest request;
    request.set_id(lease);
    request.set_ttl(ttl_s);
    const uint64_t token =
        node.ask(V3Write{{}, V3WriteKind::kLeaseGrant, Bytes(request.SerializeAsString()), {}, {}});
    ASSERT_TRUE(run_until([&] { return node.answered(token); }));
    EXPECT_EQ(ttl_of<etcdserverpb::LeaseGrantResponse>(node, token), ttl_s);
  }
  static uint64_t renew(TestNode& node, int64_t lease) { return node.ask(V3KeepAlive{{}, lease}); }
  /// Renews the lease. Returns its TTL, 0 if it is gone, or -1 if no answer came in time.
  int64_t renewed(TestNode& node, int64_t lease, Duration time = Duration::millis(500)) {
    const uint64_t token = renew(node, lease);
    for (const Instant until = clock.now + time; !node.answered(token) && clock.now < until;) step();
    return ttl_of<etcdserverpb::LeaseKeepAliveResponse>(node, token);
  }
  bool has_lease(int64_t lease) {
    return has([&](const StateMachine& machine) { return machine.v3().lessor().exists(lease); });
  }
  bool has_key(const std::string& path) {
    return has([&](const StateMachine& machine) {
      return std::holds_alternative<v2::EventPtr>(machine.tree().read({path, false, false}, {}));
    });
  }
  /// Asks only members with the newest state, because one that has just started is behind.
  bool has(const std::function<bool(const StateMachine&)>& there) {
    for (const auto& node : nodes) {
      if (node->stopped || node->loop->machine().applied().index < newest_) continue;
      newest_ = node->loop->machine().applied().index;
      if (!there(node->loop->machine())) return false;
    }
    return true;
  }
  /// Expects a lease and a v2 key to end within their TTL, two election timeouts and two seconds. It calls
  /// `trouble` once in each `period`.
  void expect_end(int64_t ttl_s, Duration period, const std::function<void()>& trouble) {
    ASSERT_TRUE(settle());
    run(Duration::millis(100));
    const uint64_t put = leader()->put("/key", "x", ttl_s);
    TestNode& asked = *leader();
    grant(asked, 7, ttl_s);
    ASSERT_TRUE(run_until([&] { return asked.answered(put); }));
    const Instant begin = clock.now;
    Instant next = begin + period, key_gone, lease_gone;
    while (key_gone.us == 0 || lease_gone.us == 0) {
      ASSERT_LT(clock.now, begin + Duration::seconds(2 * ttl_s + 10)) << "it does not end";
      if (next <= clock.now) trouble(), next = next + period;
      step();
      if (key_gone.us == 0 && !has_key("/key")) key_gone = clock.now;
      if (lease_gone.us == 0 && !has_lease(7)) lease_gone = clock.now;
    }
    const double slack_s = 2 * 0.2 + 2;
    for (const auto& [what, gone] : {std::pair("key", key_gone), std::pair("lease", lease_gone)}) {
      const double lived_s = static_cast<double>((gone - begin).us) / 1e6;
      EXPECT_GE(lived_s, ttl_s - 0.02) << what;
      EXPECT_LE(lived_s, ttl_s + slack_s) << what;
    }
  }

 private:
  Index newest_;
};

}  // namespace rallypoint::server
