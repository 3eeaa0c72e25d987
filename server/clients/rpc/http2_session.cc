#include "server/clients/rpc/http2_session.h"

#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>

#include "server/clients/rpc/grpc_timeout.h"
#include "server/clients/rpc/net_loop.h"

namespace rallypoint::server {

using boost::system::error_code;

namespace {

/// Output of one connection before others have their turn.
constexpr size_t kTurnBytes = 256 << 10;
/// Reads of an overloaded connection before others have their turn.
constexpr size_t kOverloadedReadsMax = 8;
constexpr Duration kWritePause = Duration::micros(400);
/// An idle connection keeps no larger output buffer.
constexpr size_t kKeptBytes = 16 << 10;
/// Thrown away after our last words, so that they arrive; a flood is cut off then.
constexpr size_t kLingerBytesMax = 128 << 10;

/// A PING frame that asks (RFC 9113 6.7).
constexpr std::string_view kPingHead("\0\0\x08\x06\0\0\0\0\0", 9);
constexpr size_t kPingBytes = 17, kFlagsAt = 4;
bool is_ping(std::string_view bytes) { return bytes.size() == kPingBytes && bytes.starts_with(kPingHead); }

GrpcLimits limits_for(const HttpLimits& limits) {
  GrpcLimits grpc;
  grpc.message_bytes_max = limits.body_bytes_max + (512 << 10);
  grpc.header_bytes_max = limits.header_bytes_max;
  grpc.streams_max = limits.streams_max;
  return grpc;
}

}  // namespace

Http2Session::Http2Session(NetLoop& loop, net::Stream&& stream, std::string&& received, const Router& router)
    : Connection(loop), tls_(stream.release_tls()), socket_(stream.socket().release()), received_(std::move(received)),
      timer_(loop.context()), site_{loop, router, tls_ != nullptr, &router == &loop.router()},
      core_(*this, loop.rpcs(), limits_for(loop.limits()), *account_, &site_) {}

Http2Session::~Http2Session() {
  if (socket_ >= 0) ::close(socket_);
}

void Http2Session::start() {
  deadline_tick_ = loop_.tick_after(loop_.limits().header_timeout);  // for the client's settings
  quiet_since_tick_ = loop_.tick();
  core_.greet_at(loop_.diverted_clients().greeting_time(peer().address));
  take_received();
  loop_.watch(socket_, *this);
  if (tls_ && tls_->has_input()) read_later();
}

ssize_t Http2Session::send(const char* data, size_t size) {
  return tls_ ? tls_->send(data, size) : ::send(socket_, data, size, MSG_DONTWAIT | MSG_NOSIGNAL);
}

void Http2Session::on_ready(ReadySockets::Ready ready) {
  input_ends_ |= ready.ended;
  if (ready.output && std::exchange(write_waiting_, false)) {
    deadline_tick_ = 0;
    flush();
    if (std::exchange(read_waiting_, false)) read_later();
  }
  if (!ready.input || is_closed()) return;
  if (flush_posted_ || receives_much()) read_later();
  else read();
}

/// Others have their turn first, and so has what is to be flushed: it allows the client to send more.
void Http2Session::read_later() {
  if (std::exchange(read_posted_, true)) return;
  auto step = while_open([this] {
    read_posted_ = false;
    read();
  });
  receives_much() ? loop_.post_large_read(std::move(step)) : loop_.post(std::move(step));
}

void Http2Session::read() {
  FloodMark& mark = *account_->flood_mark();
  const bool is_overloaded = mark.is_set();
  pacer_.set_overloaded(is_overloaded);
  const Instant began = now();
  mark.set_backlog_age(pacer_.backlog_age(core_.lacks_streams(), began));
  mark.set_is_behind(is_overloaded && pacer_.is_behind(began));
  const uint64_t enough = core_.frames() + InputPacer::kFullTurn.frames;
  for (size_t reads = 1; read_once(); ++reads)
    if (!is_overloaded || reads == kOverloadedReadsMax || core_.frames() >= enough || receives_much()) return read_later();
}

bool Http2Session::read_once() {
  read_waiting_ = write_waiting_ && core_.has_too_many_queued_frames();
  if (read_waiting_) return false;  // until the socket has room, or the deadline of the write ends the connection
  if (!lingering_ && !received_.empty()) {
    if (core_.pause_if_too_fast()) return false;  // until the timer
    quiet_since_tick_ = loop_.tick();
    take_received();
    return true;
  }
  const std::span<char> buffer = loop_.read_buffer();
  const ssize_t got = tls_ ? tls_->receive(buffer.data(), buffer.size()) : ::recv(socket_, buffer.data(), buffer.size(), MSG_DONTWAIT);
  const bool tls_has_more = tls_ && (tls_->has_input() || input_ends_);
  if (got < 0 && errno == EAGAIN) {
    if (!tls_has_more) pacer_.on_drained();
    return tls_has_more;
  }
  if (got <= 0) {
    drop(got == 0 || errno == ECONNRESET);
    return false;
  }
  const auto bytes = static_cast<size_t>(got);
  loop_.counters().bytes_received.fetch_add(bytes, std::memory_order_relaxed);
  if (!core_.is_http_only()) loop_.counters().grpc_bytes_received.fetch_add(bytes, std::memory_order_relaxed);
  if (lingering_) {
    lingered_bytes_ += bytes;
    if (lingered_bytes_ > kLingerBytesMax) drop();
  } else {
    const std::string_view input(buffer.data(), bytes);
    const bool seldom = std::exchange(quiet_since_tick_, loop_.tick()) != loop_.tick();
    pinged_ = false;
    if (rests_ && seldom && written_ == output_.size() && is_ping(input)) answer_ping(input);
    else received_ = Bytes::copy_of(take(input));
  }
  if (bytes == buffer.size() || input_ends_ || tls_has_more) return !is_closed();
  if (received_.empty()) pacer_.on_drained();
  return false;
}

/// All that an agent at rest says for hours. Its session need not hear of it: that would take twice the time, most of it
/// for memory that nobody has touched since the last one.
void Http2Session::answer_ping(std::string_view ping) {
  loop_.took_ping();
  std::array<char, kPingBytes> answer;
  ping.copy(answer.data(), answer.size());
  answer[kFlagsAt] = NGHTTP2_FLAG_ACK;
  const ssize_t sent = send(answer.data(), answer.size());
  if (sent == static_cast<ssize_t>(answer.size())) return;
  output_.append(answer.data() + std::max<ssize_t>(sent, 0), answer.size() - static_cast<size_t>(std::max<ssize_t>(sent, 0)));
  flush();
}

std::string_view Http2Session::parse(std::string_view bytes) {
  const bool is_paced = pacer_.may_be_flooding() && loop_.limits().clock_ticks;
  const InputPacer::Turn turn = is_paced ? pacer_.next_turn(loop_.submitted() - submitted_, now()) : InputPacer::kFullTurn;
  const uint64_t first_frame = core_.frames(), first_request = submitted_;
  // One frame can hold thousands of messages of a stream.
  const auto parsed = [&] { return std::max(core_.frames() - first_frame, submitted_ - first_request); };
  const size_t received = bytes.size();
  const bool shares_turn = received > InputPacer::kSharedTurnBytes && loop_.limits().clock_ticks &&
                           pacer_.must_share(loop_.submitted() - submitted_, now());
  const auto has_copied_enough = [&] { return shares_turn && InputPacer::is_enough(received - bytes.size(), parsed()); };
  const auto must_pause = [&] {
    if (core_.pause_if_too_fast()) return true;
    if (loop_.limits().clock_ticks && window_.is_full(loop_)) core_.pause_input(window_.pause());
    return core_.pause_if_too_fast();
  };
  while (!bytes.empty() && parsed() < turn.frames && !has_copied_enough() && !must_pause()) {
    const std::string_view step = bytes.substr(0, turn.step_bytes);
    bytes.remove_prefix(step.size());
    window_.count_input(step.size());
    if (core_.receive(step)) continue;
    loop_.counters().bad_requests.fetch_add(1, std::memory_order_relaxed);
    bytes = {};
  }
  pacer_.on_parsed(parsed());
  if (!bytes.empty() && turn.pause.us != 0 && !has_copied_enough()) core_.pause_input(turn.pause);
  return bytes;
}

void Http2Session::take_received() {
  const size_t left = take(received_.view()).size();
  received_ = left == 0 ? Bytes() : received_.slice(received_.size() - left, left);
}

std::string_view Http2Session::take(std::string_view bytes) {
  const uint64_t pings = core_.pings();
  const std::string_view rest = parse(bytes);
  input_stall_.on_sent(bytes.size() - rest.size(), account_->used(Pool::kReceiving));
  // gRPC pings along with large answers too, and waits for that.
  const bool only_pings = core_.pings() != pings && core_.requests() == counted_requests_ && core_.holds();
  if (only_pings) loop_.took_ping();
  // It was one whole frame, so the next bytes begin another.
  rests_ = only_pings && core_.pings() == pings + 1 && is_ping(bytes);
  loop_.counters().requests.fetch_add(core_.requests() - counted_requests_, std::memory_order_relaxed);
  counted_requests_ = core_.requests();
  if (core_.greeted() && !write_waiting_) deadline_tick_ = 0;
  post_flush();
  if (!rest.empty()) read_later();
  return rest;
}

void Http2Session::post_flush() {
  if (std::exchange(flush_posted_, true)) return;
  loop_.post(while_open([this] {
    flush_posted_ = false;
    flush();
  }));
}

void Http2Session::on_reply(Reply&& reply) { core_.on_reply(std::move(reply)); }

void Http2Session::resume() { flush(); }

void Http2Session::flush() {
  if (lingering_) return;
  write();
  output_charge_.set(output_.size());
  if (needs_ticks()) loop_.rest_until(*this, 0);
}

void Http2Session::evict_if_stalled() {
  // While the socket is full, a reset would not leave, and no single call is at fault.
  if (write_waiting_) {
    if (account_->excess(Pool::kAnswers) == 0 || !stall_.is_stalled(loop_.tick_time())) return;
    // The kernel reports room only when a third of its buffer is free, so a slow reader shows in a write alone.
    on_ready({.output = true});
    if (write_waiting_ && stall_.is_stalled(loop_.tick_time())) drop();
    return;
  }
  if (!needs_ticks()) return;
  core_.reset_stalled_calls(loop_.tick_time());
  flush();
}

/// While other connections are active, a large answer is sent with pauses, so that the loop gives up its core.
void Http2Session::write_later() {
  const bool pauses = loop_.limits().clock_ticks && pacer_.are_others_active(loop_.submitted() - submitted_, now());
  if (!pauses) return post_flush();
  if (now() < write_resumes_at_) return;  // The timer is set.
  write_resumes_at_ = now() + kWritePause;
  core_.wake_at(write_resumes_at_);
}

void Http2Session::write() {
  size_t turn = 0;
  while (!write_waiting_) {
    // A client that reads as fast as we write would have the loop for itself, and all others would wait.
    if (turn >= kTurnBytes) return write_later();
    if (written_ == output_.size()) {
      output_.clear();
      written_ = 0;
      core_.produce(output_);
      if (output_.empty()) break;
    }
    const ssize_t sent = send(output_.data() + written_, output_.size() - written_);
    if (sent < 0 && errno == EAGAIN) {
      write_waiting_ = true;
      set_deadline(loop_.limits().write_timeout);
      return;
    }
    if (sent < 0) return drop(errno == EPIPE || errno == ECONNRESET);
    const auto bytes = static_cast<size_t>(sent);
    written_ += bytes;
    turn += bytes;
    stall_.on_sent(bytes, output_.size() - written_);
    loop_.counters().bytes_sent.fetch_add(bytes, std::memory_order_relaxed);
    if (!core_.is_http_only()) loop_.counters().grpc_bytes_sent.fetch_add(bytes, std::memory_order_relaxed);
  }
  if (!write_waiting_ && core_.is_over()) linger();
}

/// To close with input unread is a reset, which can overtake our last words: then the client never learns why.
void Http2Session::linger() {
  lingering_ = gives_up_ = true;
  core_.lost();
  timer_.cancel();
  if (tls_) tls_->send_close_notify();
  ::shutdown(socket_, SHUT_WR);
  set_deadline(loop_.limits().linger_timeout);
}

void Http2Session::set_deadline(HttpLimits::Millis time) {
  deadline_tick_ = loop_.tick_after(time);
  loop_.rest_until(*this, 0);
}

void Http2Session::on_tick(uint64_t tick) {
  if (deadline_tick_ != 0 && deadline_tick_ <= tick) return drop();
  if (lingering_) return;
  if (must_give_up_input()) return refuse(kReceivingPoolIsFull);
  evict_if_stalled();
  if (output_.empty() && output_.capacity() > kKeptBytes) output_.shrink_to_fit();
  const HttpLimits& limits = loop_.limits();
  const auto quiet = limits.tick * (tick - quiet_since_tick_);
  const auto soonest = limits.keepalive_interval.count() == 0 ? limits.held_interval : std::min(limits.held_interval, limits.keepalive_interval);
  if (quiet < soonest) {
    if (deadline_tick_ == 0 && !needs_ticks()) loop_.rest_until(*this, quiet_since_tick_ + soonest / limits.tick);
    return;
  }
  auto interval = limits.keepalive_interval, timeout = limits.keepalive_timeout;
  // A held call vouches for its client's life, whatever the option says of idle ones.
  if (quiet >= limits.held_interval && (interval.count() == 0 || limits.held_interval < interval) && core_.holds())
    interval = limits.held_interval, timeout = std::min(timeout, limits.held_timeout);
  if (interval.count() == 0) return;
  if (quiet >= interval + timeout) {
    // An agent whose call is answered knows that the leader waits for it longer than after a closed connection.
    gives_up_ = true;
    if (core_.holds()) {
      core_.stop("this client did not answer a PING in time; call again");
      flush();
    }
    return drop();
  }
  if (quiet < interval || pinged_) return;
  pinged_ = true;
  core_.ping();
  flush();
}

void Http2Session::drop(bool client_ended) {
  if (is_closed()) return;  // the first reason counts
  gives_up_ = !client_ended;
  close();
}

void Http2Session::on_close() {
  output_charge_.set(0);
  core_.lost();
  timer_.cancel();
  if (tls_) tls_->send_close_notify();
  tls_.reset();
  ::close(std::exchange(socket_, -1));
}

/// Agents and others with a held call move when that call ends, because a call that they cancel gives up its place.
void Http2Session::on_stop_soon() {
  if (core_.holds() || lingering_) return;
  core_.go_away();
  flush();
}

/// Pages that need no answer of the node, such as /metrics, are still served.
void Http2Session::on_hang() {
  if (!core_.is_http_only() || core_.awaits_node()) on_stop();
}

void Http2Session::on_not_current(ServiceState state) {
  core_.on_not_current(state);
  flush();
}

void Http2Session::on_stop() { refuse("etcdserver: server stopped"); }

/// The client is told to go elsewhere, as far as the socket takes it without waiting.
void Http2Session::refuse(const char* reason) {
  gives_up_ = true;
  core_.stop(reason);
  flush();
  drop();
}

ReplySink* Http2Session::sink() { return &loop_; }
uint64_t Http2Session::make_token() { return loop_.make_token(*this); }

void Http2Session::submit(Request&& request) {
  if (auto* gone = std::get_if<CancelCall>(&request)) gone->given_up = gives_up_;
  ++submitted_;
  window_.count_request(request);
  loop_.submit(std::move(request));
}

Backend& Http2Session::backend() { return loop_.backend(); }

Instant Http2Session::now() const {
  return {std::chrono::duration_cast<std::chrono::microseconds>(std::chrono::steady_clock::now().time_since_epoch()).count()};
}

void Http2Session::arm(Instant at) {
  if (!loop_.limits().clock_ticks) return;
  at = std::min(at, now() + kTimeoutMax);
  timer_.expires_at(std::chrono::steady_clock::time_point(std::chrono::microseconds(at.us)));
  timer_.async_wait(while_open([this](error_code error) {
    if (error) return;
    core_.on_time(now());
    if (!received_.empty()) read_later();
    flush();
  }));
}

}  // namespace rallypoint::server
