// The part of GrpcCore that decides who serves a stream: a gRPC method, or a handler of the router.
#include "server/clients/rpc/grpc_core.h"
#include "server/clients/rpc/grpc_timeout.h"
#include "server/clients/rpc/http2_request.h"
#include "server/clients/rpc/net_loop.h"

namespace rallypoint::server {

void Http2Head::clear() {
  constexpr size_t kKeptFieldBytes = 256;
  for (std::string* field : {&method, &authority, &content_type, &accept_encoding, &timeout}) {
    field->clear();
    if (field->capacity() > kKeptFieldBytes) field->shrink_to_fit();
  }
  has_origin = false;
}

int GrpcCore::headers_complete(GrpcCall& call, bool end_stream) {
  ++requests_;
  ping_is_due_ = true;
  const bool serves_grpc = site_ == nullptr || site_->serves_grpc;
  if (serves_grpc && call.is_post_ && call.is_grpc_) {
    begin_grpc(call);
  } else if (site_ == nullptr || (serves_grpc && table_.find(call.path_) != nullptr)) {
    refuse_non_grpc(call);
  } else if (keep(call, head_.size())) {
    begin_http(call, end_stream);
  } else {
    refuse(call);
  }
  head_.clear();
  if (end_stream) half_closed(call);
  return 0;
}

void GrpcCore::begin_grpc(GrpcCall& call) {
  if (call.timeout_is_malformed_) return call.finish(Status::internal(std::string(kMalformedTimeout)));
  // A script in a browser can send gRPC too. Other gRPC clients name no origin, and any authority.
  if (head_.has_origin && site_ != nullptr) {
    const WebGuard& guard = site_->loop.limits().web;
    const WebGuard::Request page{
        call.metadata("origin"),
        head_.authority.empty() ? call.metadata("host") : std::string_view(head_.authority), site_->is_tls,
        call.peer().address};
    if (const auto refusal = refusal_by(guard, page))
      return call.finish({Code::kPermissionDenied, refusal->text});
    call.is_from_foreign_page_ = !guard.trusts_origin(page);
  }
  if (call.deadline_.us != 0) schedule(call.deadline_, call.stream_);
  call.method_ = table_.find(call.path_);
  if (call.method_ == nullptr) {
    const std::string_view path = call.path_;
    const size_t slash = path.rfind('/');
    const std::string service(slash == std::string_view::npos || slash == 0 ? path
                                                                            : path.substr(1, slash - 1));
    const std::string method(slash == std::string_view::npos ? std::string_view() : path.substr(slash + 1));
    return call.finish(Status::unimplemented(table_.has_service(service)
                                                 ? "unknown method " + method + " for service " + service
                                                 : "unknown service " + service));
  }
  call.counted_.begin(*call.method_->counts);
  call.meter_ = ClientMeter(call.method_->path);
  if (call.method_->held) ++held_calls_;
  call.handler_ = call.method_->make(call);
}

void GrpcCore::begin_http(GrpcCall& call, bool end_stream) {
  ++http_requests_;
  call.deadline_ = Instant();  // The gateway keeps the deadline of its own calls.
  auto request = std::make_unique<Http2Request>(call, *site_);
  call.is_http_ = true;
  Http2Request& begun = *request;
  call.handler_ = std::move(request);
  begun.begin(head_, !end_stream);
}

Http2Request& GrpcCore::http_of(const GrpcCall& call) {
  RALLY_CHECK(call.is_http_ && call.handler_ != nullptr);
  return static_cast<Http2Request&>(*call.handler_);
}

}  // namespace rallypoint::server
