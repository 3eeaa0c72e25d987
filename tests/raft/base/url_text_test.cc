// raft/base/url_text.h
#include "raft/base/url_text.h"

#include <gtest/gtest.h>

namespace rallypoint::url_text {
namespace {

TEST(UrlText, SpellingsOfOneUrlAreEqual) {
  EXPECT_EQ(canonical("HTTP://Node-1.:02380/"), "http://node-1:2380");
  EXPECT_EQ(canonical("https://[2001:DB8:0:0:0:0:0:01]:2380"), "https://[2001:db8::1]:2380");
  EXPECT_EQ(canonical("http://[::ffff:a00:1]:2380"), "http://10.0.0.1:2380");
}

TEST(UrlText, OtherTextsStayAsTheyAre) {
  for (const char* text : {"unix:///Run/Peer.sock", "", "http://", "http://host", "http:"})
    EXPECT_EQ(canonical(text), text);
}

TEST(UrlText, AddressesAndLocalHostsAreRecognized) {
  EXPECT_TRUE(is_numeric("http://10.0.0.1:1") && is_numeric("http://[::1]:1"));
  EXPECT_FALSE(is_numeric("http://10.0.0.1.example:1") || is_numeric("unix://1"));
  for (const char* url :
       {"http://LocalHost:1", "http://127.8.0.1:1", "http://[0::1]:1", "http://0.0.0.0:1", "unix://p"})
    EXPECT_TRUE(is_local(url)) << url;
  EXPECT_FALSE(is_local("http://127.example:1") || is_local("http://10.0.0.1:1"));
}

}  // namespace
}  // namespace rallypoint::url_text
