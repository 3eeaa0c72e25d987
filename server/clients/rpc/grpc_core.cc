#include "server/clients/rpc/grpc_core.h"

#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>

#include "raft/base/byte_order.h"
#include "raft/base/reason.h"
#include "server/clients/rpc/grpc_timeout.h"
#include "server/clients/rpc/http2_request.h"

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

/// Each session has a frame buffer of 16 KiB, of which we use a few bytes. The allocator may take it from pages that
/// TLS buffers have made resident, so those pages are returned to the kernel.
void* reallocate_untouched(void* old, size_t bytes, void*) {
  if (old != nullptr || bytes < (16 << 10)) return std::realloc(old, bytes);
  static const auto page = static_cast<size_t>(::sysconf(_SC_PAGESIZE));
  void* const block = std::malloc(bytes);
  void* first_page = block;
  if (block != nullptr && std::align(page, page, first_page, bytes) != nullptr) ::madvise(first_page, bytes / page * page, MADV_DONTNEED);
  return block;
}

}  // namespace

/// Plain functions between nghttp2 and the core.
struct GrpcCallbacks {
  static GrpcCore& core(void* user) { return *static_cast<GrpcCore*>(user); }

  static int on_begin_headers(nghttp2_session*, const nghttp2_frame* frame, void* user) {
    if (frame->hd.type != NGHTTP2_HEADERS || frame->headers.cat != NGHTTP2_HCAT_REQUEST) return 0;
    return core(user).begin_headers(frame->hd.stream_id);
  }
  static int on_header(nghttp2_session*, const nghttp2_frame* frame, const uint8_t* name, size_t name_size, const uint8_t* value, size_t value_size,
                       uint8_t, void* user) {
    if (frame->headers.cat != NGHTTP2_HCAT_REQUEST) return 0;  // Nobody asks for a request's trailers.
    return core(user).header(frame->hd.stream_id, {reinterpret_cast<const char*>(name), name_size}, {reinterpret_cast<const char*>(value), value_size});
  }
  static int on_frame(nghttp2_session*, const nghttp2_frame* frame, void* user) {
    GrpcCore& self = core(user);
    ++self.frames_;
    const bool end_stream = (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
    switch (frame->hd.type) {
      case NGHTTP2_SETTINGS:
        self.greeted_ = true;
        // Unlike TCP's measure, this one includes proxies.
        if ((frame->hd.flags & NGHTTP2_FLAG_ACK) != 0 && self.diverted_at_.us == 0)
          self.returning_calls_.set_round_trip(self.host_.now() - self.opened_at_);
        return self.count_control() ? 0 : NGHTTP2_ERR_CALLBACK_FAILURE;
      case NGHTTP2_PING:
        ++self.pings_;
        return std::exchange(self.ping_is_due_, false) || self.count_control() ? 0 : NGHTTP2_ERR_CALLBACK_FAILURE;
      case NGHTTP2_RST_STREAM: return self.count_reset(), 0;
      case NGHTTP2_HEADERS:
        if (GrpcCall* call = self.find(frame->hd.stream_id)) {
          if (frame->headers.cat == NGHTTP2_HCAT_REQUEST) return self.headers_complete(*call, end_stream);
          if (end_stream) self.half_closed(*call);
        }
        return 0;
      case NGHTTP2_DATA:
        if (end_stream)
          if (GrpcCall* call = self.find(frame->hd.stream_id)) self.half_closed(*call);
        return 0;
      default: return 0;
    }
  }
  static int on_data(nghttp2_session*, uint8_t, int32_t stream, const uint8_t* data, size_t size, void* user) {
    return core(user).data(stream, {reinterpret_cast<const char*>(data), size});
  }
  static int on_stream_close(nghttp2_session*, int32_t stream, uint32_t, void* user) { return core(user).stream_closed(stream), 0; }
  static ssize_t on_send(nghttp2_session*, const uint8_t* data, size_t size, int, void* user) {
    GrpcCore& self = core(user);
    if (self.out_->size() >= self.limits_.output_bytes_max) return NGHTTP2_ERR_WOULDBLOCK;
    self.out_->append(reinterpret_cast<const char*>(data), size);
    return static_cast<ssize_t>(size);
  }
  static int on_send_data(nghttp2_session*, nghttp2_frame*, const uint8_t* head, size_t length, nghttp2_data_source* source, void* user) {
    return core(user).send_data(*static_cast<GrpcCall*>(source->ptr), head, length);
  }
  static int on_frame_sent(nghttp2_session* session, const nghttp2_frame* frame, void*) {
    // We have ended while the client has not: it need not go on (RFC 9113 8.1). An HTTP answer with a body, such as 413, ends
    // without this reset, at which curl would drop it.
    if (frame->hd.type == NGHTTP2_HEADERS && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0 &&
        nghttp2_session_get_stream_remote_close(session, frame->hd.stream_id) == 0)
      nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, frame->hd.stream_id, NGHTTP2_NO_ERROR);
    return 0;
  }
  /// One set for all connections of the process; nghttp2 copies it.
  static const nghttp2_session_callbacks* all() {
    static nghttp2_session_callbacks* const callbacks = [] {
      nghttp2_session_callbacks* made = nullptr;
      nghttp2_session_callbacks_new(&made);
      nghttp2_session_callbacks_set_on_begin_headers_callback(made, on_begin_headers);
      nghttp2_session_callbacks_set_on_header_callback(made, on_header);
      nghttp2_session_callbacks_set_on_frame_recv_callback(made, on_frame);
      nghttp2_session_callbacks_set_on_data_chunk_recv_callback(made, on_data);
      nghttp2_session_callbacks_set_on_stream_close_callback(made, on_stream_close);
      nghttp2_session_callbacks_set_send_callback(made, on_send);
      nghttp2_session_callbacks_set_send_data_callback(made, on_send_data);
      nghttp2_session_callbacks_set_on_frame_send_callback(made, on_frame_sent);
      return made;
    }();
    return callbacks;
  }
};

GrpcCore::GrpcCore(Host& host, const RpcTable& table, const GrpcLimits& limits, Account account, const HttpSite* site)
    : host_(host), table_(table), limits_(limits), account_(account), site_(site), second_began_(host.now()) {
  opened_at_ = second_began_;
  nghttp2_option* option = nullptr;
  RALLY_CHECK(nghttp2_option_new(&option) == 0);
  nghttp2_option_set_max_send_header_block_length(option, 64 << 10);
  // Older Go clients send their whole endpoint as :authority ("http://host:2379"), which nghttp2 would refuse as no
  // authority at all. headers_complete() and Http2Request check those of HTTP's rules that matter.
  nghttp2_option_set_no_http_messaging(option, 1);
  // The library would close the connection at its limit of resets. count_reset() only slows the client down.
  nghttp2_option_set_stream_reset_rate_limit(option, UINT32_MAX, UINT32_MAX);
#if NGHTTP2_VERSION_NUM >= 0x014300
  // It would also close the connection for data on closed streams, which a client sends until it has read our reset.
  nghttp2_option_set_glitch_rate_limit(option, UINT32_MAX, UINT32_MAX);
#endif
  // It would keep as many closed streams as may be open at once, for a tree of priorities that gRPC's clients do not use.
  nghttp2_option_set_no_closed_streams(option, 1);
  nghttp2_option_set_no_auto_window_update(option, 1);  // data() says what the client may send more
  nghttp2_mem memory{.malloc = [](size_t bytes, void*) { return std::malloc(bytes); },
                     .free = [](void* block, void*) { std::free(block); },
                     .calloc = [](size_t count, size_t bytes, void*) { return std::calloc(count, bytes); },
                     .realloc = reallocate_untouched};
  RALLY_CHECK(nghttp2_session_server_new3(&session_, GrpcCallbacks::all(), this, option, &memory) == 0);
  nghttp2_option_del(option);
  const nghttp2_settings_entry settings[] = {{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, limits_.streams_max},
                                             {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, limits_.stream_window_bytes},
                                             {NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, static_cast<uint32_t>(limits_.header_bytes_max)},
#if NGHTTP2_VERSION_NUM >= 0x014100
                                             {NGHTTP2_SETTINGS_NO_RFC7540_PRIORITIES, 1},  // begin_headers() needs it.
#endif
  };
  nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, settings, std::size(settings));
  nghttp2_session_set_local_window_size(session_, NGHTTP2_FLAG_NONE, 0, limits_.connection_window_bytes);
}

GrpcCore::~GrpcCore() {
  nghttp2_session_del(session_);
}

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
    std::erase_if(timers_, [&](const Timer& timer) { return timer.stream > kConnectionTimer && !calls_.contains(timer.stream); });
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
    if (stream == kDiversionTimer) advance_diversion(now);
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
  nghttp2_submit_goaway(session_, NGHTTP2_FLAG_NONE, nghttp2_session_get_last_proc_stream_id(session_), NGHTTP2_NO_ERROR, nullptr, 0);
}

/// A call that waits for a stream has not begun, so gRPC's client picks another connection for it at the GOAWAY. A GOAWAY
/// alone would not do, because the client is connected again long before its next call.
void GrpcCore::divert_new_calls(Duration time) {
  if (diverted_at_.us != 0 || stopping_) return;
  const nghttp2_settings_entry no_streams{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, 0};
  nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, &no_streams, 1);
  diverted_at_ = host_.now() + time;
  advance_diversion(host_.now());
}

void GrpcCore::advance_diversion(Instant now) {
  constexpr Duration kRecoveryCheckInterval = Duration::millis(50);
  if (now >= diverted_at_ || !host_.backend().service_state().sends_away) return go_away();
  schedule(now + kRecoveryCheckInterval, kDiversionTimer);
}

bool GrpcCore::has_short_call() const {
  return std::ranges::any_of(calls_, [](const auto& entry) {
    const GrpcCall& call = *entry.second;
    if (call.is_http_) return call.finished_ || http_of(call).is_short();
    return call.method_ != nullptr && !call.method_->held && !call.method_->client_streams && !call.method_->server_streams;
  });
}

void GrpcCore::stop(const char* why) {
  stopping_ = true;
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
