// Http2Request serves one HTTP/2 stream that is not a gRPC call with the router's handlers, as Http1Session
// does for HTTP/1.1. It is the handler of its GrpcCall, so both kinds of streams share the connection's flow
// control, timers and limits. GrpcCore owns it, and destroys it after its end, when it is not on the stack.
//
//   receiving -> (held while the connection has too much open) -> serving -> over
//
// nghttp2 does not check HTTP's rules for us (see GrpcCore's constructor), so begin() does (RFC
// 9113 8.2, 8.3). The net loop's thread only.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "server/clients/rpc/exchange.h"
#include "server/clients/rpc/grpc_core.h"
#include "server/clients/rpc/received_request.h"

namespace rallypoint::server {

class Http2Request final : public RpcHandler, public Responder {
 public:
  Http2Request(GrpcCall& call, const HttpSite& site) : call_(call), core_(call.core_), site_(site) {}

  /// The headers are complete. Takes them from the call and from `head`, and may refuse the request.
  void begin(const Http2Head& head, bool has_body);
  void take_body(std::string_view part);
  /// The request is complete, and the connection has room for its answer.
  void serve();
  /// Ends the request from outside: it is refused if no handler has seen it, and else its stream is reset.
  void abort(const char* reason);
  /// True if a stop of the member should wait for it.
  [[nodiscard]] bool is_short() const { return !lasts(); }

  void on_message(std::string_view) override {}
  void on_reply(Reply&& reply) override;
  void on_writable() override;
  void on_wake() override;
  void on_cancel() override;

  void respond(const ResponseHead& head, std::string_view body) override;
  void respond_shared(const ResponseHead& head, const Bytes& body, bool is_exclusive) override;
  void begin_stream(const ResponseHead& head) override;
  void stream_part(std::string_view part) override;
  void stream_shared(const Bytes& part) override;
  void end_stream() override;
  [[nodiscard]] bool is_streaming() const override { return state_ == State::kStreaming; }
  Call await(const Handler& handler, bool is_watch) override;
  void keep(std::unique_ptr<Exchange> exchange) override;
  std::unique_ptr<Exchange> release() override;
  Call new_call() override;
  void submit(Request&& request) override { call_.submit(std::move(request)); }
  [[nodiscard]] const ClientPeer& peer() const override { return call_.peer(); }
  [[nodiscard]] Account account() const override { return call_.account(); }
  [[nodiscard]] bool is_from_foreign_page() const override;
  [[nodiscard]] size_t queued_bytes() const override { return call_.queued_bytes(); }
  [[nodiscard]] bool is_backed_up() const override { return call_.is_backed_up(); }
  void wake_after(Duration delay) override { call_.wake_after(delay); }
  void run_aside(std::function<void()> work, bool is_very_long) override;
  std::string& scratch() override;

 private:
  enum class State : uint8_t { kReceiving, kServing, kStreaming, kOver };

  /// Returns what is malformed, or nothing.
  std::string_view take_fields(const Http2Head& head);
  void refuse(const HttpRefusal& refusal);
  /// Returns whether a body follows. `body_bytes` is empty for a stream.
  bool send_head(const ResponseHead& head, std::optional<size_t> body_bytes);
  /// Returns false if the part must be dropped.
  bool begin_part(size_t bytes);
  void finish();
  /// Keeps GrpcCore's number of short requests up to date.
  void recount();
  [[nodiscard]] bool lasts() const { return is_watching_ || (exchange_ && exchange_->lasts()); }
  [[nodiscard]] WebGuard::Request for_guard() const {
    return request_.for_guard(site_.is_tls, peer().address);
  }

  GrpcCall& call_;
  GrpcCore& core_;
  const HttpSite& site_;
  State state_ = State::kReceiving;
  ReceivedRequest request_;
  BodyLimit body_limit_;
  std::optional<uint64_t> content_length_;
  const Handler* handler_ = nullptr;  ///< It awaits the replies, unless there is an exchange.
  uint64_t token_ = 0;                ///< That of the awaited call, or 0.
  bool is_watching_ = false;          ///< The node holds a v2 watch for it.
  bool is_counted_ = false;           ///< It is among GrpcCore's short requests.
  std::unique_ptr<Exchange> exchange_;
};

}  // namespace rallypoint::server
