#include "client/lighthouse/grpc_listener.h"

#include <nghttp2/nghttp2.h>

#include <array>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/asio/write.hpp>
#include <charconv>
#include <map>
#include <set>
#include <utility>

#include "client/channel/grpc_status.h"
#include "raft/base/reason.h"

namespace rallypoint::client {
namespace {

using ListenerSocket = boost::asio::ip::tcp::socket;

constexpr size_t kListenerWriteBytes = 256 << 10;
constexpr size_t kListenerStatusBytesMax = 2048;

nghttp2_nv response_header(std::string_view name, std::string_view value) {
  const auto bytes = [](std::string_view text) {
    return reinterpret_cast<uint8_t*>(const_cast<char*>(text.data()));
  };
  return {bytes(name), bytes(value), name.size(), value.size(), NGHTTP2_NV_FLAG_NONE};
}

/// Reads the header grpc-timeout, such as "100m". Hours count as at most a year.
std::optional<Duration> timeout_of_header(std::string_view text) {
  if (text.size() < 2 || text.size() > 9) return std::nullopt;
  uint32_t number = 0;
  if (std::from_chars(text.data(), &text.back(), number).ptr != &text.back()) return std::nullopt;
  constexpr std::array<int64_t, 6> kNanos = {
      1, 1000, 1'000'000, 1'000'000'000, 60'000'000'000, 3'600'000'000'000};
  const size_t unit = std::string_view("numSMH").find(text.back());
  if (unit == std::string_view::npos) return std::nullopt;
  constexpr int64_t kYearNanos = 365 * 24 * kNanos.back();
  const int64_t nanos = std::min<int64_t>(number, kYearNanos / kNanos[unit]) * kNanos[unit];
  return Duration::micros(std::max<int64_t>(1, nanos / 1000));
}

std::string status_header_of(std::string_view text) {
  std::string encoded;
  for (const char c : text.substr(0, kListenerStatusBytesMax)) {
    const auto byte = static_cast<uint8_t>(c);
    if (byte >= ' ' && byte <= '~' && byte != '%') {
      encoded += c;
    } else {
      encoded += {'%', "0123456789ABCDEF"[byte >> 4], "0123456789ABCDEF"[byte & 15]};
    }
  }
  return encoded;
}

}  // namespace

struct GrpcListener::Acceptor : std::enable_shared_from_this<Acceptor> {
  Acceptor(boost::asio::io_context& loop, Handler handler)
      : socket(loop), pause(loop), handler(std::move(handler)) {}
  void accept();

  boost::asio::ip::tcp::acceptor socket;
  boost::asio::steady_timer pause;
  const Handler handler;
  uint16_t port = 0;
  std::set<std::shared_ptr<Peer>> peers;
};

/// One connection. The acceptor outlives it until close().
class GrpcListener::Peer : public std::enable_shared_from_this<Peer> {
 public:
  Peer(Acceptor& acceptor, ListenerSocket socket) : acceptor_(acceptor), socket_(std::move(socket)) {
    nghttp2_session_callbacks* callbacks = nullptr;
    RALLY_CHECK(nghttp2_session_callbacks_new(&callbacks) == 0);
    nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
    nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_stream_close);
    RALLY_CHECK(nghttp2_session_server_new(&session_, callbacks, this) == 0);
    nghttp2_session_callbacks_del(callbacks);
    const nghttp2_settings_entry limit{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, kCallsMax};
    nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, &limit, 1);
  }
  ~Peer() { nghttp2_session_del(session_); }
  Peer(const Peer&) = delete;
  Peer& operator=(const Peer&) = delete;

  void read() {
    socket_.async_read_some(boost::asio::buffer(input_), [self = shared_from_this()](
                                                             boost::system::error_code error, size_t size) {
      if (self->is_closed_) return;
      if (error || nghttp2_session_mem_recv(self->session_, self->input_.data(), size) < 0)
        return self->close();
      self->write();
      self->read();
    });
  }

  void close() {
    if (std::exchange(is_closed_, true)) return;
    boost::system::error_code ignored;
    socket_.close(ignored);
    for (auto& [id, call] : std::exchange(calls_, {}))
      if (call.cancel) call.cancel();
    acceptor_.peers.erase(shared_from_this());
  }

 private:
  struct Incoming {
    Request request;
    std::string body;  ///< the request as it arrives, then what is left to send of the response
    size_t sent_bytes = 0;
    bool is_answered = false;
    std::function<void()> cancel;  ///< null once it is answered
  };

  static Peer& of(void* data) { return *static_cast<Peer*>(data); }
  Incoming* find(int32_t id) {
    const auto it = calls_.find(id);
    return it == calls_.end() ? nullptr : &it->second;
  }

  static int on_header(nghttp2_session*, const nghttp2_frame* frame, const uint8_t* name, size_t name_size,
                       const uint8_t* value, size_t value_size, uint8_t, void* data) {
    const std::string_view key(reinterpret_cast<const char*>(name), name_size);
    const std::string_view text(reinterpret_cast<const char*>(value), value_size);
    Request& request = of(data).calls_[frame->hd.stream_id].request;
    if (key == ":path") request.method = text;
    if (key == "grpc-timeout") request.timeout = timeout_of_header(text);
    return 0;
  }

  static int on_data(nghttp2_session*, uint8_t, int32_t id, const uint8_t* bytes, size_t size, void* data) {
    Incoming* call = of(data).find(id);
    if (call == nullptr || call->is_answered) return 0;
    call->body.append(reinterpret_cast<const char*>(bytes), size);
    if (call->body.size() > kRequestBytesMax) {
      const std::string limit = std::to_string(kRequestBytesMax);
      of(data).respond(id, Status::resource_exhausted("a request may have " + limit + " bytes"), {});
    }
    return 0;
  }

  static int on_frame(nghttp2_session*, const nghttp2_frame* frame, void* data) {
    const bool has_content = frame->hd.type == NGHTTP2_DATA || frame->hd.type == NGHTTP2_HEADERS;
    if (has_content && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0) of(data).start(frame->hd.stream_id);
    return 0;
  }

  static int on_stream_close(nghttp2_session*, int32_t id, uint32_t, void* data) {
    const auto entry = of(data).calls_.extract(id);
    if (entry && entry.mapped().cancel) entry.mapped().cancel();
    return 0;
  }

  static ssize_t read_body(nghttp2_session* session, int32_t id, uint8_t* into, size_t room, uint32_t* flags,
                           nghttp2_data_source*, void* data) {
    Incoming* call = of(data).find(id);
    if (call == nullptr) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    const size_t size = call->body.copy(reinterpret_cast<char*>(into), room, call->sent_bytes);
    call->sent_bytes += size;
    if (call->sent_bytes == call->body.size()) {
      *flags |= NGHTTP2_DATA_FLAG_EOF | NGHTTP2_DATA_FLAG_NO_END_STREAM;
      const nghttp2_nv trailer = response_header("grpc-status", "0");
      nghttp2_submit_trailer(session, id, &trailer, 1);
    }
    return static_cast<ssize_t>(size);
  }

  void start(int32_t id) {
    Incoming* call = find(id);
    if (call == nullptr || call->is_answered) return;
    std::string_view rest = call->body;
    const bool is_compressed = !rest.empty() && rest.front() != 0;
    const GrpcMessage message = next_grpc_message(rest);
    if (is_compressed || !message.complete || !rest.empty())
      return respond(id, Status::invalid_argument("the call must have one gRPC message without compression"),
                     {});
    call->request.message = message.body;
    call->body = {};
    auto cancel =
        acceptor_.handler(std::move(call->request),
                          [weak = weak_from_this(), id](const Status& status, std::string_view bytes) {
                            if (const auto self = weak.lock()) self->respond(id, status, bytes);
                          });
    if (!call->is_answered) call->cancel = std::move(cancel);
  }

  void respond(int32_t id, const Status& status, std::string_view message) {
    Incoming* call = find(id);
    if (call == nullptr || std::exchange(call->is_answered, true)) return;
    call->cancel = nullptr;
    call->body.clear();
    const std::string code = std::to_string(static_cast<int>(status.code()));
    const std::string text = status_header_of(status.message());
    const std::array headers = {response_header(":status", "200"),
                                response_header("content-type", "application/grpc"),
                                response_header("grpc-status", code), response_header("grpc-message", text),
                                response_header(kReasonTrailer, reason_name(status.reason()))};
    if (status.is_ok()) {
      append_grpc_message(call->body, message);
      nghttp2_data_provider body{};
      body.read_callback = read_body;
      nghttp2_submit_response(session_, id, headers.data(), 2, &body);
    } else {
      const size_t count = headers.size() - (status.reason() == Reason::kNone ? 1 : 0);
      nghttp2_submit_response(session_, id, headers.data(), count, nullptr);
    }
    // nghttp2 must not be asked to send from inside its callbacks.
    boost::asio::post(socket_.get_executor(), [self = shared_from_this()] { self->write(); });
  }

  void write() {
    if (is_closed_ || !output_.empty()) return;
    while (output_.size() < kListenerWriteBytes) {
      const uint8_t* bytes = nullptr;
      const ssize_t size = nghttp2_session_mem_send(session_, &bytes);
      if (size < 0) return close();
      if (size == 0) break;
      output_.append(reinterpret_cast<const char*>(bytes), static_cast<size_t>(size));
    }
    if (output_.empty()) {
      if (nghttp2_session_want_read(session_) == 0) close();
      return;
    }
    boost::asio::async_write(socket_, boost::asio::buffer(output_),
                             [self = shared_from_this()](boost::system::error_code error, size_t) {
                               self->output_.clear();
                               error ? self->close() : self->write();
                             });
  }

  Acceptor& acceptor_;
  ListenerSocket socket_;
  nghttp2_session* session_ = nullptr;
  std::map<int32_t, Incoming> calls_;
  std::array<uint8_t, 16 << 10> input_{};
  std::string output_;  ///< not empty while a write is running
  bool is_closed_ = false;
};

void GrpcListener::Acceptor::accept() {
  socket.async_accept([weak = weak_from_this()](boost::system::error_code error, ListenerSocket accepted) {
    const auto self = weak.lock();
    if (self == nullptr) return;
    if (error) {  // The process may have no descriptor left.
      self->pause.expires_after(std::chrono::milliseconds(100));
      return self->pause.async_wait([weak](boost::system::error_code) {
        if (const auto acceptor = weak.lock()) acceptor->accept();
      });
    }
    if (self->peers.size() < kConnectionsMax) {
      accepted.set_option(boost::asio::ip::tcp::no_delay(true), error);
      (*self->peers.insert(std::make_shared<Peer>(*self, std::move(accepted))).first)->read();
    }
    self->accept();
  });
}

Result<std::unique_ptr<GrpcListener>> GrpcListener::listen(boost::asio::io_context& loop, uint16_t port,
                                                           Handler handler) {
  auto acceptor = std::make_shared<Acceptor>(loop, std::move(handler));
  auto& socket = acceptor->socket;
  boost::system::error_code error;
  socket.open(boost::asio::ip::tcp::v4(), error);
  if (!error) socket.set_option(boost::asio::socket_base::reuse_address(true), error);
  if (!error) socket.bind({boost::asio::ip::address_v4::loopback(), port}, error);
  if (!error) socket.listen(boost::asio::socket_base::max_listen_connections, error);
  if (!error) acceptor->port = socket.local_endpoint(error).port();
  if (error)
    return Status::unavailable("127.0.0.1:" + std::to_string(port) + " cannot be listened on: " +
                               error.message() + "; choose another port, or 0 for a free one");
  acceptor->accept();
  return std::unique_ptr<GrpcListener>(new GrpcListener(std::move(acceptor)));
}

GrpcListener::~GrpcListener() {
  for (const auto& peer : std::exchange(acceptor_->peers, {})) peer->close();
}

uint16_t GrpcListener::port() const {
  return acceptor_->port;
}

}  // namespace rallypoint::client
