// Conversions between the values of the light API and those of the full API. Only the source files of this
// folder include it.
#pragma once

#include "client/channel.h"
#include "client/light/txn.h"
#include "storage/etcd_api/kv.pb.h"

namespace rallypoint::light {

/// The result is between 1 microsecond and 30 years, so it neither means "no timeout" nor overflows.
Duration to_duration(Seconds time);
/// Like to_duration(), but 30 years or more become the negative value for "no timeout".
Duration to_timeout(Seconds timeout);

etcdserverpb::RangeRequest to_request(std::string_view key, const GetOptions& options);
etcdserverpb::PutRequest to_request(std::string_view key, std::string_view value, const PutOptions& options);
etcdserverpb::DeleteRangeRequest to_request(std::string_view key, const DeleteOptions& options);
etcdserverpb::TxnRequest to_request(const Txn& txn);

/// These move the strings out of the message.
KeyValue take(mvccpb::KeyValue& pair);
Event take(mvccpb::Event& event);
Response take(etcdserverpb::RangeResponse& message);
Response take(etcdserverpb::PutResponse& message);
Response take(etcdserverpb::DeleteRangeResponse& message);
TxnResponse take(etcdserverpb::TxnResponse& message);

}  // namespace rallypoint::light
