#include "server/clients/rpc/http1_session.h"

#include <boost/beast/http/error.hpp>
#include <algorithm>
#include <charconv>

#include "server/clients/rpc/http1_writer.h"
#include "server/clients/rpc/net_loop.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server {

namespace asio = boost::asio;
namespace http = boost::beast::http;
using boost::system::error_code;

namespace {
constexpr size_t kReadBytesMin = 4 << 10, kLargeBodyReadBytes = 16 << 10;
/// What one connection may write, and how many pipelined requests it may begin, before the others have their turn.
constexpr size_t kTurnOutputBytes = 256 << 10, kTurnRequests = 4;
}  // namespace

Http1Session::Http1Session(NetLoop& loop, net::Stream&& stream, const Router& router)
    : Connection(loop), router_(router), stream_(std::move(stream)) {}

void Http1Session::start() {
  error_code ignored;
  stream_.socket().set_option(asio::ip::tcp::no_delay(true), ignored);
  // A peer whose machine died while it waits in a watch is found by the kernel's probes.
  stream_.socket().set_option(asio::socket_base::keep_alive(true), ignored);
  using KeepIdle = asio::detail::socket_option::integer<IPPROTO_TCP, TCP_KEEPIDLE>;
  using KeepInterval = asio::detail::socket_option::integer<IPPROTO_TCP, TCP_KEEPINTVL>;
  stream_.socket().set_option(KeepIdle(30), ignored);
  stream_.socket().set_option(KeepInterval(10), ignored);
  // A new connection has to say something soon; only one that was used before may rest long.
  set_deadline(loop_.limits().header_timeout);
  read();
}

// ---- input --------------------------------------------------------------------------------------------------

void Http1Session::read() {
  if (reading_ || input_ended_) return;
  // Ahead of the answer only so much is taken. A body is not ahead: the parser takes it out of the buffer.
  if ((serving_ || closing_ || resume_posted_ || write_waiting_) && !lingering_ && input_.size() >= loop_.limits().ahead_bytes_max) {
    if (!std::exchange(end_awaited_, true)) loop_.watch(stream_.socket().native_handle(), *this);
    return;
  }
  reading_ = true;
  // Room is made when there is something to read: parse() may have emptied the buffer by then, and its room lies elsewhere.
  stream_.async_wait_readable(while_open([this](error_code error) {
    const size_t room = std::max(receives_much() ? kLargeBodyReadBytes : kReadBytesMin, input_.capacity() - input_.size());
    size_t bytes = 0;
    if (!error) bytes = stream_.read_some(input_.prepare(std::min<size_t>(room, 64 << 10)), error);
    on_read(error, bytes);
  }));
}

void Http1Session::on_read(error_code error, size_t bytes) {
  reading_ = false;
  if (error == asio::error::would_block) return read();
  if (error == asio::error::eof) {
    input_ended_ = client_ended_ = true;
    return lingering_ ? close() : resume();
  }
  if (error) return close();
  loop_.counters().bytes_received.fetch_add(bytes, std::memory_order_relaxed);
  if (lingering_) {
    lingered_bytes_ += bytes;
    return lingered_bytes_ > loop_.limits().linger_bytes_max ? close() : read();
  }
  input_.commit(bytes);
  if (protocol_ == Protocol::kUnknown) {
    protocol_ = look();
    if (protocol_ == Protocol::kUnknown) return read();
    if (protocol_ == Protocol::kTls) refuse(400, "400 Bad Request: this port does not use TLS; use an http:// URL\n");
    if (protocol_ == Protocol::kHttp2) {
      const auto received = input_.data();
      return loop_.become_http2(*this, std::move(stream_), std::string(static_cast<const char*>(received.data()), received.size()), router_);
    }
  }
  // A large body gets at most one read per turn of the loop.
  if (receives_much()) resume_later();
  else resume();
}

void Http1Session::on_ready(ReadySockets::Ready ready) {
  if (!ready.ended || std::exchange(client_ended_, true)) return;
  if (lasts()) close();
}

/// What waits for the node would wait here for ever, and other members serve it.
void Http1Session::on_hang() {
  if (token_ != 0) close();
}

Connection::Activity Http1Session::activity() const {
  if (lasts() || lingering_) return Activity::kNone;
  // HTTP/1.1 can announce the end of a connection only in an answer.
  return serving_ || parser_ || !output_.empty() ? Activity::kOpenRequest : Activity::kNextRequestMayCome;
}

Http1Session::Protocol Http1Session::look() {
  constexpr std::string_view kPreface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
  const auto data = input_.data();
  const std::string_view received(static_cast<const char*>(data.data()), std::min(data.size(), kPreface.size()));
  if (received.starts_with('\x16')) return Protocol::kTls;  // a handshake record (RFC 8446 5.1)
  if (!kPreface.starts_with(received)) return Protocol::kHttp1;
  return received.size() == kPreface.size() ? Protocol::kHttp2 : Protocol::kUnknown;
}

void Http1Session::resume() {
  finished_exchange_.reset();
  if (!parser_) request_.clear();  // an idle connection does not keep a large body
  parse();
  flush();
  // Half a close is what an impatient client does too: what it has asked is still answered, but a watch is over.
  if (client_ended_ && lasts()) return close();
  read();
}

void Http1Session::resume_later() {
  if (std::exchange(resume_posted_, true)) return;
  auto step = while_open([this] {
    resume_posted_ = false;
    resume();
  });
  receives_much() ? loop_.post_large_read(std::move(step)) : loop_.post(std::move(step));
}

void Http1Session::parse() {
  size_t requests = 0;
  while (!serving_ && !closing_ && !is_closed() && input_.size() != 0) {
    if (!has_room()) return;
    if (requests == kTurnRequests) return resume_later();
    if (!parser_) {
      parser_.emplace(request_, loop_.limits());
      body_begun_ = false;
      set_deadline(loop_.limits().header_timeout);
    }
    error_code error;
    const size_t used = parser_->take(input_.data(), error);
    input_.consume(used);
    if (error && error != http::error::need_more) return on_parse_error(error);
    body_charge_ = Charge(*account_, parser_->is_done() ? Pool::kWaiting : Pool::kReceiving, request_.body.size());
    input_stall_.on_sent(used, account_->used(Pool::kReceiving));
    if (!parser_->is_done() && !account_->admits(Pool::kReceiving, request_.body.size())) return refuse_partial_request();
    if (parser_->is_done()) {
      ++requests;
      dispatch();
      continue;
    }
    if (parser_->is_header_done() && !body_begun_) {
      body_begun_ = true;
      set_deadline(loop_.limits().body_timeout);
      if (request_.expects_continue && input_.size() == 0) output_.tail() += "HTTP/1.1 100 Continue\r\n\r\n";
    }
    if (error || used == 0) break;  // more has to arrive
  }
  if (input_ended_ && !serving_) closing_ = true;
}

void Http1Session::on_parse_error(error_code error) {
  const HttpLimits& limits = loop_.limits();
  if (error == http::error::header_limit)
    return refuse(431, "431 Request Header Fields Too Large: the limit is " + std::to_string(limits.header_bytes_max) +
                           (parser_->is_header_done() && parser_->chunked() ? " bytes, with chunk size lines and trailers\n" : " bytes\n"));
  if (error == http::error::body_limit) {
    const HttpRefusal refusal = BodyLimit(request_.target, limits).refusal();
    return refuse(refusal.status, refusal.text);
  }
  if (error == http::error::bad_version)
    return refuse(505, "505 HTTP Version Not Supported: this port speaks HTTP/1.1 and HTTP/1.0\n");
  refuse(400, "400 Bad Request: " + error.message() + "\n");
}

void Http1Session::dispatch() {
  loop_.counters().requests.fetch_add(1, std::memory_order_relaxed);
  keep_alive_ = parser_->keep_alive();
  head_only_ = request_.method == "HEAD";
  http10_ = request_.version < 11;
  if (!http10_ && request_.hosts == 0) return refuse(400, "400 Bad Request: missing required Host header\n");
  if (request_.hosts > 1) return refuse(400, "400 Bad Request: more than one Host header\n");
  if (request_.is_encoded) return refuse(501, "501 Not Implemented: the only transfer coding here is chunked\n");
  if (const auto refusal = refusal_by(loop_.limits().web, web_request())) return refuse(refusal->status, refusal->text);
  serving_ = true;
  deadline_tick_ = 0;
  request_.serve(router_, *this);
}

void Http1Session::refuse(int status, std::string_view text) {
  loop_.counters().bad_requests.fetch_add(1, std::memory_order_relaxed);
  serving_ = true;
  keep_alive_ = false;
  respond_text(*this, status, text);
  request_.clear();
}

void Http1Session::refuse_partial_request() { refuse(503, std::string("503 Service Unavailable: ") + kReceivingPoolIsFull + "\n"); }

// ---- the handler's side -------------------------------------------------------------------------------------

Call Http1Session::await(const Handler& handler, bool is_watch) {
  RALLY_CHECK(serving_ && token_ == 0);
  handler_ = &handler;
  token_ = loop_.make_token(*this);
  watching_ = is_watch;
  return {&loop_, token_, caller(), *account_};
}

void Http1Session::keep(std::unique_ptr<Exchange> exchange) {
  RALLY_CHECK(serving_ && token_ == 0 && !exchange_);
  exchange_ = std::move(exchange);
}

std::unique_ptr<Exchange> Http1Session::release() {
  token_ = wake_tick_ = 0;
  return std::move(exchange_);
}

bool Http1Session::is_from_foreign_page() const { return !request_.origin.empty() && !loop_.limits().web.trusts_origin(web_request()); }

Call Http1Session::new_call() {
  token_ = loop_.make_token(*this);
  return {&loop_, token_, caller(), *account_};
}

void Http1Session::wake_after(Duration delay) { wake_tick_ = loop_.tick_after(std::chrono::milliseconds((delay.us + 999) / 1000)); }

void Http1Session::run_aside(std::function<void()> work, bool is_very_long) { loop_.run_aside(std::move(work), is_very_long); }

void Http1Session::submit(Request&& request) {
  hand_over(body_charge_, request);
  loop_.submit(std::move(request));
}

std::string& Http1Session::scratch() { return loop_.scratch(); }

void Http1Session::on_reply(Reply&& reply) {
  if (reply.token != token_) return;
  if (exchange_) return exchange_->on_reply(std::move(reply));
  if (reply.final) watching_ = false;  // nothing left to cancel
  handler_->on_reply(std::move(reply), *this);
}

void Http1Session::respond(const ResponseHead& head, std::string_view body) {
  RALLY_CHECK(serving_ && !streaming_);
  write_head(head, body.size());
  if (!head_only_) output_.tail() += body;
  finish_request();
}

void Http1Session::respond_shared(const ResponseHead& head, const Bytes& body, bool is_exclusive) {
  RALLY_CHECK(serving_ && !streaming_);
  write_head(head, body.size());
  if (!head_only_) output_.append(body, is_exclusive);
  finish_request();
}

void Http1Session::begin_stream(const ResponseHead& head) {
  RALLY_CHECK(serving_ && !streaming_);
  if (http10_) keep_alive_ = false;  // no chunks there: the body ends with the connection
  write_head(head, std::nullopt);
  if (head_only_) return finish_request();
  streaming_ = true;
}

bool Http1Session::begin_part(size_t bytes) {
  RALLY_CHECK(streaming_);
  if (bytes == 0 || is_closed()) return false;  // an empty chunk would end the body
  if (!exchange_ && queued_bytes() > loop_.limits().stream_bytes_max) {
    // The client gets what is queued, so that it can resume further on even if its history alone is too large.
    keep_alive_ = false;
    return end_stream(), false;
  }
  full_ |= exchange_ && queued_bytes() + bytes >= stream_high_water(*account_);
  count_response(bytes);
  if (http10_) return true;
  char size[20];
  output_.tail().append(size, std::to_chars(size, size + sizeof size, bytes, 16).ptr);
  output_.tail() += "\r\n";
  return true;
}

void Http1Session::stream_part(std::string_view part) {
  if (!begin_part(part.size())) return;
  output_.tail() += part;
  if (!http10_) output_.tail() += "\r\n";
}

void Http1Session::stream_shared(const Bytes& part) {
  if (!begin_part(part.size())) return;
  output_.append(part);
  if (!http10_) output_.tail() += "\r\n";
}

void Http1Session::end_stream() {
  RALLY_CHECK(streaming_);
  if (!http10_) output_.tail() += "0\r\n\r\n";
  finish_request();
}

void Http1Session::finish_request() {
  end_count();
  cancel_watch();  // the answer to HEAD ends while the watch stands
  serving_ = streaming_ = watching_ = full_ = false;
  handler_ = nullptr;
  finished_exchange_ = std::move(exchange_);
  token_ = wake_tick_ = 0;
  parser_.reset();
  body_charge_.set(0);
  output_charge_.set(output_.memory_bytes());
  if (!keep_alive_) closing_ = true;
  set_deadline(closing_ || write_waiting_ ? loop_.limits().write_timeout : loop_.limits().idle_timeout);
}

// ---- output -------------------------------------------------------------------------------------------------

void Http1Session::write_head(const ResponseHead& head, std::optional<size_t> body_bytes) {
  report_result(head.status());
  if (stops_soon_) keep_alive_ = false;
  count_response(body_bytes.value_or(0));
  http1::append_status_line(output_.tail(), head.status());
  for (const ResponseHead::Field& field : head) http1::append_field(output_.tail(), field.name, field.value);
  if (!head.content_type().empty()) http1::append_field(output_.tail(), "Content-Type", head.content_type());
  http1::append_field(output_.tail(), "Date", loop_.date());
  add_cors_fields(loop_.limits().web, web_request(), [this](std::string_view name, std::string_view value) { http1::append_field(output_.tail(), name, value); });
  if (head.status() == 204 || head.status() == 304) {
    // Has no body by definition, so states no length (RFC 9110 8.6).
  } else if (body_bytes) {
    http1::append_number_field(output_.tail(), "Content-Length", *body_bytes);
  } else if (!http10_) {
    output_.tail() += "Transfer-Encoding: chunked\r\n";
  }
  if (!keep_alive_) {
    output_.tail() += "Connection: close\r\n";
  } else if (http10_) {
    output_.tail() += "Connection: keep-alive\r\n";
  }
  output_.tail() += "\r\n";
}

void Http1Session::write() {
  for (size_t allowed = kTurnOutputBytes; allowed != 0 && !output_.empty();) {
    error_code error;
    const size_t bytes = stream_.write_some(asio::buffer(output_.front().substr(0, allowed)), error);
    if (error == asio::error::would_block) return wait_until_writable();
    if (error) return close();
    allowed -= bytes;
    output_.consume(bytes);
    stall_.on_sent(bytes, output_.size());
    loop_.counters().bytes_sent.fetch_add(bytes, std::memory_order_relaxed);
  }
}

bool Http1Session::is_stalled() {
  if (!write_waiting_ || output_.empty() || !stall_.is_stalled(loop_.tick_time())) return false;
  write();  // The kernel reports room only when a third of its buffer is free, so a slow reader shows in a write alone.
  return !output_.empty() && stall_.is_stalled(loop_.tick_time());
}

void Http1Session::flush() {
  if (!write_waiting_) write();
  if (is_closed()) return;
  output_charge_.set_while_read(output_.memory_bytes());
  if (!output_.empty() && !write_waiting_) resume_later();
  if (output_.empty() && closing_ && !lingering_) linger();
  offer_room();
}

void Http1Session::wait_until_writable() {
  if (std::exchange(write_waiting_, true)) return;
  set_deadline(loop_.limits().write_timeout);
  stream_.socket().async_wait(asio::ip::tcp::socket::wait_write, while_open([this](error_code failed) {
    write_waiting_ = false;
    if (failed) return close();
    // The deadline of the present state replaces that of the write.
    if (serving_) deadline_tick_ = 0;
    else set_deadline(closing_ ? loop_.limits().write_timeout : parser_ ? loop_.limits().body_timeout : loop_.limits().idle_timeout);
    resume();
  }));
}

bool Http1Session::has_room() {
  if (queued_bytes() < stream_high_water(*account_)) return true;
  if (!write_waiting_) resume_later();
  return false;
}

void Http1Session::offer_room() {
  if (!exchange_ || !full_ || queued_bytes() >= stream_high_water(*account_) / 4) return;
  full_ = false;
  exchange_->on_writable();
  resume_later();  // It may have written more.
}

void Http1Session::linger() {
  // Closing at once with unread input would make the kernel reset the connection and throw the answer away, so:
  // close our half, and read until the client closes its own (or time is up). RFC 9112 9.6.
  lingering_ = true;
  stream_.shutdown_send();
  if (input_ended_) return close();
  input_.consume(input_.size());
  set_deadline(loop_.limits().linger_timeout);
  read();
}

// ---- life ---------------------------------------------------------------------------------------------------

void Http1Session::set_deadline(std::chrono::milliseconds time) { deadline_tick_ = loop_.tick_after(time); }

void Http1Session::on_tick(uint64_t tick) {
  if (account_->excess(Pool::kAnswers) != 0 && is_stalled()) return close();
  if (must_give_up_input()) {
    refuse_partial_request();
    return flush();
  }
  if (exchange_ && wake_tick_ != 0 && tick >= wake_tick_) {
    wake_tick_ = 0;
    exchange_->on_wake();
    resume();
  }
  if (deadline_tick_ == 0 || tick < deadline_tick_) return;
  const bool received_part = parser_.has_value() && !serving_;
  if (received_part && !closing_) {
    refuse(408, "408 Request Timeout: the request did not arrive in time\n");
    return flush();
  }
  close();
}

void Http1Session::cancel_watch() {
  if (watching_) loop_.submit(CancelWatch{{&loop_, token_}});
  watching_ = false;
}

void Http1Session::on_close() {
  output_charge_.set(0);
  if (token_ != 0 && !exchange_) loop_.submit(CancelWatch{{&loop_, token_}});  // ends a waiting read, too
  if (exchange_) exchange_->on_gone();
  exchange_.reset();
  finished_exchange_.reset();
  stream_.close();
}

}  // namespace rallypoint::server
