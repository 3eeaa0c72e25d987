#include "client/store/tcpstore_session.h"

#include <vector>

namespace rallypoint::client {

namespace asio = boost::asio;
using boost::system::error_code;
using tcpstore::Decoder;
using tcpstore::Message;
using tcpstore::Op;

namespace {
/// For the client to take what was written and to go.
constexpr Duration kLinger = Duration::seconds(2);
constexpr Duration kHandshakeTimeout = Duration::seconds(10);
constexpr char kTlsHandshakeRecord = 0x16;
/// PyTorch's client explains the problem if it gets this number as the reply to its first PING.
constexpr uint32_t kTlsRequiredReply = 0x7F4C5352;
constexpr size_t kSocketReadBytes = 64 << 10;
/// About what a short write takes in memory, with its place in the order.
constexpr size_t kLaterWriteOverheadBytes = 512;
}  // namespace

TcpStoreSession::TcpStoreSession(asio::ip::tcp::socket socket, std::shared_ptr<StoreCaller> store, tcpstore::Dialect dialect, const tcpstore::DecoderLimits& limits, Hooks hooks)
    : Session(dialect, limits), socket_(std::move(socket)), store_(std::move(store)), hooks_(std::move(hooks)), timer_(store_->channel().make_timer()) {}

void TcpStoreSession::start(const std::shared_ptr<net::TlsContext>& tls) {
  error_code ignored;
  socket_.socket().set_option(asio::ip::tcp::no_delay(true), ignored);
  socket_.socket().set_option(asio::socket_base::keep_alive(true), ignored);  // the worker may be on another machine
  socket_.socket().non_blocking(true, ignored);
  if (!tls) return read();
  heard_ = true;  // No PyTorch that has TLS opens a silent connection.
  timer_->set(now() + kHandshakeTimeout, [self = shared_from_this()] { self->finish(); });
  accept_tls(tls);
}

void TcpStoreSession::accept_tls(const std::shared_ptr<net::TlsContext>& tls) {
  socket_.async_wait_readable([this, self = shared_from_this(), tls](error_code error) {
    char first = 0;
    if (!error) socket_.socket().receive(asio::buffer(&first, 1), asio::socket_base::message_peek, error);
    if (error == asio::error::would_block) return accept_tls(tls);
    if (error) return finish();
    if (first == kTlsHandshakeRecord) return socket_.async_handshake(*tls, "", 0, [self](error_code failed) { self->on_handshake(failed); });
    tcpstore::append_number(output_, kTlsRequiredReply, 4);
    end("this port uses TLS and the client does not; give it PyTorch 2.16 or later and the agent's TORCH_TCPSTORE_TLS_* variables");
    resume();
  });
}

void TcpStoreSession::on_handshake(error_code error) {
  timer_->cancel();
  if (!error) return read();
  end(socket_.has_tls_failure() ? "a worker's TLS handshake failed: " + socket_.describe(error) : "");
  // The rest of the input is discarded without TLS. Closing at once could reset the connection before the client reads the alert.
  socket_.release_tls().reset();
  resume();
}

// ---- input ----

void TcpStoreSession::read() {
  if (reading_ || closed_ || input_ended_ || (!ending_ && (busy() || is_output_full()) && decoder_.buffered() >= kAheadBytesMax)) return;
  reading_ = true;
  // Ready first, and then read: silent connections, of which old clients have one each, hold no buffer.
  socket_.async_wait_readable([self = shared_from_this()](error_code error) {
    if (error || self->closed_) return self->on_read(error, {});
    thread_local std::vector<char> buffer(kSocketReadBytes);
    const size_t bytes = self->socket_.read_some(asio::buffer(buffer), error);
    self->on_read(error, {buffer.data(), bytes});
  });
}

void TcpStoreSession::on_read(error_code error, std::string_view bytes) {
  reading_ = false;
  if (closed_) return;
  if (error == asio::error::would_block) return read();
  if (error) {
    if (ending_) return finish();
    input_ended_ = true;
    return resume();
  }
  heard_ = true;
  if (!ending_) decoder_.put(bytes);
  resume();
}

void TcpStoreSession::resume() {
  if (closed_) return;
  serve();
  prepare_later_writes();
  if (!closed_) flush();
  read();
}

std::optional<Decoder::Got> TcpStoreSession::next(Message& message) {
  if (closed_ || serve_list_read()) return std::nullopt;
  list_arrived_.reset();
  return decode(message);
}

void TcpStoreSession::set_input_timer() {
  if (expected_ == Expected::kNothing) return timer_->cancel();
  timer_->set(now() + (expected_ == Expected::kValue ? kValueTimeout : kRestTimeout), [self = shared_from_this()] {
    self->on_input_timeout();
    self->resume();
  });
}

bool TcpStoreSession::serve_list_read() {
  thread_local tcpstore::ReadView list;
  if (peeked_ || bare_keys_ || input_ended_ || expected_ != Expected::kNothing || !decoder_.peek_list_read(list)) return false;
  if (calling_) return list_arrived_.has_value();
  const Instant arrived = list_arrived_.value_or(now());
  if (store_->try_answer(list, arrived, output_)) {
    decoder_.skip_peeked();
    list_arrived_.reset();
    waited_ = {};
    return true;
  }
  const auto key = list_arrived_ ? std::nullopt : store_->key_to_refresh(list);
  if (!key) return false;
  v1::StoreRequest request = tcpstore::to_request({Op::kGet, {*key}, {}, 0});
  tcpstore::forget_restarts(request);
  if (request.keys(0) != *key) return false;
  list_arrived_ = arrived;
  op_ = list.op;
  calling_ = waiting_ = true;  // so that a CANCEL_WAIT behind the list is served at once
  call_ = store_->call(std::move(request), [weak = weak_from_this()](const Result<v1::StoreResponse>&) {
    const auto self = weak.lock();
    if (self == nullptr) return;
    self->cancel_call();
    self->resume();
  });
  return true;
}

Decoder::Got TcpStoreSession::decode(Message& message) {
  if (peeked_) {
    message = *std::exchange(peeked_, std::nullopt);
    return Decoder::Got::kMessage;
  }
  const Decoder::Got got = decoder_.next(message);
  for (std::string& key : message.keys) {
    if (bare_keys_ && key.starts_with('/')) key.erase(0, 1);
    else if (store_->attempt() != 0) tcpstore::forget_restarts(key);
  }
  return got;
}

void TcpStoreSession::prepare_later_writes() {
  if (later_writes_.empty()) later_bytes_ = 0;
  while (calling_ && has_no_reply(op_) && !peeked_ && later_writes_.size() < kLaterWritesMax && later_bytes_ < kAheadBytesMax) {
    Message message;
    if (decode(message) != Decoder::Got::kMessage) return;
    if (!has_no_reply(message.op) || message.keys.empty()) {
      peeked_ = std::move(message);
      return;
    }
    v1::StoreRequest request = tcpstore::to_request(std::move(message));
    later_bytes_ += request.ByteSizeLong() + kLaterWriteOverheadBytes;
    if (!later_writes_.empty() && store_->merge(later_writes_.back(), request)) continue;
    later_writes_.push_back(store_->prepare(std::move(request), on_answer(), this));
  }
}

void TcpStoreSession::ask_store(Message&& message) {
  if (!store_->try_answer(message, output_)) call_ = store_->call(begin_call(std::move(message)), on_answer(), this);
}

StoreCaller::Done TcpStoreSession::on_answer() {
  return [weak = weak_from_this()](Result<v1::StoreResponse> answer) {
    if (const auto self = weak.lock()) self->answered(std::move(answer));
  };
}

void TcpStoreSession::answered(Result<v1::StoreResponse> answer) {
  if (answer.is_ok() && !later_writes_.empty()) {
    call_ = later_writes_.front();
    later_writes_.pop_front();
    store_->start(call_);
    return resume();
  }
  call_ = 0;
  if (answer.is_ok() && bare_keys_ && op_ == Op::kListKeys)
    for (std::string& key : *answer->mutable_values()) key.insert(0, 1, '/');
  if (answer.is_ok()) {
    finish_call(*answer);
  } else {
    refusal_reason_ = answer.status().reason();
    end(tcpstore::explain_refusal(answer.status()));
  }
  resume();
}

void TcpStoreSession::cancel_in_store() {
  for (const CallId id : later_writes_) store_->cancel(id);
  later_writes_.clear();
  if (call_ != 0) store_->cancel(call_);
  call_ = 0;
}

// ---- output, end ----

size_t TcpStoreSession::send(std::string_view bytes) {
  error_code error;
  const size_t sent = socket_.write_some(asio::buffer(bytes), error);
  write_waiting_ = error == asio::error::would_block;
  if (error && !write_waiting_) finish();
  if (!write_waiting_) return sent;
  socket_.socket().async_wait(asio::socket_base::wait_write, [self = shared_from_this()](error_code failed) {
    self->write_waiting_ = false;
    return failed ? self->finish() : self->resume();
  });
  return 0;
}

void TcpStoreSession::linger() { return input_ended_ ? finish() : socket_.shutdown_send(); }

void TcpStoreSession::on_end(const std::string& why) {
  if (closed_) return;
  if (!why.empty() && hooks_.on_refused) hooks_.on_refused(why, refusal_reason_);
  timer_->set(now() + kLinger, [self = shared_from_this()] { self->finish(); });
}

void TcpStoreSession::finish() {
  if (closed_) return;
  const auto kept = shared_from_this();
  close();
  if (hooks_.on_closed) hooks_.on_closed(*this);
}

void TcpStoreSession::close() {
  if (std::exchange(closed_, true)) return;
  cancel_call();
  timer_->cancel();
  socket_.close();
}

}  // namespace rallypoint::client
