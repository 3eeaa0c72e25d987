#include "server/clients/rpc/grpc_core.h"

#include <algorithm>

#include "raft/base/byte_order.h"
#include "raft/base/reason.h"
#include "server/clients/rpc/grpc_timeout.h"
#include "server/clients/rpc/http2_request.h"
#include "server/clients/rpc/net_loop.h"

namespace rallypoint::server {
namespace {

/// An open call keeps no larger buffer from its last request.
constexpr size_t kKeptInputBytes = 4 << 10;

/// Appends to a half-received message. Its length is known, so the buffer grows in few steps, which each copy it. The length
/// is only a claim, so the buffer stays in proportion to what has arrived.
void append_input(std::string& input, std::string_view bytes) {
  constexpr size_t kGrowthMax = 8;
  const size_t needed = input.size() + bytes.size();
  if (needed > input.capacity() && input.size() >= 5)
    input.reserve(std::max(needed, std::min(kGrowthMax * needed, size_t{5} + big_endian_at<uint32_t>(input, 1))));
  input.append(bytes);
}

/// "application/grpc", or that with a suffix (+proto) or parameters, and not merely something that begins so.
bool is_grpc_type(std::string_view value) {
  constexpr std::string_view kType = "application/grpc";
  return value.starts_with(kType) && (value.size() == kType.size() || value[kType.size()] == '+' || value[kType.size()] == ';');
}

}  // namespace

// ---- input --------------------------------------------------------------------------------------------------

bool GrpcCore::receive(std::string_view bytes) {
  if (over_) return false;
  const ssize_t used = nghttp2_session_mem_recv(session_, reinterpret_cast<const uint8_t*>(bytes.data()), bytes.size());
  // A protocol error has put a GOAWAY into the output; the rest of what the client sends means nothing.
  if (used < 0) over_ = true;
  else release_held();
  retired_.clear();
  return !over_;
}

bool GrpcCore::count_control() {
  const Instant now = host_.now();
  if (now - second_began_ > Duration::seconds(1)) {
    second_began_ = now;
    controls_ = 0;
  }
  if (++controls_ <= limits_.controls_per_second_max) return true;
  give_up(NGHTTP2_ENHANCE_YOUR_CALM, "too many control frames");
  return false;
}

void GrpcCore::count_reset() {
  resets_paid_at_ = std::max(resets_paid_at_, host_.now()) + Duration::micros(1'000'000 / limits_.resets_per_second_max);
  const int64_t burst_us = int64_t{1'000'000} * limits_.resets_burst_max / limits_.resets_per_second_max;
  paused_until_ = std::max(paused_until_, Instant{resets_paid_at_.us - burst_us});
}

void GrpcCore::pause_input(Duration time) {
  const Instant now = host_.now();
  paused_until_ = std::min(std::max(paused_until_, now) + time, now + limits_.pause_max);
}

bool GrpcCore::pause_if_too_fast() {
  if (paused_until_.us == 0 || paused_) return paused_;
  paused_ = host_.now() < paused_until_;
  if (paused_) schedule(paused_until_, kConnectionTimer);
  else paused_until_ = Instant();
  return paused_;
}

int GrpcCore::begin_headers(int32_t stream) {
  if (stopping_) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
#if NGHTTP2_VERSION_NUM >= 0x014100
  // From 1.65 on, nghttp2 sends one answer after the other by default, so a large range would delay watches and heartbeats.
  const nghttp2_extpri interleaved{.urgency = NGHTTP2_EXTPRI_DEFAULT_URGENCY, .inc = 1};
  nghttp2_session_change_extpri_stream_priority(session_, stream, &interleaved, /*ignore_client_signal=*/1);
#endif
  greets_at_ = Instant();  // The Go client sends no request before our settings, so this is another client.
  head_.clear();
  auto call = std::make_unique<GrpcCall>(*this, stream);
  nghttp2_session_set_stream_user_data(session_, stream, call.get());
  calls_.emplace(stream, std::move(call));
  return 0;
}

int GrpcCore::header(int32_t stream, std::string_view name, std::string_view value) {
  GrpcCall* call = find(stream);
  if (call == nullptr) return 0;
  call->header_bytes_ += name.size() + value.size() + 32;
  if (call->header_bytes_ > limits_.header_bytes_max) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
  if (name.starts_with(':')) {
    if (name == ":path") {
      if (!keep(*call, value.size())) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
      call->path_ = value;
    } else if (name == ":method") {
      call->is_post_ = value == "POST";
      if (!call->is_post_) head_.method = value;
    } else if (name == ":authority") {
      head_.authority = value;
    }
    return 0;
  }
  if (name == "content-type") {
    call->is_grpc_ = is_grpc_type(value);
    if (!call->is_grpc_) head_.content_type = value;
  } else if (name == "grpc-timeout") {
    head_.timeout = value;
    const auto timeout = parse_grpc_timeout(value);
    call->timeout_is_malformed_ = !timeout;
    call->has_short_deadline_ = timeout && *timeout < limits_.short_deadline;
    if (timeout) call->deadline_ = host_.now() + *timeout;
  } else if (name == "te" || name == "user-agent" || name == "grpc-accept-encoding") {
    // Nobody asks for these.
  } else if (name == "accept-encoding") {
    head_.accept_encoding = value;
  } else {
    head_.has_origin |= name == "origin";
    if (!keep(*call, name.size() + value.size() + 64)) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    call->metadata_.emplace_back(name, value);
  }
  return 0;
}

/// A header that is one byte on the wire, by the connection's table, is kilobytes here: all calls together have a bound.
bool GrpcCore::keep(GrpcCall& call, size_t bytes) {
  constexpr size_t kUsualHeaderBytes = 1 << 10;
  if (call.header_bytes_ < kUsualHeaderBytes) return true;
  call.header_charge_.add(bytes);
  return account_.admits(Pool::kReceiving, bytes) && account_.has_room(Pool::kReceiving, call.header_bytes_);
}

int GrpcCore::data(int32_t stream, std::string_view bytes) {
  GrpcCall* call = find(stream);
  if (call == nullptr || call->finished_ || call->handler_ == nullptr) {
    nghttp2_session_consume(session_, stream, bytes.size());
    return 0;
  }
  if (call->is_http_) {
    nghttp2_session_consume(session_, stream, bytes.size());
    if (!call->half_closed_) http_of(*call).take_body(bytes);
    return 0;
  }
  append_input(call->in_, bytes);
  // A stream waits only for its own reader, so that unread watches delay no other call.
  const bool is_stream = call->method_->server_streams;
  if (call->held_ || (is_stream ? call->backed_up_ && stream_high_water(account_) == kRpcStreamEarlyHighWater : must_wait(*call))) {
    // The client hears nothing of a larger window either, so what is held has a bound.
    call->unconsumed_ += bytes.size();
    if (!std::exchange(call->held_, true) && !is_stream) held_.push_back(stream);
  } else {
    nghttp2_session_consume(session_, stream, bytes.size());
    take_messages(*call);
  }
  charge_input(*call);
  return 0;
}

void GrpcCore::charge_input(GrpcCall& call) {
  const size_t bytes = call.in_.size();
  call.in_charge_.set(bytes);
  if (bytes < MemoryPlan::kSmallRequestBytes) return;
  // It cannot wait for the connection's other messages, because they may need its part of the window. One alone may exceed the share.
  const bool others_fill_share = !call.held_ && account_.used(Pool::kReceiving) >= account_.share(Pool::kReceiving) + bytes;
  if (others_fill_share || !account_.admits(Pool::kReceiving, bytes)) refuse(call);
}

/// Clients send concurrent messages in turns, so an honest one can get here. Its other calls must go on.
void GrpcCore::refuse(GrpcCall& call) {
  // gRPC clients repeat a refused unary call by themselves, and resume their watches and renewals.
  reset(call, NGHTTP2_REFUSED_STREAM);
}

void GrpcCore::reset(GrpcCall& call, uint32_t error_code) {
  nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, call.stream_, error_code);
  call.finished_ = true;
  call.counted_.end(Code::kUnavailable);
  cancel(call);
  retire(call);
  take_messages(call);  // This frees its input.
}

void GrpcCore::release_held() {
  while (!held_.empty()) {
    GrpcCall* call = find(held_.front());
    if (call != nullptr && must_wait(*call)) break;
    held_.pop_front();
    if (call != nullptr) release(*call);
  }
  if (held_.size() > 2 * calls_.size()) std::erase_if(held_, [&](int32_t stream) { return !calls_.contains(stream); });
}

void GrpcCore::release(GrpcCall& call) {
  call.held_ = false;
  nghttp2_session_consume(session_, call.stream_, std::exchange(call.unconsumed_, 0));
  if (!call.finished_ && !call.is_http_) take_messages(call);
  if (call.half_closed_) request_ended(call);
}

void GrpcCore::take_messages(GrpcCall& call) {
  size_t at = 0;
  while (!call.finished_ && call.in_.size() - at >= 5) {
    const auto* head = reinterpret_cast<const uint8_t*>(call.in_.data() + at);
    const size_t size = big_endian_at<uint32_t>(call.in_, at + 1);
    if (head[0] != 0) {
      cancel(call);
      call.finish(Status::unimplemented("grpc: this server takes no compressed messages (grpc-encoding: identity)"));
      break;
    }
    if (const size_t most = std::max(limits_.message_bytes_max, call.method_->message_bytes_max); size > most) {
      cancel(call);
      call.finish(Status::resource_exhausted("grpc: received message larger than max (" + std::to_string(size) + " vs. " + std::to_string(most) + ")").with_reason(Reason::kRequestTooLarge));
      break;
    }
    if (call.in_.size() - at - 5 < size) break;
    if (call.message_seen_ && !call.method_->client_streams) {
      cancel(call);
      call.finish(Status::internal("grpc: a second message for a method that takes one"));
      break;
    }
    call.message_seen_ = true;
    call.meter_.add_request(size);
    if (call.method_->client_streams) call.method_->counts->received.fetch_add(1, std::memory_order_relaxed);
    else call.request_charge_.set(size);
    const std::string_view message(call.in_.data() + at + 5, size);
    at += 5 + size;
    call.counted_.on_message(call, message);
    call.handler_->on_message(message);
  }
  if (call.finished_) at = call.in_.size();
  call.in_.erase(0, at);
  call.in_charge_.set(call.in_.size());
  if (call.in_.empty() && call.in_.capacity() > kKeptInputBytes) call.in_.shrink_to_fit();
}

void GrpcCore::half_closed(GrpcCall& call) {
  if (call.half_closed_) return;
  call.half_closed_ = true;
  if (!call.held_) request_ended(call);
}

void GrpcCore::request_ended(GrpcCall& call) {
  if (call.finished_ || call.handler_ == nullptr) return;
  if (call.is_http_) {
    call.held_ = must_wait(call);
    return call.held_ ? held_.push_back(call.stream_) : http_of(call).serve();
  }
  if (!call.in_.empty() || (!call.message_seen_ && !call.method_->client_streams)) {
    cancel(call);
    return call.finish(Status::internal(call.in_.empty() ? "grpc: the request has no message" : "grpc: the request ends inside of a message"));
  }
  if (call.method_->client_streams) call.handler_->on_half_close();
}

void GrpcCore::stream_closed(int32_t stream) {
  auto it = calls_.find(stream);
  if (it == calls_.end()) return;
  GrpcCall& call = *it->second;
  if (!call.finished_) {
    call.finished_ = true;
    call.counted_.end(Code::kCancelled);
    cancel(call);
    retire(call);
  }
  if (call.unconsumed_ != 0) nghttp2_session_consume_connection(session_, call.unconsumed_);
  calls_.erase(it);
}

// ---- the calls ----------------------------------------------------------------------------------------------

void GrpcCore::on_reply(Reply&& reply) {
  auto it = by_token_.find(reply.token);
  if (it == by_token_.end()) return;  // the call is over
  GrpcCall& call = *it->second;
  if (call.handler_ != nullptr) call.handler_->on_reply(std::move(reply));
  if (call.is_http_) release_held();
  retired_.clear();
}

/// The handler lets go of what the backend holds for it.
void GrpcCore::cancel(GrpcCall& call) {
  call.meter_.flush(call.peer(), call.caller());
  if (call.handler_ != nullptr) call.handler_->on_cancel();
}

/// The handler is done with; it may be on the stack, so it goes a little later.
void GrpcCore::retire(GrpcCall& call) {
  if (call.token_ != 0) by_token_.erase(call.token_);
  call.token_ = 0;
  call.request_charge_.set(0);
  if (call.method_ != nullptr && call.method_->held) --held_calls_;
  if (call.handler_ != nullptr) retired_.push_back(std::move(call.handler_));
}

void GrpcCore::schedule(Instant at, int32_t stream) {
  if (timers_.size() >= prune_timers_at_) {
    // Those of calls that have ended: clients ask for minutes and are answered in milliseconds.
    std::erase_if(timers_, [&](const Timer& timer) { return timer.stream != kConnectionTimer && !calls_.contains(timer.stream); });
    std::make_heap(timers_.begin(), timers_.end());
    prune_timers_at_ = kTimersMin + 2 * timers_.size();
  }
  const bool is_next = timers_.empty() || at < timers_.front().at;
  timers_.push_back({at, stream});
  std::push_heap(timers_.begin(), timers_.end());
  if (is_next) host_.arm(at);
}

void GrpcCore::on_time(Instant now) {
  while (!timers_.empty() && timers_.front().at <= now) {
    const int32_t stream = timers_.front().stream;
    std::pop_heap(timers_.begin(), timers_.end());
    timers_.pop_back();
    if (stream == kConnectionTimer) paused_ = false;
    auto it = calls_.find(stream);
    if (it == calls_.end() || it->second->finished_) continue;
    GrpcCall& call = *it->second;
    if (call.deadline_.us != 0 && call.deadline_ <= now) {
      cancel(call);
      call.finish({Code::kDeadlineExceeded, "context deadline exceeded"});
    } else if (call.wake_at_.us != 0 && call.wake_at_ <= now && call.handler_ != nullptr) {
      call.wake_at_ = Instant();
      call.handler_->on_wake();
    }
  }
  retired_.clear();
  if (!timers_.empty()) host_.arm(timers_.front().at);
}

void GrpcCore::lost() {
  for (auto& [stream, call] : calls_) {
    for (Charge* charge : {&call->header_charge_, &call->in_charge_, &call->out_charge_}) charge->set(0);
    if (call->finished_) continue;
    call->finished_ = true;
    call->counted_.end(Code::kCancelled);
    cancel(*call);
    retire(*call);
  }
  over_ = true;
  retired_.clear();
}

void GrpcCore::ping() { nghttp2_submit_ping(session_, NGHTTP2_FLAG_NONE, nullptr); }

void GrpcCore::go_away() {
  stopping_ = true;  // The client repeats later calls elsewhere, so none of them may begin here.
  nghttp2_submit_goaway(session_, NGHTTP2_FLAG_NONE, nghttp2_session_get_last_proc_stream_id(session_), NGHTTP2_NO_ERROR, nullptr, 0);
}

void GrpcCore::divert_client() {
  // The calls of a client with one endpoint need this time to show that they keep returning.
  constexpr Duration kLifetimeMin = Duration::seconds(1);
  const Instant now = host_.now();
  if (stopping_ || site_ == nullptr || now - opened_at_ < kLifetimeMin) return;
  site_->loop.diverted_clients().add(host_.peer().address, now);
  nghttp2_submit_shutdown_notice(session_);  // Unlike go_away(), it fails no call that is on its way here.
}

bool GrpcCore::delays_greeting() {
  constexpr Duration kRecoveryCheckInterval = Duration::millis(50);
  if (greets_at_.us == 0) return false;
  opened_at_ = host_.now();
  if (opened_at_ >= greets_at_ || stopping_ || !host_.backend().service_state().sends_away) greets_at_ = Instant();
  else if (timers_.empty() || timers_.front().at > opened_at_ + kRecoveryCheckInterval) wake_at(opened_at_ + kRecoveryCheckInterval);
  return greets_at_.us != 0;
}

bool GrpcCore::has_short_call() const {
  return std::ranges::any_of(calls_, [](const auto& entry) {
    const GrpcCall& call = *entry.second;
    if (call.is_http_) return call.finished_ || http_of(call).is_short();
    return call.method_ != nullptr && !call.method_->held && !call.method_->client_streams && !call.method_->server_streams;
  });
}

void GrpcCore::stop(const char* why) {
  std::vector<GrpcCall*> open;
  for (auto& [stream, call] : calls_)
    if (!call->finished_) open.push_back(call.get());
  for (GrpcCall* call : open) {
    if (call->is_http_) {
      http_of(*call).abort(why);
      continue;
    }
    Status error = call->handler_ != nullptr ? call->handler_->error_at_stop(why) : Status::unavailable(why);
    cancel(*call);
    call->finish(std::move(error));
  }
  go_away();
  retired_.clear();
}

void GrpcCore::on_not_current(ServiceState state) {
  for (auto& [stream, call] : calls_)
    if (call->handler_ != nullptr) call->handler_->on_not_current(state);
  retired_.clear();
}

void GrpcCore::give_up(uint32_t error_code, std::string_view reason) {
  nghttp2_submit_goaway(session_, NGHTTP2_FLAG_NONE, nghttp2_session_get_last_proc_stream_id(session_), error_code,
                        reinterpret_cast<const uint8_t*>(reason.data()), reason.size());
}

}  // namespace rallypoint::server
