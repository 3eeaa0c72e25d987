#include "client/channel/connection.h"

#include <nghttp2/nghttp2.h>

#include <algorithm>
#include <boost/asio/post.hpp>
#include <boost/asio/write.hpp>
#include <cstring>
#include <vector>

#include "client/channel/grpc_status.h"
#include "client/net/unix_socket.h"
#include "raft/base/known_texts.h"
#include "raft/base/reason.h"

namespace rallypoint::client {

namespace asio = boost::asio;
using boost::system::error_code;

namespace {

constexpr size_t kReadBytes = 64 << 10;
constexpr size_t kWriteBytes = 256 << 10;   ///< packed into one write at most, about
constexpr size_t kMessagePrefixBytes = 5;
constexpr int32_t kStreamWindow = 4 << 20;
constexpr int32_t kConnectionWindow = 64 << 20;
constexpr int32_t kLastStream = 0x3fffffff;  ///< then another connection: ids are used once

nghttp2_nv field(std::string_view name, std::string_view value, uint8_t flags = NGHTTP2_NV_FLAG_NONE) {
  return {reinterpret_cast<uint8_t*>(const_cast<char*>(name.data())), reinterpret_cast<uint8_t*>(const_cast<char*>(value.data())), name.size(), value.size(), flags};
}

/// For string literals, which nghttp2 need not copy.
nghttp2_nv fixed_field(std::string_view name, std::string_view value) {
  return field(name, value, NGHTTP2_NV_FLAG_NO_COPY_NAME | NGHTTP2_NV_FLAG_NO_COPY_VALUE);
}

/// Long timeouts are rounded up to milliseconds. Then calls repeat the same value, which HPACK sends as one byte.
std::string timeout_field_value(Duration timeout) {
  if (timeout.us < 100'000) return std::to_string(timeout.us) + "u";
  return std::to_string(std::min<int64_t>((timeout.us - 1) / 1000 + 1, 99'999'999)) + "m";
}

/// Returns the reason of a member that is at its limit of connections (server/clients/client_port/http_server.cc), or an empty text.
std::string refusal_in(std::string_view answer) {
  constexpr std::string_view kHeadEnd = "\r\n\r\n";
  constexpr size_t kRefusalBytesMax = 300;
  const size_t head_end = answer.find(kHeadEnd);
  if (head_end == std::string_view::npos) return {};
  const std::string_view body = answer.substr(head_end + kHeadEnd.size(), kRefusalBytesMax);
  if (!known_texts::is_connection_limit(body)) return {};
  return {body.begin(), std::ranges::find_if(body, [](char c) { return c < ' ' || c > '~'; })};
}

Status http1_error(const std::string& member, int status, std::string_view answer) {
  if (const std::string refusal = refusal_in(answer); !refusal.empty()) return Status::unavailable("member " + member + " has " + refusal).with_reason(Reason::kTooManyConnections);
  return Status::unavailable("member " + member + " does not speak HTTP/2: it answered with HTTP status " + std::to_string(status) +
                             " over HTTP/1; it may be overloaded, or be a proxy that does not pass gRPC on");
}

}  // namespace

struct Connection::OpenStream {
  OpenStream(int32_t id, StreamSink& sink) : id(id), sink(&sink) {}
  [[nodiscard]] CallContact* contact() const { return sink == nullptr ? nullptr : sink->contact(); }
  const int32_t id;
  StreamSink* sink;          ///< null = reset by us
  std::string out;           ///< framed messages that nghttp2 has not taken
  size_t out_at = 0;
  bool out_ends = false;
  bool deferred = false;     ///< nghttp2 waits for more to send
  bool left = false;         ///< its headers are on their way
  bool precedes_ping = false;  ///< it left before the newest PING
  GrpcStatus status;
  std::string in;            ///< of a message that is not complete
  bool too_long = false;
};

/// What nghttp2 calls. It is never asked to send from inside.
struct Connection::Callbacks {
  static Connection& self(void* data) { return *static_cast<Connection*>(data); }
  static OpenStream* find(void* data, int32_t id) {
    auto& streams = self(data).streams_;
    const auto it = streams.find(id);
    return it == streams.end() ? nullptr : it->second.get();
  }

  static int on_header(nghttp2_session*, const nghttp2_frame* frame, const uint8_t* name, size_t name_size, const uint8_t* value, size_t value_size, uint8_t, void* data) {
    if (OpenStream* stream = find(data, frame->hd.stream_id))
      stream->status.take({reinterpret_cast<const char*>(name), name_size}, {reinterpret_cast<const char*>(value), value_size});
    return 0;
  }
  static int on_data(nghttp2_session*, uint8_t, int32_t id, const uint8_t* bytes, size_t size, void* data) {
    self(data).answered_at_ = self(data).timers_.now();
    if (OpenStream* stream = find(data, id)) self(data).take_data(*stream, {reinterpret_cast<const char*>(bytes), size});
    return self(data).closed_ ? NGHTTP2_ERR_CALLBACK_FAILURE : 0;
  }
  static int on_frame(nghttp2_session*, const nghttp2_frame* frame, void* data) {
    Connection& connection = self(data);
    if (frame->hd.type == NGHTTP2_PING && (frame->hd.flags & NGHTTP2_FLAG_ACK) != 0) connection.on_ping_answered();
    if (frame->hd.type == NGHTTP2_SETTINGS && (frame->hd.flags & NGHTTP2_FLAG_ACK) == 0) connection.has_settings_ = true;
    if (frame->hd.type == NGHTTP2_GOAWAY)
      connection.on_goaway(frame->goaway.error_code, {reinterpret_cast<const char*>(frame->goaway.opaque_data), frame->goaway.opaque_data_len});
    return connection.closed_ ? NGHTTP2_ERR_CALLBACK_FAILURE : 0;
  }
  static int on_stream_close(nghttp2_session*, int32_t id, uint32_t code, void* data) {
    Connection& connection = self(data);
    OpenStream* stream = find(data, id);
    if (stream == nullptr) return 0;
    StreamSink::End end;
    if (stream->too_long) {
      end = {Status::resource_exhausted("the answer is longer than " + std::to_string(connection.options_.message_bytes_max) + " bytes"), true, true};
    } else if (auto told = connection.told_end(*stream)) {
      end = std::move(*told);
    } else if (code == NGHTTP2_REFUSED_STREAM) {
      end = {Status::unavailable("member " + connection.where() + " took no more calls"), false, false};
    } else {
      end = {Status::unavailable("member " + connection.where() + " ended the call without an answer (HTTP/2 error " + std::to_string(code) + ")"), false, stream->left};
    }
    connection.end_stream(id, std::move(end));
    return connection.closed_ ? NGHTTP2_ERR_CALLBACK_FAILURE : 0;
  }
  static int on_frame_sent(nghttp2_session*, const nghttp2_frame* frame, void* data) {
    if (frame->hd.type == NGHTTP2_HEADERS)
      if (OpenStream* stream = find(data, frame->hd.stream_id)) stream->left = true;
    return 0;
  }
  static ssize_t read_source(nghttp2_session*, int32_t id, uint8_t* into, size_t room, uint32_t* flags, nghttp2_data_source*, void* data) {
    OpenStream* stream = find(data, id);
    if (stream == nullptr) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    const size_t size = std::min(room, stream->out.size() - stream->out_at);
    std::memcpy(into, stream->out.data() + stream->out_at, size);
    stream->out_at += size;
    if (stream->out_at == stream->out.size()) {
      stream->out.clear();
      stream->out_at = 0;
      if (stream->out_ends) *flags |= NGHTTP2_DATA_FLAG_EOF;
      else if (size == 0) return stream->deferred = true, NGHTTP2_ERR_DEFERRED;
    }
    return static_cast<ssize_t>(size);
  }
};

std::shared_ptr<Connection> Connection::dial(asio::io_context& loop, Timers& timers, const Route& route, const ChannelOptions& options, Found found, Ready ready, Lost lost) {
  std::shared_ptr<Connection> connection(new Connection(loop, timers, route, options, std::move(ready), std::move(lost)));
  connection->start(route, std::move(found));
  return connection;
}

Connection::Connection(asio::io_context& loop, Timers& timers, const Route& route, const ChannelOptions& options, Ready ready, Lost lost)
    : loop_(loop),
      timers_(timers),
      endpoint_(route.endpoint),
      tls_(route.tls),
      options_(options),
      on_ready_(std::move(ready)),
      on_lost_(std::move(lost)),
      resolver_(loop),
      socket_(asio::ip::tcp::socket(loop)),
      timer_(timers.make(loop)) {}

Connection::~Connection() {
  if (session_ != nullptr) nghttp2_session_del(session_);
}

void Connection::start(const Route& route, Found found) {
  timer_->set(timers_.now() + options_.dial_timeout, [self = shared_from_this()] {
    if (!self->ready_) self->close(Status::unavailable("member " + self->where() + " did not answer within " + std::to_string(self->options_.dial_timeout.us / 1000) + " ms"));
  });
  if (!endpoint_.unix_path.empty())
    return asio::post(loop_, [self = shared_from_this(), error = net::connect_unix(socket_.socket(), endpoint_.unix_path)] { self->on_socket_connected(error); });
  if (route.address) return connect(*route.address);
  resolver_.resolve(endpoint_.host, 0, [self = shared_from_this(), found = std::move(found)](const Result<net::Addresses>& addresses) {
    if (!addresses.is_ok()) return self->close(Status::unavailable("member " + self->where() + ": there is no host of that name: " + addresses.status().message()));
    found(addresses.value());
  });
}

void Connection::connect(const asio::ip::address& address) {
  const auto port = static_cast<uint16_t>(std::stoi(endpoint_.port));
  socket_.socket().async_connect({address, port}, [self = shared_from_this()](error_code error) { self->on_socket_connected(error); });
}

void Connection::on_socket_connected(const error_code& error) {
  if (closed_) return;
  if (error) return close(Status::unavailable("member " + where() + " can't be reached: " + error.message()));
  if (tls_) return start_tls();
  connected();
}

void Connection::start_tls() {
  const std::string& name = options_.tls.server_name.empty() ? endpoint_.host : options_.tls.server_name;
  socket_.async_handshake(*tls_, name, static_cast<uint16_t>(std::stoi(endpoint_.port)), [self = shared_from_this()](error_code error) {
    if (self->closed_) return;
    if (error) return self->on_socket_error(error);
    self->connected();
  });
}

std::string Connection::describe_security() const {
  if (socket_.tls() == nullptr) return "";
  return socket_.tls()->is_resumed() ? " with TLS (resumed)" : " with TLS";
}

void Connection::on_socket_error(const error_code& error) {
  if (!ready_ && socket_.has_tls_failure()) return close(Status(Code::kUnauthenticated, "no TLS connection to member " + where() + ": " + socket_.describe(error), socket_.failure_reason()));
  const char* hint = ready_ ? "" : tls_ ? "; if it does not use TLS, write http://" : "; if it uses TLS, write https://";
  close(Status::unavailable("the connection to member " + where() + " broke: " + socket_.describe(error) + hint).with_reason(socket_.failure_reason()));
}

void Connection::on_goaway(uint32_t code, std::string_view text) {
  const bool needs_tls = code == NGHTTP2_INADEQUATE_SECURITY;
  const std::string reason = "member " + where() + (needs_tls ? " refused the connection: " + std::string(text) : " is shutting down");
  if (!ready_) return close(Status(needs_tls ? Code::kUnauthenticated : Code::kUnavailable, reason));
  // The streams that the member has accepted continue. nghttp2 closes the others as refused.
  retired_ = true;
  if (const Lost lost = std::exchange(on_lost_, nullptr)) lost(Status::unavailable(reason));
}

void Connection::connected() {
  error_code ignored;
  socket_.socket().set_option(asio::ip::tcp::no_delay(true), ignored);
  start_session();
  read_buffer_ = std::make_unique_for_overwrite<char[]>(kReadBytes);
  heard_at_ = timers_.now();
  flush();
  read();
}

void Connection::start_session() {
  nghttp2_session_callbacks* callbacks = nullptr;
  nghttp2_session_callbacks_new(&callbacks);
  nghttp2_session_callbacks_set_on_header_callback(callbacks, Callbacks::on_header);
  nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, Callbacks::on_data);
  nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, Callbacks::on_frame);
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, Callbacks::on_stream_close);
  nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, Callbacks::on_frame_sent);
  nghttp2_option* option = nullptr;
#if NGHTTP2_VERSION_NUM >= 0x014300
  // The library would close the connection after some hundred answers to calls that were cancelled.
  if (nghttp2_option_new(&option) == 0) nghttp2_option_set_glitch_rate_limit(option, UINT32_MAX, UINT32_MAX);
#endif
  nghttp2_session_client_new2(&session_, callbacks, this, option);
  nghttp2_option_del(option);
  nghttp2_session_callbacks_del(callbacks);
  const nghttp2_settings_entry settings[] = {{NGHTTP2_SETTINGS_ENABLE_PUSH, 0}, {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, kStreamWindow}};
  nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, settings, std::size(settings));
  nghttp2_session_set_local_window_size(session_, NGHTTP2_FLAG_NONE, 0, kConnectionWindow);
}

int32_t Connection::open(std::string_view method, const Metadata& metadata, Duration timeout, std::string_view first, bool ends, StreamSink& sink) {
  if (!is_open()) return 0;
  const std::string authority = endpoint_.authority();
  const std::string timeout_text = timeout.us > 0 ? timeout_field_value(timeout) : "";
  std::vector<nghttp2_nv> fields;
  fields.reserve(8 + metadata.size());
  fields.assign({fixed_field(":method", "POST"), fixed_field(":scheme", tls_ ? "https" : "http"), field(":path", method), field(":authority", authority),
                 fixed_field("te", "trailers"), fixed_field("content-type", "application/grpc"), fixed_field("user-agent", "rallypoint-client")});
  if (!timeout_text.empty()) fields.push_back(field("grpc-timeout", timeout_text));
  for (const auto& [name, value] : metadata) fields.push_back(field(name, value));
  nghttp2_data_provider provider{};
  provider.read_callback = Callbacks::read_source;
  const int32_t id = nghttp2_submit_request(session_, nullptr, fields.data(), fields.size(), &provider, nullptr);
  if (id <= 0) return 0;
  auto& stream = *(streams_[id] = std::make_unique<OpenStream>(id, sink));
  if (!first.empty() || ends) append_grpc_message(stream.out, first);
  stream.out_ends = ends;
  if (CallContact* contact = sink.contact()) {
    contact->was_sent = true;
    if (contact->heard_at < heard_at_) {
      heard_at_ = contact->heard_at;
      if (!pinged_) timer_->set(heard_at_ + options_.keepalive, [self = shared_from_this()] { self->watch_silence(); });
    }
  }
  if (id >= kLastStream) {
    Lost lost = std::exchange(on_lost_, nullptr);
    retired_ = true;
    if (lost) asio::post(loop_, [lost] { lost(Status::unavailable("the connection has had all its streams")); });
  }
  flush_later();
  return id;
}

void Connection::send(int32_t id, std::string_view message) {
  const auto it = streams_.find(id);
  if (it == streams_.end() || it->second->out_ends) return;
  append_grpc_message(it->second->out, message);
  if (std::exchange(it->second->deferred, false)) nghttp2_session_resume_data(session_, id);
  flush_later();
}

void Connection::finish_sending(int32_t id) {
  const auto it = streams_.find(id);
  if (it == streams_.end()) return;
  it->second->out_ends = true;
  if (std::exchange(it->second->deferred, false)) nghttp2_session_resume_data(session_, id);
  flush_later();
}

void Connection::reset(int32_t id) {
  const auto it = streams_.find(id);
  if (it == streams_.end() || closed_) return;
  it->second->sink = nullptr;  // nghttp2 still asks for it until it is closed
  nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, id, NGHTTP2_CANCEL);
  flush_later();
}

void Connection::retire() {
  retired_ = true;
  on_lost_ = nullptr;
  if (streams_.empty()) asio::post(loop_, [self = shared_from_this()] { self->close(Status::unavailable("not needed any more")); });
}

void Connection::abandon() {
  on_ready_ = nullptr;
  on_lost_ = nullptr;
  close(Status(Code::kCancelled, "the dial was abandoned"));
}

void Connection::close(const Status& why) {
  if (closed_) return;
  closed_ = true;
  resolver_.cancel();
  timer_->cancel();
  socket_.close();
  const auto self = shared_from_this();
  auto streams = std::exchange(streams_, {});
  for (auto& [id, stream] : streams) {
    if (stream->sink == nullptr) continue;
    std::exchange(stream->sink, nullptr)->on_end(told_end(*stream).value_or(StreamSink::End{why, false, stream->left}));
  }
  Ready ready = std::exchange(on_ready_, nullptr);
  Lost lost = std::exchange(on_lost_, nullptr);
  if (!ready_ && ready) ready(why);
  else if (lost) lost(why);
}

std::optional<StreamSink::End> Connection::told_end(const OpenStream& stream) const {
  const int page = stream.status.page_status();
  std::optional<Status> status = page == 0 ? stream.status.result() : stream.status.result("endpoint " + where());
  if (!status) return std::nullopt;
  // A proxy also answers with 5xx if it has lost the member after passing the call on.
  return StreamSink::End{std::move(*status), page == 0, page < 300 || page >= 500, page};
}

void Connection::take_data(OpenStream& stream, std::string_view bytes) {
  if (stream.sink == nullptr || stream.too_long || !stream.status.has_messages()) return;
  // Whole messages are handed on where they lie.
  const bool is_begun = !stream.in.empty();
  if (is_begun) {
    stream.in += bytes;
    bytes = stream.in;
  }
  size_t incomplete_bytes = 0;
  while (true) {
    const auto message = next_grpc_message(bytes);
    if (message.size_known && message.size > options_.message_bytes_max) {
      stream.too_long = true;
      stream.in.clear();
      nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, stream.id, NGHTTP2_CANCEL);
      return;
    }
    if (!message.complete) {
      if (message.size_known) incomplete_bytes = kMessagePrefixBytes + message.size;
      break;
    }
    stream.sink->on_message(message.body);
    if (closed_ || stream.sink == nullptr) return;
  }
  if (is_begun) stream.in.erase(0, stream.in.size() - bytes.size());  // a large message comes in thousands of pieces
  else stream.in = bytes;
  stream.in.reserve(std::min<size_t>(incomplete_bytes, kStreamWindow));
}

void Connection::end_stream(int32_t id, StreamSink::End end) {
  const auto it = streams_.find(id);
  if (it == streams_.end()) return;
  const std::unique_ptr<OpenStream> stream = std::move(it->second);
  streams_.erase(it);
  if (retired_ && streams_.empty()) asio::post(loop_, [self = shared_from_this()] { self->close(Status::unavailable("not needed any more")); });
  if (stream->sink != nullptr) stream->sink->on_end(std::move(end));
}

void Connection::read() {
  socket_.async_read_some(asio::buffer(read_buffer_.get(), kReadBytes), [self = shared_from_this()](error_code error, size_t size) {
    if (self->closed_) return;
    if (error) return self->on_socket_error(error);
    if (const int status = self->has_settings_ ? 0 : http1_status_of({self->read_buffer_.get(), size}); status != 0)
      return self->close(http1_error(self->where(), status, {self->read_buffer_.get(), size}));
    const ssize_t taken = nghttp2_session_mem_recv(self->session_, reinterpret_cast<const uint8_t*>(self->read_buffer_.get()), size);
    if (self->closed_) return;
    if (taken < 0) return self->close(Status::unavailable("member " + self->where() + " does not speak HTTP/2: " + nghttp2_strerror(static_cast<int>(taken))));
    // Only now, because a member that refuses the connection sends its GOAWAY together with its SETTINGS.
    if (self->has_settings_ && !std::exchange(self->ready_, true)) std::exchange(self->on_ready_, nullptr)(Status::ok());
    if (self->ready_ && !self->watching_) self->watch_silence();
    self->flush_later();
    self->read();
  });
}

/// A server that is frozen accepts and says nothing: with calls open it is asked whether it lives. Only its answer shows that it
/// hears us, which is what it judges us by; the PINGs of one that does not are no reason to stay. Large answers may delay that one.
void Connection::watch_silence() {
  watching_ = true;
  const Instant now = timers_.now();
  const Duration interval = options_.keepalive, limit = options_.keepalive_timeout;
  const Instant silent_at = std::max(pinged_at_, answered_at_) + limit;
  if (pinged_ && now >= silent_at)
    return on_silence(Status::unavailable("member " + where() + " has been silent for " + std::to_string((now - heard_at_).us / 1000) + " ms"));
  if (!pinged_ && now - heard_at_ >= interval && !streams_.empty()) {
    pinged_ = true;
    pinged_at_ = now;
    for (auto& [id, stream] : streams_) stream->precedes_ping = stream->left;
    nghttp2_submit_ping(session_, NGHTTP2_FLAG_NONE, nullptr);
    flush_later();
  }
  // Late by a sixteenth at most: a server that asks first knows more than we do (client/sessions/rendezvous_session.h).
  const Instant next = pinged_ ? std::max(pinged_at_ + limit, silent_at) : std::max(heard_at_ + interval, now + Duration::micros(interval.us / 16));
  timer_->set(next, [self = shared_from_this()] { self->watch_silence(); });
}

void Connection::on_ping_answered() {
  pinged_ = false;
  heard_at_ = pinged_at_;
  for (auto& [id, stream] : streams_) {
    CallContact* contact = stream->contact();
    if (contact == nullptr) continue;
    if (stream->precedes_ping) contact->heard_at = pinged_at_;
    heard_at_ = std::min(heard_at_, contact->heard_at);
  }
  if (heard_at_ == pinged_at_) return;
  // A newer heartbeat call needs a PING of its own.
  timer_->set(timers_.now() + Duration::micros(options_.keepalive.us / 32), [self = shared_from_this()] { self->watch_silence(); });
}

/// Ends all calls but the heartbeats, and closes the connection when none of these is left.
void Connection::on_silence(const Status& why) {
  std::vector<int32_t> others;
  for (auto& [id, stream] : streams_) {
    if (CallContact* contact = stream->contact()) contact->was_silent = true;
    else others.push_back(id);
  }
  if (others.size() == streams_.size()) return close(why);
  retired_ = true;
  timer_->set(timers_.now() + options_.keepalive_timeout, [self = shared_from_this()] { self->watch_silence(); });
  for (const int32_t id : others) {
    const auto it = streams_.find(id);
    if (it == streams_.end() || it->second->sink == nullptr) continue;
    StreamSink* sink = it->second->sink;
    reset(id);
    sink->on_end({why, false, it->second->left});
  }
  if (const Lost lost = std::exchange(on_lost_, nullptr)) lost(why);
}

void Connection::flush_later() {
  if (flush_posted_ || closed_) return;
  flush_posted_ = true;
  asio::post(loop_, [self = shared_from_this()] {
    self->flush_posted_ = false;
    self->flush();
  });
}

void Connection::flush() {
  if (closed_ || write_pending_) return;
  writing_.clear();
  while (writing_.size() < kWriteBytes) {
    const uint8_t* bytes = nullptr;
    const ssize_t size = nghttp2_session_mem_send(session_, &bytes);
    if (size < 0) return close(Status::internal(std::string("nghttp2: ") + nghttp2_strerror(static_cast<int>(size))));
    if (size == 0) break;
    writing_.append(reinterpret_cast<const char*>(bytes), static_cast<size_t>(size));
  }
  if (closed_) return;
  if (writing_.empty()) {
    if (nghttp2_session_want_read(session_) == 0 && nghttp2_session_want_write(session_) == 0) close(Status::unavailable("member " + where() + " has ended the connection"));
    return;
  }
  write_pending_ = true;
  // By default, Asio passes only 64 KiB to each system call.
  const auto all_at_once = [size = writing_.size()](const error_code& error, size_t) { return error ? size_t{0} : size; };
  asio::async_write(socket_, asio::buffer(writing_), all_at_once, [self = shared_from_this()](error_code error, size_t) {
    self->write_pending_ = false;
    if (self->closed_) return;
    if (error && !self->ready_) return;  // The pending read fails too, and it finds the cause in the member's TLS alert.
    if (error) return self->on_socket_error(error);
    self->flush();
  });
}

}  // namespace rallypoint::client
