#include "server/clients/rpc/web_guard.h"

#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

TEST(WebGuard, AllowsForeignPagesOnlyIfAskedAndNeverTrustsThem) {
  const WebGuard::Request rebound{"http://hostile.example:2379", "hostile.example:2379"};
  EXPECT_FALSE(WebGuard(WebGuard::Settings()).allows_origin(rebound));
  const WebGuard guard({.origins = {"*"}, .own_hosts = {"member"}});
  EXPECT_TRUE(guard.allows_origin(rebound));
  EXPECT_FALSE(guard.trusts_origin(rebound));
  EXPECT_TRUE(guard.trusts_origin({"http://member:2379", "member:2379"}));
}

TEST(WebGuard, MemberOnLoopbackServesOnlyItsOwnNamesThere) {
  const WebGuard guard({.is_only_on_loopback = true});
  for (const char* client : {"127.0.0.1", "::1"}) {
    EXPECT_FALSE(guard.allows_host({.host = "localhost.hostile.example:2379", .client = client}));
    for (const char* host : {"localhost:2379", "LOCALHOST.", "store.localhost", "127.0.0.2", "[::1]:2379"})
      EXPECT_TRUE(guard.allows_host({.host = host, .client = client})) << host;
  }
  for (const char* client : {"unix:///run/store.sock", "10.0.0.9"})
    EXPECT_TRUE(guard.allows_host({.host = "alias", .client = client})) << client;
  const WebGuard::Request alias{.host = "alias", .client = "127.0.0.1"};
  EXPECT_TRUE(WebGuard(WebGuard::Settings()).allows_host(alias));
  EXPECT_TRUE(WebGuard({.listed_hosts = {"*"}, .is_only_on_loopback = true}).allows_host(alias));
}

TEST(WebGuard, KnowsItsOwnPages) {
  const WebGuard guard({.origins = {"none"}, .listed_hosts = {"Proxy.Example."}, .own_hosts = {"member"}});
  for (const WebGuard::Request& own : std::vector<WebGuard::Request>{
           {"", "anything"},
           {"http://10.0.0.1:2379", "10.0.0.1:2379"},
           {"http://[::1]:2379", "[::1]:2379"},
           {"http://[::1]", "[::1]:80"},
           {"http://localhost:8080", "localhost:8080"},
           {"http://member:2379", "MEMBER:2379"},
           {"https://proxy.example", "proxy.example:443"},
           {"https://in-the-certificate", "in-the-certificate", true},
       }) {
    EXPECT_TRUE(guard.allows_origin(own)) << own.origin;
  }
  for (const WebGuard::Request& foreign : std::vector<WebGuard::Request>{
           {"null", "10.0.0.1:2379"},
           {"http://none", "10.0.0.1:2379"},
           {"http://10.0.0.1:8080", "10.0.0.1:2379"},
           {"http://10.0.0.2:2379", "10.0.0.1:2379"},
           {"http://10.0.0.1:2379", ""},
           {"http://member", "member", true},
           {"ftp://member:2379", "member:2379"},
           {"http://member.hostile.example", "member.hostile.example"},
           {"http://10.0.0.1.hostile.example", "10.0.0.1.hostile.example"},
       }) {
    EXPECT_FALSE(guard.allows_origin(foreign)) << foreign.origin;
  }
}

TEST(WebGuard, ReadsOriginsAsPeopleTypeThem) {
  for (const char* typed :
       {"https://ops.example", "HTTPS://Ops.Example/", "https://ops.example:443/rp/console/"}) {
    const WebGuard guard({.origins = {typed}});
    EXPECT_TRUE(guard.trusts_origin({"https://ops.example", "10.0.0.1:2379"})) << typed;
    EXPECT_FALSE(guard.allows_origin({"http://ops.example", "10.0.0.1:2379"})) << typed;
    EXPECT_FALSE(guard.allows_origin({"https://ops.example:8443", "10.0.0.1:2379"})) << typed;
  }
}

TEST(WebGuard, ServesOnlyKnownNamesWithoutTls) {
  const WebGuard guard({.listed_hosts = {"store:2379", "http://other/"}, .own_hosts = {"member"}});
  for (const char* host :
       {"store", "other:1", "member:2379", "localhost", "10.0.0.1:2379", "[fe80::1]:2379", ""})
    EXPECT_TRUE(guard.allows_host({.host = host})) << host;
  EXPECT_FALSE(guard.allows_host({.host = "hostile.example:2379"}));
  EXPECT_TRUE(guard.allows_host({.host = "hostile.example:2379", .is_tls = true}));
}

}  // namespace
}  // namespace rallypoint::server
