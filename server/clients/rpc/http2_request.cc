#include "server/clients/rpc/http2_request.h"

#include <algorithm>
#include <cctype>
#include <charconv>
#include <vector>

#include "server/clients/rpc/net_loop.h"

namespace rallypoint::server {
namespace {

/// GrpcCore tells answers from streams by a call's method.
const RpcMethod& method_for_http(bool is_stream) {
  const auto make = [](bool streams) {
    RpcMethod method(Permission::kOfMethod);
    method.server_streams = streams;
    return method;
  };
  static const RpcMethod answer = make(false), stream = make(true);
  return is_stream ? stream : answer;
}

bool passes_check(int (*check)(const uint8_t*, size_t), std::string_view text) {
  return check(reinterpret_cast<const uint8_t*>(text.data()), text.size()) != 0;
}

/// The fields of one HEADERS frame. nghttp2 copies them, and turns their names into lower case.
class Http2Fields {
 public:
  explicit Http2Fields(int status) : status_(std::to_string(status)) { add(":status", status_); }
  /// A line break in the value, which may come from a request, ends the value.
  void add(std::string_view name, std::string_view value) {
    const auto bytes = [](std::string_view text) {
      return reinterpret_cast<uint8_t*>(const_cast<char*>(text.data()));
    };
    value = value.substr(0, value.find_first_of("\r\n"));
    fields_.push_back({bytes(name), bytes(value), name.size(), value.size(), NGHTTP2_NV_FLAG_NONE});
  }
  [[nodiscard]] std::span<const nghttp2_nv> all() const { return fields_; }

 private:
  const std::string status_;
  std::vector<nghttp2_nv> fields_;
};

}  // namespace

// ---- The request ----

void Http2Request::begin(const Http2Head& head, bool has_body) {
  const HttpLimits& limits = site_.loop.limits();
  call_.method_ = &method_for_http(false);
  if (const std::string_view fault = take_fields(head); !fault.empty())
    return refuse({400, "400 Bad Request: " + std::string(fault) + "\n"});
  if (const auto refusal = refusal_by(limits.web, for_guard())) return refuse(*refusal);
  body_limit_ = BodyLimit(request_.target, limits);
  if (content_length_.value_or(0) > body_limit_.sent_bytes_max()) return refuse(body_limit_.refusal());
  if (!has_body) return;
  wake_after(Duration::millis(limits.body_timeout.count()));
  if (!request_.expects_continue) return;
  const Http2Fields go_on(100);
  nghttp2_submit_headers(core_.session_, NGHTTP2_FLAG_NONE, call_.stream_, nullptr, go_on.all().data(),
                         go_on.all().size(), nullptr);
}

std::string_view Http2Request::take_fields(const Http2Head& head) {
  request_.method = call_.is_post_ ? "POST" : head.method;
  request_.target = std::move(call_.path_);
  request_.host = head.authority;
  request_.content_type = head.content_type;
  request_.accept_encoding = head.accept_encoding;
  if (!head.timeout.empty()) request_.add_field("grpc-timeout", head.timeout);
  if (!passes_check(nghttp2_check_method, request_.method)) return "the method is missing or malformed";
  if (!request_.target.starts_with('/') && request_.target != "*") return "the path must begin with a slash";
  if (!passes_check(nghttp2_check_path, request_.target))
    return "the path has a blank or a control character";
  for (const auto& [name, value] : std::exchange(call_.metadata_, {})) {
    if (!passes_check(nghttp2_check_header_name, name) || !passes_check(nghttp2_check_header_value, value))
      return "a header field is malformed";
    if (name == "host") {
      if (request_.host.empty()) request_.host = value;
      if (request_.host != value) return "more than one Host header";
    } else if (name == "content-length") {
      uint64_t length = 0;
      const auto [end, error] = std::from_chars(value.data(), value.data() + value.size(), length);
      if (error != std::errc() || end != value.data() + value.size() ||
          content_length_.value_or(length) != length)
        return "bad Content-Length";
      content_length_ = length;
    } else {
      request_.add_field(name, value);
    }
  }
  return "";  // The host may be missing, as in HTTP/1.0. HAProxy's health checks name none.
}

void Http2Request::take_body(std::string_view part) {
  if (!body_limit_.add(part)) return refuse(body_limit_.refusal());
  call_.in_.append(part);
  core_.charge_input(call_);
}

void Http2Request::serve() {
  // A proxy may end a stream early, and a part of a form would still be a valid request.
  if (content_length_.value_or(call_.in_.size()) != call_.in_.size())
    return refuse({400, "400 Bad Request: the body does not have the size that Content-Length states\n"});
  call_.in_charge_.set(0);
  call_.request_charge_.set(call_.in_.size());
  request_.body = std::exchange(call_.in_, {});
  call_.wake_at_ = Instant();
  state_ = State::kServing;
  request_.serve(site_.router, *this);
  recount();
}

void Http2Request::refuse(const HttpRefusal& refusal) {
  site_.loop.counters().bad_requests.fetch_add(1, std::memory_order_relaxed);
  state_ = State::kServing;
  respond_text(*this, refusal.status, refusal.text);
}

void Http2Request::abort(const char* reason) {
  if (state_ == State::kReceiving)
    return refuse({503, std::string("503 Service Unavailable: ") + reason + "\n"});
  // A write may still be executed, which no HTTP status says.
  core_.reset(call_, NGHTTP2_INTERNAL_ERROR);
}

void Http2Request::recount() {
  const bool counts = (state_ == State::kServing || state_ == State::kStreaming) && !lasts();
  if (std::exchange(is_counted_, counts) == counts) return;
  counts ? ++core_.short_http_requests_ : --core_.short_http_requests_;
}

// ---- Events ----

void Http2Request::on_reply(Reply&& reply) {
  if (reply.token != token_) return;
  if (exchange_) {
    exchange_->on_reply(std::move(reply));
  } else {
    if (reply.final) is_watching_ = false;
    handler_->on_reply(std::move(reply), *this);
  }
  recount();
}

void Http2Request::on_writable() {
  if (exchange_) exchange_->on_writable();
}

void Http2Request::on_wake() {
  if (state_ == State::kReceiving) {
    if (!call_.half_closed_) refuse({408, "408 Request Timeout: the request did not arrive in time\n"});
  } else if (exchange_) {
    exchange_->on_wake();
  }
}

void Http2Request::on_cancel() {
  // This also ends a read that waits.
  if (token_ != 0 && !exchange_) submit(CancelWatch{call_.call()});
  if (exchange_) exchange_->on_gone();
  state_ = State::kOver;
  recount();
}

// ---- The handler's side ----

Call Http2Request::await(const Handler& handler, bool is_watch) {
  RALLY_CHECK(state_ == State::kServing && token_ == 0);
  handler_ = &handler;
  is_watching_ = is_watch;
  return new_call();
}

void Http2Request::keep(std::unique_ptr<Exchange> exchange) {
  RALLY_CHECK(state_ == State::kServing && token_ == 0 && !exchange_);
  exchange_ = std::move(exchange);
}

std::unique_ptr<Exchange> Http2Request::release() {
  token_ = 0;
  call_.wake_at_ = Instant();
  return std::move(exchange_);
}

Call Http2Request::new_call() {
  Call call = call_.new_call();
  call.caller = caller();
  token_ = call.token;
  return call;
}

bool Http2Request::is_from_foreign_page() const {
  return !request_.origin.empty() && !site_.loop.limits().web.trusts_origin(for_guard());
}

void Http2Request::run_aside(std::function<void()> work, bool is_very_long) {
  site_.loop.run_aside(std::move(work), is_very_long);
}

std::string& Http2Request::scratch() {
  return site_.loop.scratch();
}

// ---- The answer ----

bool Http2Request::send_head(const ResponseHead& head, std::optional<size_t> body_bytes) {
  RALLY_CHECK(state_ == State::kServing);
  report_result(head.status());
  count_response(body_bytes.value_or(0));
  Http2Fields fields(head.status());
  for (const ResponseHead::Field& field : head) fields.add(field.name, field.value);
  if (!head.content_type().empty()) fields.add("content-type", head.content_type());
  fields.add("date", site_.loop.date());
  add_cors_fields(site_.loop.limits().web, for_guard(),
                  [&](std::string_view name, std::string_view value) { fields.add(name, value); });
  // These two have no body by definition, so they state no length (RFC 9110 8.6).
  const bool is_bodiless = head.status() == 204 || head.status() == 304;
  const std::string length = std::to_string(body_bytes.value_or(0));
  if (body_bytes && !is_bodiless) fields.add("content-length", length);
  const bool has_body = !is_bodiless && request_.method != "HEAD" && body_bytes != size_t{0};
  core_.submit_head(call_, fields.all(), has_body);
  return has_body;
}

void Http2Request::respond(const ResponseHead& head, std::string_view body) {
  if (send_head(head, body.size())) call_.queue({}, body);
  finish();
}

void Http2Request::respond_shared(const ResponseHead& head, const Bytes& body, bool is_exclusive) {
  if (send_head(head, body.size())) call_.queue(body, {}, is_exclusive);
  finish();
}

void Http2Request::begin_stream(const ResponseHead& head) {
  call_.method_ = &method_for_http(true);
  if (!send_head(head, std::nullopt)) return finish();
  state_ = State::kStreaming;
}

bool Http2Request::begin_part(size_t bytes) {
  RALLY_CHECK(is_streaming());
  const HttpLimits& limits = site_.loop.limits();
  // A v2 watch can't pause, and one connection may have thousands of them.
  const bool is_connection_full = account().is_overdrawn(Pool::kAnswers);
  if (!exchange_ &&
      queued_bytes() > (is_connection_full ? kRpcStreamEarlyHighWater : limits.stream_bytes_max)) {
    end_stream();  // The client gets what is queued, and resumes from there.
    return false;
  }
  count_response(bytes);
  return true;
}

void Http2Request::stream_part(std::string_view part) {
  if (begin_part(part.size())) call_.queue({}, part);
}

void Http2Request::stream_shared(const Bytes& part) {
  if (begin_part(part.size())) call_.queue(part, {});
}

void Http2Request::end_stream() {
  RALLY_CHECK(is_streaming());
  finish();
}

void Http2Request::finish() {
  end_count();
  // The answer to HEAD ends while the watch stands.
  if (std::exchange(is_watching_, false)) submit(CancelWatch{call_.call()});
  state_ = State::kOver;
  recount();
  call_.finish(Status::ok());
  core_.take_messages(call_);  // This frees the part of a body that was refused.
}

}  // namespace rallypoint::server
