#include "tests/support/http2_fixture.h"

#include <malloc.h>

#include <fstream>
#include <utility>

namespace rallypoint::server {

void Http2Test::answer(const Call& call, decltype(Reply::body) body, bool final) {
  Reply reply;
  reply.body = std::move(body);
  reply.final = final;
  FakeBackend::answer(call, std::move(reply));
}

void Http2Test::answer(const Call& call, const google::protobuf::Message& message, bool final) {
  answer(call, Bytes(message.SerializeAsString()), final);
}

WatchParts Http2Test::part(const etcdserverpb::WatchResponse& response) {
  return {{{0, Bytes(response.SerializeAsString())}}};
}

etcdserverpb::WatchResponse Http2Test::event(size_t value_bytes) {
  etcdserverpb::WatchResponse response;
  response.add_events()->mutable_kv()->set_value(std::string(value_bytes, 'x'));
  return response;
}

etcdserverpb::RangeResponse Http2Test::pairs(size_t value_bytes) {
  etcdserverpb::RangeResponse response;
  response.add_kvs()->set_value(std::string(value_bytes, 'x'));
  return response;
}

etcdserverpb::RangeRequest Http2Test::range(std::string_view key) {
  etcdserverpb::RangeRequest request;
  request.set_key(std::string(key));
  return request;
}

etcdserverpb::PutRequest Http2Test::put(std::string_view key) {
  etcdserverpb::PutRequest request;
  request.set_key(std::string(key));
  return request;
}

etcdserverpb::WatchRequest Http2Test::watch(std::string_view key) {
  etcdserverpb::WatchRequest request;
  request.mutable_create_request()->set_key(std::string(key));
  return request;
}

int64_t Http2Test::resident_bytes() {
  malloc_trim(0);
  std::ifstream file("/proc/self/statm");
  int64_t all = 0, resident = 0;
  file >> all >> resident;
  return resident * 4096;
}

}  // namespace rallypoint::server
