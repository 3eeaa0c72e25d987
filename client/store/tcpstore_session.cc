#include "client/store/tcpstore_session.h"

#include <boost/asio/write.hpp>
#include <vector>

namespace rallypoint::client {

namespace asio = boost::asio;
using boost::system::error_code;
using tcpstore::Decoder;
using tcpstore::Message;
using tcpstore::Op;

namespace {
/// Of a message whose rest does not come. Torch's own test pauses for a second in the middle of one.
constexpr Duration kMessageTimeout = Duration::seconds(60);
/// A client of 2.1 sends an APPEND's value along with its key, but perhaps in another packet.
constexpr Duration kUndecided = Duration::millis(50);
/// For the client to take what was written and to go.
constexpr Duration kLinger = Duration::seconds(2);
/// Received and not served, or answered and not sent: nothing more is read until it is less.
constexpr size_t kAheadBytesMax = 1 << 20;
constexpr Duration kHandshakeTimeout = Duration::seconds(10);
constexpr char kTlsHandshakeRecord = 0x16;
/// PyTorch's client explains the problem if it gets this number as the reply to its first PING.
constexpr uint32_t kTlsRequiredReply = 0x7F4C5352;
constexpr size_t kReadBytes = 64 << 10;
/// Further writes of a connection stay in its decoder, where reads do not wait for them.
constexpr size_t kLaterWritesMax = 1024;

bool has_no_reply(Op op) { return op == Op::kSet || op == Op::kMultiSet || op == Op::kAppend || op == Op::kQueuePush; }
}  // namespace

TcpStoreSession::TcpStoreSession(asio::ip::tcp::socket socket, std::shared_ptr<StoreCaller> store, tcpstore::Dialect dialect, const tcpstore::DecoderLimits& limits, Hooks hooks)
    : socket_(std::move(socket)), store_(std::move(store)), decoder_(dialect, limits), hooks_(std::move(hooks)), timer_(store_->channel().make_timer()) {}

void TcpStoreSession::start(const std::shared_ptr<net::TlsContext>& tls) {
  error_code ignored;
  socket_.socket().set_option(asio::ip::tcp::no_delay(true), ignored);
  socket_.socket().set_option(asio::socket_base::keep_alive(true), ignored);  // the worker may be on another machine
  socket_.socket().non_blocking(true, ignored);
  if (!tls) return read();
  heard_ = true;  // No PyTorch that has TLS opens a silent connection.
  timer_->set(store_->channel().now() + kHandshakeTimeout, [self = shared_from_this()] { self->finish(); });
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
  if (reading_ || closed_ || input_ended_ || (!ending_ && busy() && decoder_.buffered() >= kAheadBytesMax)) return;
  reading_ = true;
  // Ready first, and then read: silent connections, of which old clients have one each, hold no buffer.
  socket_.async_wait_readable([self = shared_from_this()](error_code error) {
    if (error || self->closed_) return self->on_read(error, {});
    thread_local std::vector<char> buffer(kReadBytes);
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

bool TcpStoreSession::busy() const { return (calling_ && !waiting_) || output_.size() >= kAheadBytesMax; }

void TcpStoreSession::resume() {
  if (closed_) return;
  if (output_.size() >= kAheadBytesMax) write();
  serve();
  prepare_later_writes();
  if (input_ended_ && !busy()) end("");  // a wait, and half a message, go with their client
  write();
  read();
}

void TcpStoreSession::serve() {
  while (!busy() && !ending_ && !closed_) {
    if (serve_list_read()) return;
    list_arrived_.reset();
    Message message;
    const Decoder::Got got = next(message);
    if (got == Decoder::Got::kMessage) {
      if (std::exchange(half_, false)) timer_->cancel();
      take(std::move(message));
      if (output_.size() >= kAheadBytesMax) write();
      continue;
    }
    if (got == Decoder::Got::kUndecided && input_ended_) {
      decoder_.settle();
      continue;
    }
    if (got == Decoder::Got::kBroken) {
      output_ += decoder_.error_reply();
      end(decoder_.error());
    } else if (got == Decoder::Got::kUndecided || (decoder_.in_message() && !half_)) {
      half_ = true;
      timer_->set(store_->channel().now() + (got == Decoder::Got::kUndecided ? kUndecided : kMessageTimeout), [self = shared_from_this(), got] {
        self->half_ = false;
        if (got == Decoder::Got::kUndecided) self->decoder_.settle();
        else self->end("the rest of a message has not come within 60 s");
        self->resume();
      });
    }
    break;
  }
}

bool TcpStoreSession::serve_list_read() {
  thread_local tcpstore::ReadView list;
  if (peeked_ || bare_keys_ || input_ended_ || half_ || !decoder_.peek_list_read(list)) return false;
  if (calling_) return list_arrived_.has_value();
  const Instant now = store_->channel().now();
  if (store_->try_answer(list, list_arrived_.value_or(now), output_)) {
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
  list_arrived_ = now;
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

Decoder::Got TcpStoreSession::next(Message& message) {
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
    if (next(message) != Decoder::Got::kMessage) return;
    if (!has_no_reply(message.op) || message.keys.empty()) {
      peeked_ = std::move(message);
      return;
    }
    v1::StoreRequest request = tcpstore::to_request(std::move(message));
    later_bytes_ += request.ByteSizeLong();
    later_writes_.push_back(store_->prepare(std::move(request), on_answer()));
  }
}

void TcpStoreSession::take(Message&& message) {
  cancel_call();  // only a wait can be under way
  op_ = message.op;
  if (op_ == Op::kCancelWait) return output_.push_back('\1');
  if (op_ == Op::kPing) return tcpstore::append_number(output_, static_cast<uint64_t>(message.number), 4);
  if (op_ == Op::kMultiSet && message.keys.empty()) return;  // nothing to store
  if (waited_.answers(message, store_->channel().now(), output_) || store_->try_answer(message, output_)) return;
  waiting_ = op_ == Op::kWait || op_ == Op::kBarrier;
  calling_ = true;
  v1::StoreRequest request = tcpstore::to_request(std::move(message));
  waited_.asked(request);
  call_ = store_->call(std::move(request), on_answer());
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
  calling_ = waiting_ = false;
  call_ = 0;
  if (answer.is_ok() && bare_keys_ && op_ == Op::kListKeys)
    for (std::string& key : *answer->mutable_values()) key.insert(0, 1, '/');
  if (answer.is_ok()) waited_.answered(op_, *answer, store_->channel().now()), tcpstore::append_answer(output_, op_, *answer);
  else end(tcpstore::explain_refusal(answer.status()));
  resume();
}

void TcpStoreSession::cancel_call() {
  for (const CallId id : later_writes_) store_->cancel(id);
  later_writes_.clear();
  if (call_ != 0) store_->cancel(call_);
  call_ = 0;
  calling_ = waiting_ = false;
}

// ---- output, end ----

void TcpStoreSession::write() {
  if (closed_ || !writing_.empty()) return;
  if (output_.empty()) {
    if (!ending_) return;
    if (input_ended_) return finish();
    // A reset would abort old clients' processes, so: our half is closed, and theirs read to its end.
    socket_.shutdown_send();
    return;
  }
  writing_.swap(output_);
  // Nearly always it goes at once.
  error_code error;
  const size_t sent = socket_.write_some(asio::buffer(writing_), error);
  if (error && error != asio::error::would_block) return finish();
  if (sent == writing_.size()) return writing_.clear(), write();
  asio::async_write(socket_, asio::buffer(writing_.data() + sent, writing_.size() - sent), [self = shared_from_this()](error_code failed, size_t) {
    if (self->closed_) return;
    if (failed) return self->finish();
    self->writing_.clear();
    self->resume();
  });
}

void TcpStoreSession::end(const std::string& why) {
  if (ending_ || closed_) return;
  cancel_call();
  ending_ = true;
  half_ = false;
  if (!why.empty() && hooks_.on_refused) hooks_.on_refused(why);
  timer_->set(store_->channel().now() + kLinger, [self = shared_from_this()] { self->finish(); });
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
