// A running HttpServer for tests that speak HTTP/2 to it: the node's answers by hand, and how much memory it all takes.
#pragma once

#include <string>
#include <string_view>

#include "storage/etcd_api/rpc.pb.h"
#include "tests/support/http_server_fixture.h"
#include "tests/support/raw_h2_client.h"

namespace rallypoint::server {

inline constexpr std::string_view kPutPath = "/etcdserverpb.KV/Put";
inline constexpr std::string_view kRangePath = "/etcdserverpb.KV/Range";
inline constexpr std::string_view kRangeStreamPath = "/etcdserverpb.KV/RangeStream";
inline constexpr std::string_view kWatchPath = "/etcdserverpb.Watch/Watch";
inline constexpr std::string_view kKeepAlivePath = "/etcdserverpb.Lease/LeaseKeepAlive";

class Http2Test : public HttpServerTest {
 protected:
  static void answer(const Call& call, decltype(Reply::body) body, bool final = true);
  static void answer(const Call& call, const google::protobuf::Message& message, bool final = true);
  static WatchParts part(const etcdserverpb::WatchResponse& response);
  static etcdserverpb::WatchResponse event(size_t value_bytes);
  static etcdserverpb::RangeResponse pairs(size_t value_bytes);
  static etcdserverpb::RangeRequest range(std::string_view key = "a");
  static etcdserverpb::PutRequest put(std::string_view key = "a");
  static etcdserverpb::WatchRequest watch(std::string_view key = "a");

  /// Under a sanitizer most of what is resident is its own: red zones, and freed memory that it keeps aside.
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
  static constexpr bool kMemoryIsOurs = false;
#else
  static constexpr bool kMemoryIsOurs = true;
#endif
  /// Of this process, server and client together, in bytes; without what earlier tests have freed.
  static int64_t resident_bytes();
};

}  // namespace rallypoint::server
