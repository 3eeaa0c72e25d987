// The part of GrpcCore that makes its nghttp2 session, and gets the library's callbacks.
#include <sys/mman.h>
#include <unistd.h>

#include <cstdlib>

#include "server/clients/rpc/grpc_core.h"

namespace rallypoint::server {
namespace {

/// Each session has a frame buffer of 16 KiB, of which we use a few bytes. The allocator may take it from
/// pages that TLS buffers have made resident, so those pages are returned to the kernel.
void* reallocate_untouched(void* old, size_t bytes, void*) {
  if (old != nullptr || bytes < (16 << 10)) return std::realloc(old, bytes);
  static const auto page = static_cast<size_t>(::sysconf(_SC_PAGESIZE));
  void* const block = std::malloc(bytes);
  void* first_page = block;
  if (block != nullptr && std::align(page, page, first_page, bytes) != nullptr)
    ::madvise(first_page, bytes / page * page, MADV_DONTNEED);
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
  static int on_header(nghttp2_session*, const nghttp2_frame* frame, const uint8_t* name, size_t name_size,
                       const uint8_t* value, size_t value_size, uint8_t, void* user) {
    if (frame->headers.cat != NGHTTP2_HCAT_REQUEST) return 0;  // Nobody asks for a request's trailers.
    return core(user).header(frame->hd.stream_id, {reinterpret_cast<const char*>(name), name_size},
                             {reinterpret_cast<const char*>(value), value_size});
  }
  static int on_frame(nghttp2_session*, const nghttp2_frame* frame, void* user) {
    GrpcCore& self = core(user);
    ++self.frames_;
    const bool end_stream = (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
    switch (frame->hd.type) {
      case NGHTTP2_SETTINGS:
        self.greeted_ = true;
        // Unlike TCP's measure, this one includes proxies.
        if ((frame->hd.flags & NGHTTP2_FLAG_ACK) != 0)
          self.returning_calls_.set_round_trip(self.host_.now() - self.opened_at_);
        return self.count_control() ? 0 : NGHTTP2_ERR_CALLBACK_FAILURE;
      case NGHTTP2_PING:
        ++self.pings_;
        return std::exchange(self.ping_is_due_, false) || self.count_control() ? 0
                                                                               : NGHTTP2_ERR_CALLBACK_FAILURE;
      case NGHTTP2_RST_STREAM:
        return self.count_reset(), 0;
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
      default:
        return 0;
    }
  }
  static int on_data(nghttp2_session*, uint8_t, int32_t stream, const uint8_t* data, size_t size,
                     void* user) {
    return core(user).data(stream, {reinterpret_cast<const char*>(data), size});
  }
  static int on_stream_close(nghttp2_session*, int32_t stream, uint32_t, void* user) {
    return core(user).stream_closed(stream), 0;
  }
  static ssize_t on_send(nghttp2_session*, const uint8_t* data, size_t size, int, void* user) {
    GrpcCore& self = core(user);
    if (self.out_->size() >= self.limits_.output_bytes_max) return NGHTTP2_ERR_WOULDBLOCK;
    self.out_->append(reinterpret_cast<const char*>(data), size);
    return static_cast<ssize_t>(size);
  }
  static int on_send_data(nghttp2_session*, nghttp2_frame*, const uint8_t* head, size_t length,
                          nghttp2_data_source* source, void* user) {
    return core(user).send_data(*static_cast<GrpcCall*>(source->ptr), head, length);
  }
  static int on_frame_sent(nghttp2_session* session, const nghttp2_frame* frame, void*) {
    // We have ended while the client has not: it need not go on (RFC 9113 8.1). An HTTP answer with a body,
    // such as 413, ends without this reset, at which curl would drop it.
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

GrpcCore::GrpcCore(Host& host, const RpcTable& table, const GrpcLimits& limits, Account account,
                   const HttpSite* site)
    : host_(host), table_(table), limits_(limits), account_(account), site_(site), second_began_(host.now()) {
  opened_at_ = second_began_;
  nghttp2_option* option = nullptr;
  RALLY_CHECK(nghttp2_option_new(&option) == 0);
  nghttp2_option_set_max_send_header_block_length(option, 64 << 10);
  // Older Go clients send their whole endpoint as :authority ("http://host:2379"), which nghttp2 would refuse
  // as no authority at all. headers_complete() and Http2Request check those of HTTP's rules that matter.
  nghttp2_option_set_no_http_messaging(option, 1);
  // The library would close the connection at its limit of resets. count_reset() only slows the client down.
  nghttp2_option_set_stream_reset_rate_limit(option, UINT32_MAX, UINT32_MAX);
#if NGHTTP2_VERSION_NUM >= 0x014300
  // It would also close the connection for data on closed streams, which a client sends until it has read our
  // reset.
  nghttp2_option_set_glitch_rate_limit(option, UINT32_MAX, UINT32_MAX);
#endif
  // It would keep as many closed streams as may be open at once, for a tree of priorities that gRPC's clients
  // do not use.
  nghttp2_option_set_no_closed_streams(option, 1);
  nghttp2_option_set_no_auto_window_update(option, 1);  // data() says what the client may send more
  nghttp2_mem memory{.malloc = [](size_t bytes, void*) { return std::malloc(bytes); },
                     .free = [](void* block, void*) { std::free(block); },
                     .calloc = [](size_t count, size_t bytes, void*) { return std::calloc(count, bytes); },
                     .realloc = reallocate_untouched};
  RALLY_CHECK(nghttp2_session_server_new3(&session_, GrpcCallbacks::all(), this, option, &memory) == 0);
  nghttp2_option_del(option);
  const nghttp2_settings_entry settings[] = {
      {NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, limits_.streams_max},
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

}  // namespace rallypoint::server
