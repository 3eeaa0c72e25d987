// Which calls a member sends away while it is not current, and with which error. The gate refuses new calls
// (server/clients/api/gate_rpc.cc), and each handler ends its open call in send_away().
//
// Only two kinds of clients go to another member after an error, and lose nothing by it. All others wait
// here, because jetcd and python-etcd3 would report an outage, and would not repeat a write.
#pragma once

#include <cstdint>
#include <string_view>

#include "server/clients/rpc/returning_calls.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server::v3 {

enum class Failover : uint8_t {
  kNone,
  /// etcd's Go client. It repeats reads and resumes streams, but may have no other endpoint.
  kEtcdGo,
  /// Our client says that it knows another member, and that it can repeat this call whatever became of it.
  kOwn,
};

Failover failover_of(const Rpc& rpc);
/// True if etcd would accept no connection in this state. The others may well have a leader then.
bool is_like_stopped_etcd(ServiceState state);
/// In any other state without a leader, a call that requires one gets kNone, because it must hear "no
/// leader".
Failover failover_of(const Rpc& rpc, ServiceState state);

/// False if the member serves this new call, or lets it wait, although it is not current.
bool is_refused(Failover client, const RpcMethod& method, std::string_view message, Freshness freshness);

/// A stream of renewals has failed here. If the member is not current, the Go client opens the next
/// elsewhere.
void divert_renewals(Rpc& rpc);

/// How long the Go client waits for a call that no member can answer, if none sends it away. A `time_left` of
/// 0 means no deadline.
Duration patience_of_go_client(const RpcMethod& method, Duration time_left, Duration request_timeout);

/// How long a member without data keeps this try before it refuses it.
Duration hold_without_data(const ReturningCalls::Try& call, Duration time_left, bool has_leader);

/// The newest revision that a request to read or watch keys names, or 0.
int64_t revision_named_in(const RpcMethod& method, std::string_view message);

/// Gives the error the only text after which the Go client repeats a write. The call was never proposed.
Status with_text_for_repetition(const Status& error);

/// The error for a call that was never proposed. `is_repeated` says that the Go client repeats it after any
/// text.
Status unexecuted_error(Failover client, Freshness freshness, bool is_repeated);

}  // namespace rallypoint::server::v3
