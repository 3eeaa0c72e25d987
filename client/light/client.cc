#include "client/light/client.h"

#include "client/client.h"
#include "client/light/convert.h"

namespace rallypoint::light {
namespace {

template <class Message>
auto take_result(Result<Message> answer) -> Result<decltype(take(*answer))> {
  RALLY_RETURN_IF_ERROR(answer.status());
  return take(*answer);
}

}  // namespace

Client::Client(Options options) : timeout_(options.timeout) {
  client::ChannelOptions channel;
  channel.endpoints = std::move(options.endpoints);
  channel.call_timeout = to_timeout(options.timeout);
  channel.tls = std::move(options.tls);
  channel.credentials = std::move(options.credentials);
  channel.hooks = std::move(options.hooks);
  full_ = std::make_shared<client::Client>(std::move(channel));
}

Client Client::with_timeout(Seconds timeout) const {
  Client copy = *this;
  copy.timeout_ = timeout;
  return copy;
}

Result<std::optional<KeyValue>> Client::get(std::string_view key, const GetOptions& options) const {
  GetOptions first = options;
  first.limit = 1;
  auto found = range(key, first);
  RALLY_RETURN_IF_ERROR(found.status());
  return found->pairs.empty() ? std::nullopt : std::optional(std::move(found->pairs.front()));
}

Result<Response> Client::range(std::string_view key, const GetOptions& options) const {
  return take_result(full_->call(client::kRange, to_request(key, options), {to_timeout(timeout_)}));
}

Result<Response> Client::put(std::string_view key, std::string_view value, const PutOptions& options) const {
  return take_result(full_->call(client::kPut, to_request(key, value, options), {to_timeout(timeout_)}));
}

Result<Response> Client::del(std::string_view key, const DeleteOptions& options) const {
  return take_result(full_->call(client::kDeleteRange, to_request(key, options), {to_timeout(timeout_)}));
}

Result<TxnResponse> Client::txn(const Txn& txn) const {
  return take_result(full_->call(client::kTxn, to_request(txn), {to_timeout(timeout_)}));
}

Status Client::compact(int64_t revision) const {
  etcdserverpb::CompactionRequest request;
  request.set_revision(revision);
  return full_->call(client::kCompact, request, {to_timeout(timeout_)}).status();
}

}  // namespace rallypoint::light
