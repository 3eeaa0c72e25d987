// GrpcCore: one gRPC connection without its socket: HTTP/2 by nghttp2, gRPC's framing on top, the calls. Bytes go in, bytes
// come out, so that tests and the fuzzer drive it like the socket does.
//
// A stream that is not gRPC gets an Http2Request as its handler (http2_routing.cc).
//
// gRPC over HTTP/2 as the protocol's own document has it; limits in grpc_limits.h. The net loop's thread only. Pending
// answers are found by token, never by pointer: a call may be gone when its answer comes.
#pragma once

#include <nghttp2/nghttp2.h>

#include <cstdint>
#include <deque>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "raft/base/keyed_hash.h"
#include "server/clients/rpc/grpc_call.h"
#include "server/clients/rpc/grpc_limits.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server {

class Http2Request;
class NetLoop;
class Router;

/// What the port of a connection serves beside gRPC.
struct HttpSite {
  NetLoop& loop;
  const Router& router;
  bool is_tls;
  bool serves_grpc;  ///< False on a metrics port.
};

/// The fields of the header block that is being received which a gRPC call does not keep. A connection receives one block at
/// a time, so it has one of these, and a gRPC call allocates nothing for them.
struct Http2Head {
  std::string method, authority, content_type, accept_encoding, timeout;
  bool has_origin = false;
  [[nodiscard]] size_t size() const { return method.size() + authority.size() + content_type.size() + accept_encoding.size() + timeout.size(); }
  void clear();
};

class GrpcCore {
 public:
  /// What the connection's owner gives.
  class Host {
   public:
    virtual ~Host() = default;
    virtual ReplySink* sink() = 0;
    virtual uint64_t make_token() = 0;
    virtual void submit(Request&& request) = 0;
    virtual Backend& backend() = 0;
    [[nodiscard]] virtual const ClientPeer& peer() const { return kUnknownPeer; }
    virtual Instant now() const = 0;
    /// on_time() is due then; an earlier one that was armed still stands.
    virtual void arm(Instant at) = 0;
  };

  /// Without a `site`, only gRPC is served.
  GrpcCore(Host& host, const RpcTable& table, const GrpcLimits& limits, Account account = {}, const HttpSite* site = nullptr);
  ~GrpcCore();
  GrpcCore(const GrpcCore&) = delete;
  GrpcCore& operator=(const GrpcCore&) = delete;

  /// Takes what arrived. False: the connection is over once its output is out.
  bool receive(std::string_view bytes);
  void on_reply(Reply&& reply);
  /// Deadlines and wakes.
  void on_time(Instant now);
  /// Appends output until `out` holds output_bytes_max; call again when it is written.
  void produce(std::string& out);
  [[nodiscard]] bool is_over() const { return over_ || (nghttp2_session_want_read(session_) == 0 && nghttp2_session_want_write(session_) == 0); }
  /// The client has said what it must say first.
  [[nodiscard]] bool greeted() const { return greeted_; }
  /// The client is gone: its calls are cancelled.
  void lost();
  /// Tells the client to make its next calls elsewhere. The open ones go on.
  void go_away();
  /// Call this before the first produce().
  void greet_at(Instant time) { greets_at_ = time; }
  /// See Rpc::divert_client().
  void divert_client();
  /// Whether a call is open that has one answer and does not wait for what others do.
  [[nodiscard]] bool has_short_call() const;
  /// Graceful: every open call ends with Unavailable, and the client is told to go elsewhere.
  void stop(const char* why = "etcdserver: server stopped");
  /// See RpcHandler::on_not_current().
  void on_not_current(ServiceState state);
  /// Asks the client whether it is there.
  void ping();
  /// Has the host's timer armed for this time.
  void wake_at(Instant at) { schedule(at, kConnectionTimer); }
  /// Makes the input wait this much longer.
  void pause_input(Duration time);
  /// True after pause_input(), or if the client cancels calls too fast. Its input must then wait until a later
  /// on_time() ends the pause.
  bool pause_if_too_fast();
  /// Resets calls whose answers the client has stopped reading, the largest first, until the pool has no excess. Streams are
  /// also reset near the connection's share, so that its other calls go on.
  void reset_stalled_calls(Instant now);

  [[nodiscard]] size_t timers() const { return timers_.size(); }
  [[nodiscard]] bool waits_for_memory() const { return !held_.empty(); }
  /// See GrpcLimits::queued_frames_max.
  [[nodiscard]] bool has_too_many_queued_frames() const { return nghttp2_session_get_outbound_queue_size(session_) > limits_.queued_frames_max; }
  /// Whether a call is open that waits for what others do (RpcMethod::held).
  [[nodiscard]] bool holds() const { return held_calls_ != 0; }
  /// True if the client has sent requests, and none of them was gRPC.
  [[nodiscard]] bool is_http_only() const { return http_requests_ != 0 && http_requests_ == requests_; }
  [[nodiscard]] bool awaits_node() const { return !by_token_.empty(); }
  [[nodiscard]] size_t calls() const { return calls_.size(); }
  /// True if the client may have used up its streams. It also counts those whose answers are on their way.
  [[nodiscard]] bool lacks_streams() const { return calls_.size() > limits_.streams_max / 4 * 3; }
  [[nodiscard]] uint64_t requests() const { return requests_; }
  [[nodiscard]] uint64_t pings() const { return pings_; }
  [[nodiscard]] uint64_t frames() const { return frames_; }

 private:
  friend class GrpcCall;
  friend class Http2Request;
  friend struct GrpcCallbacks;

  // nghttp2's callbacks
  int begin_headers(int32_t stream);
  int header(int32_t stream, std::string_view name, std::string_view value);
  int headers_complete(GrpcCall& call, bool end_stream);
  int data(int32_t stream, std::string_view bytes);
  void half_closed(GrpcCall& call);
  void stream_closed(int32_t stream);
  ssize_t read_data(GrpcCall& call, size_t length, uint32_t* flags);
  int send_data(GrpcCall& call, const uint8_t* frame_head, size_t length);
  bool count_control();
  void count_reset();

  GrpcCall* find(int32_t stream) { return static_cast<GrpcCall*>(nghttp2_session_get_stream_user_data(session_, stream)); }
  void begin_grpc(GrpcCall& call);
  void begin_http(GrpcCall& call, bool end_stream);
  static Http2Request& http_of(const GrpcCall& call);
  bool keep(GrpcCall& call, size_t bytes);
  void take_messages(GrpcCall& call);
  void request_ended(GrpcCall& call);
  /// Charges the half-received message, and refuses the call if there is no room for it.
  void charge_input(GrpcCall& call);
  /// Ends a call whose half-received message takes too much memory.
  void refuse(GrpcCall& call);
  /// Ends a call without an answer.
  void reset(GrpcCall& call, uint32_t error_code);
  /// The client has asked for too much, or reads the answers too slowly: what it asks next is held. Its frames are still read, as the
  /// window updates that let the answers go are among them.
  [[nodiscard]] bool must_wait(const GrpcCall& call) const {
    if (call.is_http_ && short_http_requests_ >= limits_.short_http_requests_max) return true;
    return account_.is_overdrawn(Pool::kAnswers) || (call.in_.size() >= MemoryPlan::kSmallRequestBytes && account_.is_above_share(Pool::kWaiting));
  }
  void release_held();
  void release(GrpcCall& call);
  void refuse_non_grpc(GrpcCall& call);
  void respond(GrpcCall& call);
  void submit_head(GrpcCall& call, std::span<const nghttp2_nv> fields, bool has_body);
  void submit_trailers(GrpcCall& call);
  void cancel(GrpcCall& call);
  void retire(GrpcCall& call);
  void give_up(uint32_t error_code, std::string_view reason);
  void schedule(Instant at, int32_t stream);
  bool delays_greeting();

  Host& host_;
  const RpcTable& table_;
  const GrpcLimits limits_;
  const Account account_;
  const HttpSite* const site_;
  Http2Head head_;
  nghttp2_session* session_ = nullptr;
  std::unordered_map<int32_t, std::unique_ptr<GrpcCall>, KeyedHash> calls_;
  std::unordered_map<uint64_t, GrpcCall*> by_token_;
  std::vector<std::unique_ptr<RpcHandler>> retired_;  ///< handlers that have finished, perhaps inside their own methods
  struct Timer {
    Instant at;
    int32_t stream = 0;
    bool operator<(const Timer& other) const { return other.at < at; }
  };
  static constexpr int32_t kConnectionTimer = 0;  ///< in place of a stream: ends the pause
  static constexpr size_t kTimersMin = 64;
  std::vector<Timer> timers_;       ///< a heap, the next one first
  size_t prune_timers_at_ = kTimersMin;
  std::string* out_ = nullptr;      ///< where produce() puts bytes
  std::vector<int32_t> drained_;    ///< streams that were backed up and may go on
  std::deque<int32_t> held_;        ///< streams whose messages wait until the client has read
  ReturningCalls returning_calls_;
  Instant opened_at_;               ///< The server sends its settings then.
  Instant greets_at_;               ///< The settings wait until then, or until the member is current. 0 = they need not wait.
  StallDetector stall_;             ///< of all calls together
  size_t held_calls_ = 0;           ///< unfinished calls of held methods
  size_t short_http_requests_ = 0;  ///< see GrpcLimits::short_http_requests_max
  uint64_t requests_ = 0, http_requests_ = 0, pings_ = 0, frames_ = 0;
  Instant resets_paid_at_;          ///< when the resets so far would have ended at the allowed rate
  Instant paused_until_;            ///< 0 = the input need not wait
  Instant second_began_;            ///< of controls_
  uint32_t controls_ = 0;
  bool ping_is_due_ = false;        ///< data has moved since the last ping; grpc-go then pings to measure the bandwidth
  bool paused_ = false;             ///< the timer of the pause runs
  bool greeted_ = false;
  bool over_ = false;
  bool stopping_ = false;
};

}  // namespace rallypoint::server
