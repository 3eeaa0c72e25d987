// The callers of raft/base/host_port.h accept different texts. Users depend on each of these differences.
#include <gmock/gmock.h>

#include "client/endpoint.h"
#include "server/common/config/options.h"
#include "server/coordination/transport/address.h"

namespace rallypoint {
namespace {

/// Each result is "<HOST PORT>", or a part of the error.
struct AddressCase {
  const char* text;
  const char* as_endpoint;
  const char* as_url;  ///< after "http://"
  const char* as_peer;
};

constexpr AddressCase kAddressCases[] = {
    {"a:1", "<a 1>", "<a 1>", "<a 1>"},
    {"[::1]:65535", "<::1 65535>", "<::1 65535>", "<::1 65535>"},
    {"", "there is no host", "has no port;", "has no port;"},
    {"a", "<a 2379>", "has no port;", "has no port;"},
    {"[::1]", "<::1 2379>", "has no port;", "no number"},
    {":1", "<localhost 1>", "has no host", "< 1>"},
    {"[]:1", "there is no host", "no IPv6 address", "< 1>"},
    {"a:", "\"\" is no port", "no port from 0", "no number"},
    {"a:0", "\"0\" is no port", "<a 0>", "<a 0>"},
    {"a:00080", "<a 00080>", "<a 80>", "<a 80>"},
    {"a:000080", "is no port", "<a 80>", "<a 80>"},
    {"a:65536", "is no port", "no port from 0", "no number"},
    {"a:+1", "is no port", "no port from 0", "no number"},
    {"a:1/", "<a 1>", "<a 1>", "no number"},
    {"a/b:1", "no host has", "more than a host", "<a/b 1>"},
    {"u@a:1", "contains '@'", "more than a host", "<u@a 1>"},
    {"::1:2", "\":1:2\" is no port", "without brackets", "without brackets"},
    {"[a]:1", "<a 1>", "no IPv6 address", "<a 1>"},
    {"[fe80::1%lo]:1", "<fe80::1%lo 1>", "no IPv6 address", "<fe80::1%lo 1>"},
    {"[::1:2", "is not closed", "has no port;", "unclosed bracket"},
    {"[::1]x:2", "something follows", "has no port;", "unclosed bracket"},
    {"[a]]:1", "something follows", "no IPv6 address", "<a] 1>"},
    {"a]:1", "<a] 1>", "has no port;", "<a] 1>"},
};

template <class Address>
std::string parts_or_error(const Result<Address>& address) {
  if (!address.is_ok()) return std::string(address.status().message());
  return (testing::Message() << '<' << address->host << ' ' << address->port << '>').GetString();
}

TEST(Addresses, EachCallerKeepsItsOwnRules) {
  for (const AddressCase& one : kAddressCases) {
    SCOPED_TRACE(one.text);
    const std::string url = std::string("http://") + one.text;
    EXPECT_THAT(parts_or_error(client::parse_endpoint(one.text)), testing::HasSubstr(one.as_endpoint));
    EXPECT_THAT(parts_or_error(client::parse_endpoint(url)), testing::HasSubstr(one.as_endpoint));
    EXPECT_THAT(parts_or_error(server::Url::parse(url)), testing::HasSubstr(one.as_url));
    EXPECT_THAT(parts_or_error(server::split_address(one.text)), testing::HasSubstr(one.as_peer));
  }
}

TEST(Addresses, OnlyAnIpv6AddressGetsItsBracketsBack) {
  EXPECT_EQ(client::parse_endpoint("HTTPS://[::1]/").value().authority(), "[::1]:2379");
  EXPECT_EQ(client::parse_endpoint("[a]:1").value().authority(), "a:1");
}

}  // namespace
}  // namespace rallypoint
