// The C interface: clients and calls.
#include "client/c/rallypoint_c.h"

#include <algorithm>
#include <cstdlib>
#include <exception>
#include <utility>

#include "client/c/handles.h"
#include "client/net/tls_context.h"
#include "client/rally_methods.h"
#include "client/rendezvous_client.h"
#include "raft/base/reason.h"

using namespace rallypoint;
using namespace rallypoint::client;
using namespace rallypoint::client::binding;

namespace {

OperationPointer send_call(rp_client* client, std::string method, MethodTypes types, std::string request,
                           CallOptions options, uint64_t token) {
  return client->start(types, [client, token, method = std::move(method), request = std::move(request),
                               options = std::move(options)](const OperationPointer& operation) mutable {
    const auto done = [client, operation](const Status& status, std::string answer) {
      operation->stop = nullptr;
      client->finish(operation, status, status.is_ok() ? std::optional(std::move(answer)) : std::nullopt);
    };
    const CallId id = client->channel->call(method, std::move(request), std::move(options), done);
    operation->stop = [client, id] { client->channel->cancel(id); };
    operation->token = token;
  });
}

Result<OperationPointer> start_call(rp_client* client, const char* method, const char* request,
                                    double timeout_s, int repeatable, const char* key, uint64_t token) {
  const auto types = types_of(method);
  RALLY_RETURN_IF_ERROR(types.status());
  auto bytes = encode(*types->request, request);
  RALLY_RETURN_IF_ERROR(bytes.status());
  CallOptions options;
  options.timeout = to_duration(timeout_s);
  options.held = timeout_s != 0;
  options.repeatable = repeatable != 0;
  options.once = key != nullptr;
  if (key != nullptr) options.idempotency_key = key;
  if (method == kStoreCall.path) {
    const ForkGuard guard;
    v1::StoreRequest store_request;
    options.changes_last = store_request.ParseFromString(*bytes) && changes_last(kStoreCall, store_request);
  }
  return send_call(client, method, *types, std::move(*bytes), std::move(options), token);
}

Result<ChannelOptions> read_client_options(const char* text) {
  ChannelOptions options;
  bool for_agents = false;
  const Status status = read_arguments(text, "options",
                                       {{"endpoints", &options.endpoints},
                                        {"dial_timeout_ms", &options.dial_timeout},
                                        {"call_timeout_ms", &options.call_timeout},
                                        {"for_agents", &for_agents},
                                        {"ca_file", &options.tls.ca_file},
                                        {"cert_file", &options.tls.cert_file},
                                        {"key_file", &options.tls.key_file},
                                        {"server_name", &options.tls.server_name},
                                        {"insecure_skip_verify", &options.tls.insecure_skip_verify},
                                        {"user", &options.credentials.user},
                                        {"password", &options.credentials.password},
                                        {"run", &options.credentials.run},
                                        {"token", &options.credentials.token}});
  RALLY_RETURN_IF_ERROR(status);
  return for_agents ? RendezvousClient::options_for(options) : options;
}

std::string endpoint_of(rp_client* client) {
  std::string endpoint;
  client->loop.run([&] { endpoint = client->channel->endpoint(); });
  return endpoint;
}

}  // namespace

OperationPointer rp_client::start(MethodTypes types, std::function<void(const OperationPointer&)> begin) {
  auto operation = std::make_shared<Operation>();
  operation->types = types;
  loop.post([this, operation, begin = std::move(begin)] {
    if (is_shut_down) return cancel(operation);
    operations.insert(operation);
    begin(operation);
  });
  return operation;
}

void rp_client::finish(const OperationPointer& operation, const Status& status,
                       std::optional<std::string> answer) {
  // The arguments may belong to something that is freed here, so everything is freed at the end.
  const auto entry = operations.extract(operation);
  const auto stream = std::exchange(operation->stream, nullptr);
  const auto resume = std::exchange(operation->resume, nullptr);
  const auto stop = std::exchange(operation->stop, nullptr);
  operation->lease_end_us = 0;
  operation->inbox.end(status, std::move(answer));
  if (stop) stop();
}

void rp_client::cancel(const OperationPointer& operation) {
  finish(operation, Status(Code::kCancelled, is_shut_down ? "the client was closed" : "cancelled"));
}

const char* rp_last_reason(void) {
  return reason_name(last_reason());
}

void rp_free(char* text) {
  std::free(text);
}

rp_client* rp_open(const char* options, char** out) {
  const auto parsed = read_client_options(options);
  if (!parsed.is_ok()) return return_null(parsed.status(), out);
  try {
    auto client = std::make_unique<rp_client>();
    client->loop.run([&] {
      net::ignore_system_openssl_config();  // The library has its own copy of OpenSSL.
      client->channel = std::make_unique<Channel>(client->loop.context(), *parsed);
    });
    *out = nullptr;
    return client.release();
  } catch (const std::exception& error) {  // The process has no thread or descriptor left.
    return return_null(Status::internal(std::string("cannot create a client: ") + error.what()), out);
  }
}

void rp_shutdown(rp_client* client) {
  client->loop.run([client] {
    client->is_shut_down = true;
    for (const OperationPointer& operation : std::exchange(client->operations, {})) client->cancel(operation);
  });
}

void rp_close(rp_client* client) {
  if (client == nullptr) return;
  rp_shutdown(client);
  client->loop.run([client] { client->channel.reset(); });
  delete client;
}

char* rp_endpoint(rp_client* client) {
  return copy_out(endpoint_of(client));
}

int rp_probe(rp_client* client, double timeout_s, char** out) {
  CallOptions options;
  options.timeout = to_duration(timeout_s);
  options.fail_fast = true;
  // A member refuses the empty request without asking the leader.
  Status status = send_call(client, std::string(kDescribe.path), {}, {}, options, 0)
                      ->inbox.take(-1)
                      .end.value_or(Status::ok());
  const std::string endpoint = endpoint_of(client);
  if (status.code() == Code::kInvalidArgument && !endpoint.empty()) status = Status::ok();
  if (status.code() == Code::kUnimplemented)
    status = Status::unimplemented("the server at " + endpoint + " is not Rallypoint: " + status.message());
  return return_code(status, out);
}

int rp_call(rp_client* client, const char* method, const char* request, double timeout_s, int repeatable,
            const char* key, uint64_t token, char** out) {
  const auto call = start_call(client, method, request, timeout_s, repeatable, key, token);
  if (!call.is_ok()) return return_code(call.status(), out);
  const Inbox::Item item = (*call)->inbox.take(-1);
  if (!item.message) return return_code(item.end.value_or(Status::internal("the call has no answer")), out);
  return return_text(decode(*(*call)->types.response, *item.message), out);
}

rp_stream* rp_call_start(rp_client* client, const char* method, const char* request, double timeout_s,
                         int repeatable, const char* key, char** out) {
  const auto call = start_call(client, method, request, timeout_s, repeatable, key, 0);
  if (!call.is_ok()) return return_null(call.status(), out);
  *out = nullptr;
  return new rp_stream{client, *call};
}

void rp_cancel(rp_client* client, uint64_t token) {
  if (token == 0) return;
  client->loop.post([client, token] {
    const auto found = std::ranges::find(client->operations, token, &Operation::token);
    if (found != client->operations.end()) client->cancel(OperationPointer(*found));
  });
}
