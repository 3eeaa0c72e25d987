#include "client/light/convert.h"

#include <algorithm>
#include <cmath>

#include "client/kv.h"

namespace rallypoint::light {
namespace {

constexpr Seconds kLongestWait = std::chrono::years(30);

etcdserverpb::Compare to_compare(const Condition& condition) {
  using Target = Condition::Target;
  etcdserverpb::Compare compare;
  client::set_range(compare, condition.key, condition.prefix, {});
  compare.set_target(static_cast<etcdserverpb::Compare::CompareTarget>(condition.target));
  compare.set_result(static_cast<etcdserverpb::Compare::CompareResult>(condition.relation));
  if (condition.target == Target::kVersion) compare.set_version(condition.number);
  if (condition.target == Target::kCreateRevision) compare.set_create_revision(condition.number);
  if (condition.target == Target::kModRevision) compare.set_mod_revision(condition.number);
  if (condition.target == Target::kValue) compare.set_value(condition.text);
  if (condition.target == Target::kLease) compare.set_lease(condition.number);
  return compare;
}

std::vector<KeyValue> take_pairs(google::protobuf::RepeatedPtrField<mvccpb::KeyValue>& messages) {
  std::vector<KeyValue> pairs;
  pairs.reserve(messages.size());
  for (auto& message : messages) pairs.push_back(take(message));
  return pairs;
}

}  // namespace

Duration to_duration(Seconds time) {
  const double seconds = std::min(std::max(1e-6, time.count()), kLongestWait.count());
  return Duration::micros(std::llround(seconds * 1e6));
}

Duration to_timeout(Seconds timeout) {
  return timeout.count() >= kLongestWait.count() ? Duration::micros(-1) : to_duration(timeout);
}

etcdserverpb::RangeRequest to_request(std::string_view key, const GetOptions& options) {
  using Request = etcdserverpb::RangeRequest;
  const auto ascending = options.sort_by == SortBy::kKey ? Request::NONE : Request::ASCEND;
  return client::range_request(key, {.prefix = options.prefix,
                                     .range_end = options.range_end,
                                     .revision = options.revision,
                                     .limit = options.limit,
                                     .serializable = options.serializable,
                                     .keys_only = options.keys_only,
                                     .count_only = options.count_only,
                                     .sort_by = static_cast<Request::SortTarget>(options.sort_by),
                                     .sort_order = options.descending ? Request::DESCEND : ascending});
}

etcdserverpb::PutRequest to_request(std::string_view key, std::string_view value, const PutOptions& options) {
  return client::put_request(key, value,
                             {options.lease, options.prev_kv, options.keep_value, options.keep_lease});
}

etcdserverpb::DeleteRangeRequest to_request(std::string_view key, const DeleteOptions& options) {
  return client::delete_request(key, {options.prefix, options.range_end, options.prev_kv});
}

etcdserverpb::TxnRequest to_request(const Txn& txn) {
  etcdserverpb::TxnRequest request;
  for (const Condition& condition : txn.conditions) *request.add_compare() = to_compare(condition);
  for (const Operation& operation : txn.on_success)
    (void)request.add_success()->ParseFromString(operation.encoded);
  for (const Operation& operation : txn.on_failure)
    (void)request.add_failure()->ParseFromString(operation.encoded);
  return request;
}

KeyValue take(mvccpb::KeyValue& pair) {
  return {.key = std::move(*pair.mutable_key()),
          .value = std::move(*pair.mutable_value()),
          .create_revision = pair.create_revision(),
          .mod_revision = pair.mod_revision(),
          .version = pair.version(),
          .lease = pair.lease()};
}

Event take(mvccpb::Event& event) {
  Event result{.is_delete = event.type() == mvccpb::Event::DELETE, .pair = take(*event.mutable_kv())};
  if (event.has_prev_kv()) result.previous = take(*event.mutable_prev_kv());
  return result;
}

Response take(etcdserverpb::RangeResponse& message) {
  return {message.header().revision(), take_pairs(*message.mutable_kvs()), message.count(), message.more()};
}

Response take(etcdserverpb::PutResponse& message) {
  Response response{message.header().revision()};
  if (message.has_prev_kv()) response.pairs.push_back(take(*message.mutable_prev_kv()));
  return response;
}

Response take(etcdserverpb::DeleteRangeResponse& message) {
  return {message.header().revision(), take_pairs(*message.mutable_prev_kvs()), message.deleted()};
}

TxnResponse take(etcdserverpb::TxnResponse& message) {
  TxnResponse result{message.succeeded(), message.header().revision()};
  for (auto& step : *message.mutable_responses()) {
    Response& response = result.responses.emplace_back();
    if (step.has_response_range()) response = take(*step.mutable_response_range());
    if (step.has_response_put()) response = take(*step.mutable_response_put());
    if (step.has_response_delete_range()) response = take(*step.mutable_response_delete_range());
  }
  return result;
}

}  // namespace rallypoint::light
