// Http1Session: one HTTP/1.x connection. Requests are served one after the other, in order, as the rule of the
// protocol is (RFC 9112 9.3.2): what a client sends ahead waits in the buffer, so that a pipelined GET sees the PUT
// before it. A read is always pending, also while an answer is awaited: it is how the session notices that a client
// has gone, and then it frees the client's watch.
//
//   idle -> receiving -> serving (waits for replies; a watch may stream) -> idle, or -> lingering -> closed
//
// Output gathers in one buffer; it is written without waiting, once per round of the loop. Its lifetime is that of every
// Connection. The loop's thread only. Never blocks, never throws at its callers.
#pragma once

#include <boost/beast/core/flat_buffer.hpp>
#include <optional>
#include <string>
#include <string_view>

#include "client/net/stream.h"
#include "server/clients/rpc/connection.h"
#include "server/clients/rpc/exchange.h"
#include "server/clients/rpc/http1_parser.h"
#include "server/clients/rpc/output_queue.h"

namespace rallypoint::server {

class NetLoop;
class Router;

class Http1Session final : public Connection, public Responder {
 public:
  Http1Session(NetLoop& loop, net::Stream&& stream, const Router& router);

  void start() override;
  void on_reply(Reply&& reply) override;
  void resume() override;
  void on_tick(uint64_t tick) override;
  void on_ready(ReadySockets::Ready ready) override;
  void on_hang() override;
  void on_stop_soon() override { stops_soon_ = true; }
  [[nodiscard]] Activity activity() const override;

  void respond(const ResponseHead& head, std::string_view body) override;
  void respond_shared(const ResponseHead& head, const Bytes& body, bool is_exclusive) override;
  void begin_stream(const ResponseHead& head) override;
  void stream_part(std::string_view part) override;
  void stream_shared(const Bytes& part) override;
  void end_stream() override;
  [[nodiscard]] bool is_streaming() const override { return streaming_; }
  Call await(const Handler& handler, bool is_watch) override;
  void submit(Request&& request) override;
  void keep(std::unique_ptr<Exchange> exchange) override;
  std::unique_ptr<Exchange> release() override;
  Call new_call() override;
  [[nodiscard]] const ClientPeer& peer() const override { return Connection::peer(); }
  [[nodiscard]] Account account() const override { return *account_; }
  [[nodiscard]] bool is_from_foreign_page() const override;
  [[nodiscard]] size_t queued_bytes() const override { return output_.size(); }
  [[nodiscard]] bool is_backed_up() const override { return full_; }
  void wake_after(Duration delay) override;
  void run_aside(std::function<void()> work, bool is_very_long) override;
  std::string& scratch() override;

 private:
  void on_close() override;

  // input
  void read();
  void on_read(boost::system::error_code error, size_t bytes);
  /// Whether the first bytes are those of HTTP/2 (RFC 9113 3.4), or may still become so.
  enum class Protocol : uint8_t { kUnknown, kHttp1, kHttp2, kTls };
  Protocol look();
  void parse();
  void on_parse_error(boost::system::error_code error);
  void dispatch();
  /// Answers outside of any handler, and closes behind the answer.
  void refuse(int status, std::string_view text);
  void refuse_partial_request();

  // output
  void write_head(const ResponseHead& head, std::optional<size_t> body_bytes);
  [[nodiscard]] WebGuard::Request web_request() const { return request_.for_guard(stream_.tls() != nullptr, peer().address); }
  void flush();
  void write();
  [[nodiscard]] bool is_stalled();
  void wait_until_writable();
  /// Goes on after the other connections have had their turn.
  void resume_later();
  /// Writes what precedes a part of a stream. Returns false if the part must be dropped.
  bool begin_part(size_t bytes);
  void finish_request();
  void linger();

  void set_deadline(std::chrono::milliseconds time);
  void cancel_watch();
  /// Whether the answer ends only with its client.
  [[nodiscard]] bool lasts() const { return watching_ || (exchange_ && exchange_->lasts()); }
  /// Tells it that there is room again, if it waits for that.
  void offer_room();
  /// Whether the client takes its answers; if not, it gets no further ones.
  [[nodiscard]] bool has_room();

  const Router& router_;
  net::Stream stream_;

  boost::beast::flat_buffer input_;
  Http1Request request_;
  std::optional<Http1Parser> parser_;  // of the request that is received or served
  Charge body_charge_;                 // in the receiving pool, and then in the waiting pool

  OutputQueue output_;
  Charge output_charge_{*account_, Pool::kAnswers};
  StallDetector stall_;
  size_t lingered_bytes_ = 0;  // read and thrown away since the refusal

  const Handler* handler_ = nullptr;  // awaits replies
  uint64_t token_ = 0;                // of the awaited call; 0 = none
  std::unique_ptr<Exchange> exchange_;           // of the request that is served, if it keeps one
  std::unique_ptr<Exchange> finished_exchange_;  // it may still be on the stack when its request ends
  uint64_t deadline_tick_ = 0;        // 0 = none
  uint64_t wake_tick_ = 0;            // likewise

  Protocol protocol_ = Protocol::kUnknown;
  bool reading_ = false;        // a read is pending
  bool write_waiting_ = false;  // the socket is full
  bool resume_posted_ = false;  // it has used up its turn
  bool serving_ = false;        // a request is with its handler
  bool watching_ = false;       // ... and is a watch
  bool streaming_ = false;      // ... and its head is out
  bool full_ = false;           // ... and its exchange waits for on_writable()
  bool body_begun_ = false;     // the headers of the request are complete
  bool head_only_ = false;      // HEAD
  bool keep_alive_ = false;
  bool http10_ = false;
  bool input_ended_ = false;    // the client has closed its half, and all that it sent was read
  bool client_ended_ = false;   // it has closed its half
  bool end_awaited_ = false;    // the loop tells of its end, as we do not read
  bool closing_ = false;        // nothing more is served; close when the output is out
  bool stops_soon_ = false;     // the next answer is the last
  bool lingering_ = false;
};

}  // namespace rallypoint::server
