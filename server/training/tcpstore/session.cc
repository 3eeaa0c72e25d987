#include "server/training/tcpstore/session.h"

#include <algorithm>

#include "rendezvous/store/store_request.h"
#include "server/clients/auth/authenticator.h"
#include "server/common/obs/logging.h"
#include "server/clients/rpc/net_loop.h"

namespace rallypoint::server {

namespace asio = boost::asio;
using boost::system::error_code;
using tcpstore::Decoder;
using tcpstore::Op;

namespace {

/// What the node could not do for want of a leader is asked for again; torch's own time-outs are minutes. One try is 7 s.
constexpr uint64_t kRetriesMax = 20;
constexpr size_t kKeptOutputBytes = 64 << 10;
constexpr Duration kMemoryPause = Duration::millis(20);
constexpr Duration kComplaintInterval = Duration::seconds(10);

/// About what a decoded message takes in memory, with its place in the order.
size_t decoded_bytes(const tcpstore::Message& message) {
  constexpr size_t kMessageBytes = 384, kTextBytes = 64;
  size_t bytes = kMessageBytes;
  for (const auto* texts : {&message.keys, &message.values})
    for (const std::string& text : *texts) bytes += kTextBytes + text.size();
  return bytes;
}

}  // namespace

Instant TcpStoreSession::now() const {
  return {std::chrono::duration_cast<std::chrono::microseconds>(std::chrono::steady_clock::now().time_since_epoch()).count()};
}

TcpStoreSession::TcpStoreSession(NetLoop& loop, net::Stream&& stream, std::shared_ptr<tcpstore::Port> port)
    : Connection(loop), Session(port->dialect, port->limits), stream_(std::move(stream)), port_(std::move(port)), timer_(loop.context()) {}

void TcpStoreSession::start() {
  if (!admit()) return;
  // A client counts before it sends anything, because old ones send nothing when they connect.
  period_ = port_->clients.add();
  error_code ignored;
  stream_.socket().set_option(asio::ip::tcp::no_delay(true), ignored);
  stream_.socket().set_option(asio::socket_base::keep_alive(true), ignored);
  using KeepIdle = asio::detail::socket_option::integer<IPPROTO_TCP, TCP_KEEPIDLE>;
  stream_.socket().set_option(KeepIdle(60), ignored);
  read();
}

bool TcpStoreSession::admit() {
  const auth::Policy& policy = current_policy(loop_.backend());
  if (port_->requires_authentication && !policy.enabled) {
    end(kAuthenticationPending);
    return false;
  }
  if (admitted_serial_ == policy.serial) return true;
  caller_ = caller_of_certificate(policy, peer().common_name);
  const Status status = policy.check_run(caller_, auth::Access::kReadWrite, port_->run);
  if (!admitted_serial_ || !status.is_ok()) audit(policy, status.code());
  if (status.is_ok()) {
    admitted_serial_ = policy.serial;
  } else {
    end("authentication is enabled, so the client needs the certificate of a user who may read and write " +
        std::string(auth::kJobsPrefix) + port_->run);
  }
  return status.is_ok();
}

void TcpStoreSession::audit(const auth::Policy& policy, Code result) const {
  if (port_->audit_log == nullptr) return;
  AuditRecord record{.address = peer().address, .action = "TCPStore", .result = code_name(result)};
  (policy.find(caller_) != nullptr ? record.user : record.claimed) = peer().common_name;
  record.add_object("run", port_->run);
  port_->audit_log->add(record);
}

// ---- input --------------------------------------------------------------------------------------------------

void TcpStoreSession::read() {
  if (reading_ || input_ended_) return;
  if (!lingering_ && (ending_ || ((busy() || paused_) && decoder_.held_bytes() + later_bytes_ >= kAheadBytesMax) || is_output_full())) return;
  reading_ = true;
  // Ready first, and then read into the loop's own buffer: ten thousand silent connections hold none.
  stream_.async_wait_readable(while_open([this](error_code error) {
    reading_ = false;
    if (!error && pause_for_memory()) return;
    size_t bytes = 0;
    if (!error) bytes = stream_.read_some(asio::buffer(loop_.read_buffer().data(), loop_.read_buffer().size()), error);
    on_read(error, bytes);
  }));
}

void TcpStoreSession::on_read(error_code error, size_t bytes) {
  if (error == asio::error::would_block) return read();
  if (error == asio::error::eof) {
    input_ended_ = true;
    return lingering_ ? close() : resume();
  }
  if (error) return close();
  loop_.counters().bytes_received.fetch_add(bytes, std::memory_order_relaxed);
  if (lingering_) {
    lingered_bytes_ += bytes;
    return lingered_bytes_ > loop_.limits().linger_bytes_max ? close() : read();
  }
  window_.count_input(bytes);
  input_stall_.on_sent(bytes, decoder_.held_bytes());
  decoder_.put(std::string_view(loop_.read_buffer().data(), bytes));
  resume();
}

void TcpStoreSession::resume() {
  continue_list();
  serve();
  decode_later_writes();
  flush();
  if (list_ && !write_waiting_) resume_after({});
  input_charge_.set(decoder_.held_bytes() + later_bytes_);
  if (output_.empty() && output_.capacity() > kKeptOutputBytes) output_.shrink_to_fit();
  output_charge_.set(output_.size() + (list_ ? list_->bytes_held() : 0));
  read();
}

std::optional<Decoder::Got> TcpStoreSession::next(tcpstore::Message& message) {
  if (is_closed() || pause_for_node()) return std::nullopt;
  if (peeked_) {
    message = *std::exchange(peeked_, std::nullopt);
    later_bytes_ = 0;
  } else if (const Decoder::Got got = decoder_.next(message); got != Decoder::Got::kMessage) {
    return got;
  }
  input_charge_.set(0);
  loop_.counters().requests.fetch_add(1, std::memory_order_relaxed);
  if (!admit()) return std::nullopt;
  ended_wait_ = waiting_;
  if (!attempt_known_) renew_port();
  return Decoder::Got::kMessage;
}

void TcpStoreSession::decode_later_writes() {
  while (calling_ && has_no_reply(op_) && !peeked_ && later_writes_.size() < kLaterWritesMax && later_bytes_ < kAheadBytesMax) {
    tcpstore::Message message;
    if (decoder_.next(message) != Decoder::Got::kMessage) return;
    const size_t bytes = decoded_bytes(message);
    later_bytes_ += bytes;
    if (!has_no_reply(message.op) || message.keys.empty()) {
      peeked_ = std::move(message);
      return;
    }
    loop_.counters().requests.fetch_add(1, std::memory_order_relaxed);
    v1::StoreRequest request = tcpstore::to_request(std::move(message));
    if (!later_writes_.empty() && port_->order.merge(later_writes_.back().ticket, later_writes_.back().request, request)) {
      later_writes_.back().bytes += bytes;
      continue;
    }
    const auto ticket = port_->order.add(request, this);
    later_writes_.push_back({std::move(request), ticket, bytes});
  }
}

void TcpStoreSession::set_input_timer() {
  message_tick_ = expected_ == Expected::kRest ? loop_.tick_after(std::chrono::milliseconds(kRestTimeout.us / 1000)) : 0;
  if (expected_ != Expected::kValue) return;
  timer_.expires_after(std::chrono::microseconds(kValueTimeout.us));
  timer_.async_wait(while_open([this](error_code stopped) {
    if (stopped || expected_ != Expected::kValue) return;
    on_input_timeout();
    resume();
  }));
}

bool TcpStoreSession::pause_for_node() {
  // A wait that the next message has ended stays in the node's queue of reads until its turn, so their rate is limited too.
  paused_ = loop_.limits().clock_ticks && (std::exchange(ended_wait_, false) || window_.is_full(loop_));
  if (paused_) resume_after(SubmitWindow::kPause);
  return paused_;
}

bool TcpStoreSession::pause_for_memory() {
  if (!receives_much()) return false;
  // Only the message that is served next may exceed the pool.
  const bool is_next = message_tick_ != 0;
  if (account_->admits(Pool::kWaiting, input_charge_.bytes()) && (is_next ? input_charge_.may_grow() : account_->has_room(Pool::kReceiving))) return false;
  input_stall_ = {};
  if (is_next) set_input_timer();  // The client is not to blame for this time.
  resume_after(kMemoryPause);
  return true;
}

void TcpStoreSession::resume_after(Duration pause) {
  if (expected_ == Expected::kValue) expected_ = Expected::kNothing;  // The pause takes its timer.
  timer_.expires_after(std::chrono::microseconds(pause.us));
  timer_.async_wait(while_open([this](error_code stopped) {
    if (!stopped) resume();
  }));
}

void TcpStoreSession::ask_store(tcpstore::Message&& message) {
  v1::StoreRequest request = begin_call(std::move(message));
  const auto ticket = port_->order.add(request, this);
  begin(std::move(request), ticket);
}

void TcpStoreSession::begin(v1::StoreRequest&& request, tcpstore::WriteOrder::Ticket ticket) {
  request_ = std::move(request);
  ticket_ = ticket;
  // The waits of many ranks must not fill the pool, because it would then refuse the write that they wait for.
  const size_t bytes = request_.ByteSizeLong();
  request_charge_.set(rendezvous::must_log(request_) || !account_->is_little(Pool::kWaiting, bytes) ? bytes : 0);
  retries_ = 0;
  call();
}

void TcpStoreSession::call() {
  // The next message must not end a barrier before the node has got its arrival.
  waiting_ = attempt_known_ && op_ == Op::kWait;
  if (!attempt_known_) {
    token_ = report_port(v1::STORE_ATTACH);
    return;
  }
  port_->order.start_in_turn(ticket_, while_open([this] {
    waiting_ = is_wait();
    submit(std::move(request_));
    if (op_ == Op::kBarrier && (input_ended_ || decoder_.in_message())) resume_after({});
  }));
}

uint64_t TcpStoreSession::report_port(v1::StoreOperation operation) {
  v1::StoreRequest report;
  report.set_run(port_->run);
  report.set_operation(operation);
  report.add_keys(port_->name);
  report.add_values(port_->process);
  report.set_amount(period_);
  const uint64_t token = loop_.make_token(*this);
  loop_.submit(RallyCall{{&loop_, token, auth::Caller::kMember}, rendezvous::Kind::kStoreCall, Bytes(report.SerializeAsString()), false, {}});
  return token;
}

void TcpStoreSession::renew_port() {
  // Nothing waits for the reply. If a renewal fails, the next one replaces it.
  if (attempt_ != 0 || !port_->clients.take_renewal(now())) return;
  const uint64_t token = report_port(v1::STORE_RENEW);
  if (attempt_known_) renewal_token_ = token;
}

void TcpStoreSession::on_renewed(const Reply& reply) {
  const auto* bytes = std::get_if<Bytes>(&reply.body);
  v1::StoreResponse response;
  if (bytes != nullptr && response.ParseFromArray(bytes->data(), static_cast<int>(bytes->size())) && response.found())
    log_warning("the keys of a run were removed while this member was cut off; restart the job if its workers wait for them", {{"run", port_->run}});
}

void TcpStoreSession::submit(v1::StoreRequest&& request) {
  request.set_run(port_->run);
  request.set_attempt(attempt_);
  request.set_from_port(attempt_ == 0);
  if (attempt_ != 0) tcpstore::forget_restarts(request);
  if (Status status = rendezvous::validate(request); !status.is_ok()) return end(status.message());
  token_ = loop_.make_token(*this);
  // A question may be asked again if no leader answers; what changes something is tried by the node as long as it may be.
  const bool logged = rendezvous::must_log(request);
  loop_.submit(RallyCall{.call = {&loop_, token_, caller_, *account_}, .kind = rendezvous::Kind::kStoreCall, .message = Bytes(request.SerializeAsString()),
                         .logged = logged, .patient = op_ == Op::kCheck, .has_waited_for_memory = request.ByteSizeLong() > Account::kFreeBytes,
                         .port = std::hash<std::string>{}(port_->name) | 1});
  request_ = std::move(request);
}

void TcpStoreSession::cancel_in_store() {
  if (token_ != 0) loop_.submit(CancelCall{{&loop_, token_}});
  token_ = 0;
  retry_tick_ = 0;
  list_.reset();
  for (; !later_writes_.empty(); later_writes_.pop_back()) port_->order.end(later_writes_.back().ticket);
  port_->order.end(std::exchange(ticket_, 0));
}

// ---- answers ------------------------------------------------------------------------------------------------

void TcpStoreSession::on_reply(Reply&& reply) {
  if (reply.token == renewal_token_) return on_renewed(reply);
  if (reply.token != token_) return;
  if (const auto* response = std::get_if<Bytes>(&reply.body)) return answered(*response);
  const auto* status = std::get_if<Status>(&reply.body);
  on_status(status != nullptr ? *status : Status::internal("the node gave an answer of another kind"));
}

void TcpStoreSession::on_status(const Status& status) {
  // Not done for certain. The connection is all that the client has: it is worth waiting for.
  // STORE_ATTACH may be done twice.
  const bool repeatable = status.code() == Code::kUnavailable || (!attempt_known_ && status.code() == Code::kOutcomeUnknown);
  if (repeatable && ++retries_ <= kRetriesMax) {
    retry_tick_ = loop_.tick() + 1;
    return;
  }
  end(tcpstore::explain_refusal(status));
}

void TcpStoreSession::answered(const Bytes& bytes) {
  token_ = 0;
  if (attempt_known_ && op_ == Op::kListKeys) {
    list_.emplace(bytes);
    return;
  }
  v1::StoreResponse response;
  RALLY_CHECK(response.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())), "bytes", bytes.size());
  if (!attempt_known_) {
    if (!admit()) return;  // A new or wiped member has the cluster's users only now.
    attempt_known_ = true;
    attempt_ = static_cast<uint64_t>(response.number());
    return call();
  }
  request_ = {};
  request_charge_.set(0);
  port_->order.end(std::exchange(ticket_, 0));
  if (later_writes_.empty()) return finish_call(response);
  if (!admit()) return;
  LaterWrite write = std::move(later_writes_.front());
  later_writes_.pop_front();
  later_bytes_ -= write.bytes;
  begin(std::move(write.request), write.ticket);
}

void TcpStoreSession::continue_list() {
  if (!list_ || is_output_full() || !list_->append_part(output_)) return;
  list_.reset();
  calling_ = false;
}

void TcpStoreSession::on_tick(uint64_t tick) {
  if (linger_tick_ != 0 && linger_tick_ <= tick) return close();
  if (message_tick_ != 0 && message_tick_ <= tick) return on_input_timeout();
  if (message_tick_ != 0 && must_give_up_input()) return end(kReceivingPoolIsFull);
  if (write_waiting_ && has_stopped_reading() && account_->excess(Pool::kAnswers) != 0) {
    end("the client reads no answers, and others need their memory");
    return close();
  }
  if (ending_ || !admit()) return;
  renew_port();
  if (retry_tick_ != 0 && retry_tick_ <= tick) {
    retry_tick_ = 0;
    call();
  }
}

// ---- output, end --------------------------------------------------------------------------------------------

size_t TcpStoreSession::write_some(std::string_view bytes, error_code& error) {
  const size_t sent = stream_.write_some(asio::buffer(bytes), error);
  if (error) return 0;
  output_stall_.on_sent(sent, bytes.size() - sent);
  loop_.counters().bytes_sent.fetch_add(sent, std::memory_order_relaxed);
  return sent;
}

bool TcpStoreSession::has_stopped_reading() {
  if (unsent().empty() || !output_stall_.is_stalled(loop_.tick_time())) return false;
  // The kernel reports room only when a third of its buffer is free, so a slow reader shows in a write alone.
  error_code ignored;  // send() gets the same error.
  written_ += write_some(unsent(), ignored);
  return output_stall_.is_stalled(loop_.tick_time());
}

size_t TcpStoreSession::send(std::string_view bytes) {
  error_code error;
  const size_t sent = write_some(bytes, error);
  write_waiting_ = error == asio::error::would_block;
  if (error && !write_waiting_) close();
  if (!write_waiting_) return sent;
  stream_.socket().async_wait(asio::socket_base::wait_write, while_open([this](error_code failed) {
    write_waiting_ = false;
    return failed ? close() : resume();
  }));
  return 0;
}

void TcpStoreSession::on_end(const std::string& why) {
  if (!why.empty()) {
    loop_.counters().bad_requests.fetch_add(1, std::memory_order_relaxed);
    if (const uint64_t count = ++port_->complaints; count <= 10 || count % 1000 == 0 || now().us >= port_->next_complaint_us) {
      port_->next_complaint_us = (now() + kComplaintInterval).us;
      log_warning("a TCPStore connection was ended", {{"run", port_->run}, {"peer", peer().address}, {"why", why}, {"so_far", count}});
    }
  }
  std::exchange(decoder_, Decoder(port_->dialect));  // An assignment would keep its buffer.
  peeked_.reset();
  later_bytes_ = 0;
  input_charge_.set(0);
  flush();
}

void TcpStoreSession::linger() {
  stream_.shutdown_send();
  if (input_ended_) return close();
  linger_tick_ = loop_.tick_after(loop_.limits().linger_timeout);
  read();
}

void TcpStoreSession::on_close() {
  cancel_call();
  if (period_ != 0 && port_->clients.remove()) report_port(v1::STORE_DETACH);
  timer_.cancel();
  stream_.close();
}

}  // namespace rallypoint::server
