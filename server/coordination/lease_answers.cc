#include "server/coordination/lease_answers.h"

namespace rallypoint::server {

Bytes keep_alive_answer(const StateMachine& machine, const mvcc::HeaderInfo& header, int64_t lease,
                        int64_t ttl_s) {
  etcdserverpb::LeaseKeepAliveResponse response;
  fill_header(*response.mutable_header(), header, machine.v3().keyspace().revision());
  response.set_id(lease);
  response.set_ttl(ttl_s);
  return Bytes(response.SerializeAsString());
}

Bytes time_to_live_answer(const StateMachine& machine, const mvcc::HeaderInfo& header, int64_t lease,
                          int64_t ttl_s, bool with_keys) {
  const lease::Lessor& lessor = machine.v3().lessor();
  etcdserverpb::LeaseTimeToLiveResponse response;
  fill_header(*response.mutable_header(), header, machine.v3().keyspace().revision());
  response.set_id(lease);
  response.set_ttl(ttl_s);
  if (const auto info = lessor.find(lease); info && ttl_s >= 0) {
    response.set_grantedttl(info->granted_s);
    if (with_keys)
      for (std::string& key : lessor.keys(lease)) response.add_keys(std::move(key));
  }
  return Bytes(response.SerializeAsString());
}

}  // namespace rallypoint::server
