// The sending half of GrpcCore: response frames, and what happens when a client reads slowly.
#include <algorithm>

#include "raft/base/reason.h"
#include "server/clients/rpc/grpc_core.h"

namespace rallypoint::server {
namespace {

/// A header of constant bytes: nghttp2 need not copy it.
nghttp2_nv constant(std::string_view name, std::string_view value) {
  return {reinterpret_cast<uint8_t*>(const_cast<char*>(name.data())),
          reinterpret_cast<uint8_t*>(const_cast<char*>(value.data())), name.size(), value.size(),
          NGHTTP2_NV_FLAG_NO_COPY_NAME | NGHTTP2_NV_FLAG_NO_COPY_VALUE};
}
nghttp2_nv copied(std::string_view name, std::string_view value) {
  nghttp2_nv header = constant(name, value);
  header.flags = NGHTTP2_NV_FLAG_NO_COPY_NAME;
  return header;
}

/// Status messages are cut beyond this: a client gives up on longer headers, and some of ours repeat what it
/// has sent.
constexpr size_t kStatusTextMax = 4 << 10;

/// gRPC's percent encoding of status messages: bytes outside of printable ASCII, and '%'.
std::string percent_encoded(std::string_view text) {
  constexpr char kDigits[] = "0123456789ABCDEF";
  std::string out;
  for (const char c : text) {
    if (out.size() >= kStatusTextMax) return out + "...";
    const auto byte = static_cast<uint8_t>(c);
    if (byte >= 0x20 && byte <= 0x7e && byte != '%') {
      out.push_back(c);
    } else {
      out.push_back('%');
      out.push_back(kDigits[byte >> 4]);
      out.push_back(kDigits[byte & 15]);
    }
  }
  return out;
}

/// Of grpc-status, grpc-message and the reason, those at the end are left out if they are empty.
size_t count_status_fields(const Status& status) {
  if (status.reason() != Reason::kNone) return 3;
  return status.message().empty() ? 1 : 2;
}

}  // namespace

void GrpcCore::refuse_non_grpc(GrpcCall& call) {
  const nghttp2_nv headers[] = {constant(":status", call.is_post_ ? "415" : "405")};
  call.finished_ = call.responded_ = true;
  nghttp2_submit_response(session_, call.stream_, headers, 1, nullptr);
}

void GrpcCore::respond(GrpcCall& call) {
  call.responded_ = true;
  if (call.finished_ && call.out_.empty()) {  // an error, or an empty stream: one frame says it all
    const std::string code = std::to_string(on_the_wire(call.status_.code()));
    const std::string text = percent_encoded(call.status_.message());
    const nghttp2_nv headers[] = {constant(":status", "200"), constant("content-type", "application/grpc"),
                                  copied("grpc-status", code), copied("grpc-message", text),
                                  constant(kReasonTrailer, reason_name(call.status_.reason()))};
    nghttp2_submit_response(session_, call.stream_, headers, 2 + count_status_fields(call.status_), nullptr);
    return;
  }
  const nghttp2_nv headers[] = {constant(":status", "200"), constant("content-type", "application/grpc")};
  submit_head(call, headers, true);
}

void GrpcCore::submit_head(GrpcCall& call, std::span<const nghttp2_nv> fields, bool has_body) {
  call.responded_ = true;
  nghttp2_data_provider provider{};
  provider.source.ptr = &call;
  provider.read_callback = [](nghttp2_session*, int32_t, uint8_t*, size_t length, uint32_t* flags,
                              nghttp2_data_source* source, void* core) {
    return static_cast<GrpcCore*>(core)->read_data(*static_cast<GrpcCall*>(source->ptr), length, flags);
  };
  nghttp2_submit_response(session_, call.stream_, fields.data(), fields.size(),
                          has_body ? &provider : nullptr);
}

ssize_t GrpcCore::read_data(GrpcCall& call, size_t length, uint32_t* flags) {
  const size_t available = call.queued_bytes();
  if (available == 0 && !call.finished_) {
    call.deferred_ = true;
    return NGHTTP2_ERR_DEFERRED;
  }
  const size_t size = std::min(length, available);
  *flags |= NGHTTP2_DATA_FLAG_NO_COPY;
  if (size == available && call.finished_) {
    *flags |= NGHTTP2_DATA_FLAG_EOF | (call.is_http_ ? 0 : NGHTTP2_DATA_FLAG_NO_END_STREAM);
    if (!call.is_http_) submit_trailers(call);
  }
  return static_cast<ssize_t>(size);
}

void GrpcCore::submit_trailers(GrpcCall& call) {
  if (call.status_.is_ok()) {
    const nghttp2_nv trailers[] = {constant("grpc-status", "0")};
    nghttp2_submit_trailer(session_, call.stream_, trailers, 1);
    return;
  }
  const std::string code = std::to_string(on_the_wire(call.status_.code()));
  const std::string text = percent_encoded(call.status_.message());
  const nghttp2_nv trailers[] = {copied("grpc-status", code), copied("grpc-message", text),
                                 constant(kReasonTrailer, reason_name(call.status_.reason()))};
  nghttp2_submit_trailer(session_, call.stream_, trailers, count_status_fields(call.status_));
}

int GrpcCore::send_data(GrpcCall& call, const uint8_t* frame_head, size_t length) {
  if (out_->size() >= limits_.output_bytes_max) return NGHTTP2_ERR_WOULDBLOCK;
  out_->append(reinterpret_cast<const char*>(frame_head), 9);
  for (size_t left = length; left != 0;) {
    const std::string_view piece = call.out_.front().substr(0, left);
    out_->append(piece);
    left -= piece.size();
    call.out_.consume(piece.size());
  }
  call.out_charge_.set_while_read(call.out_.memory_bytes());
  stall_.on_sent(length, account_.unread_bytes());
  ping_is_due_ = true;
  call.stall_.on_sent(length, call.queued_bytes());
  if (call.backed_up_ && call.queued_bytes() < stream_high_water(account_) / 4) {
    call.backed_up_ = false;
    drained_.push_back(call.stream_);
  }
  return 0;
}

void GrpcCore::produce(std::string& out) {
  if (delays_greeting()) return;
  out_ = &out;
  nghttp2_session_send(session_);
  out_ = nullptr;
  // Handlers that had filled their queue go on now; what they send goes out with the next turn.
  for (const int32_t stream : std::exchange(drained_, {})) {
    GrpcCall* call = find(stream);
    if (call == nullptr || call->finished_) continue;
    call->handler_->on_writable();
    if (call->held_) release(*call);
  }
  release_held();
  retired_.clear();
}

void GrpcCore::reset_stalled_calls(Instant now) {
  const size_t member_excess = account_.excess(Pool::kAnswers), unread = account_.used(Pool::kAnswers);
  size_t bytes = std::max(member_excess, unread - std::min(unread, account_.share(Pool::kAnswers) / 4 * 3));
  if (bytes == 0) return;
  const bool connection_stalled = stall_.is_stalled(now);
  std::vector<GrpcCall*> stalled;
  for (const auto& [stream, call] : calls_) {
    if (call->queued_bytes() == 0) continue;
    if (member_excess == 0 && (!call->method_->server_streams || call->out_charge_.is_long_answer()))
      continue;
    if (!call->stall_.is_stalled(now)) continue;
    // A call with an open window only waits for its turn on a slow link.
    if (connection_stalled || nghttp2_session_get_stream_remote_window_size(session_, stream) <= 0)
      stalled.push_back(call.get());
  }
  std::sort(stalled.begin(), stalled.end(),
            [](const GrpcCall* a, const GrpcCall* b) { return a->queued_bytes() > b->queued_bytes(); });
  for (const GrpcCall* call : stalled) {
    if (bytes == 0) break;
    bytes -= std::min(bytes, call->out_.memory_bytes());
    // Clients see REFUSED_STREAM as Unavailable and resume their watches. It also says that nothing was
    // executed, which would be false for a write.
    const uint32_t code =
        call->method_->server_streams && !call->is_http_ ? NGHTTP2_REFUSED_STREAM : NGHTTP2_INTERNAL_ERROR;
    nghttp2_submit_rst_stream(session_, NGHTTP2_FLAG_NONE, call->stream_, code);
  }
}

}  // namespace rallypoint::server
