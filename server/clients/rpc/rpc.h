// One RPC, as a service sees it: independent of the protocol underneath. gRPC over HTTP/2 and the JSON gateway over
// HTTP/1.1 serve the same table of methods.
//
// Everything here is touched by the one net loop that owns the connection. A service makes one RpcHandler per RPC; the
// transport owns it, and destroys it when the RPC is over. Messages are protobuf wire bytes, without gRPC's prefix.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "server/common/protocol/api.h"
#include "server/clients/rpc/requester.h"
#include "server/clients/rpc/returning_calls.h"
#include "server/clients/rpc/rpc_counts.h"

namespace google::protobuf { class Descriptor; }

namespace rallypoint::server {

/// The unsent bytes at which a stream pauses: usually, and when its connection or its member has much unsent output.
inline constexpr size_t kRpcStreamHighWater = 1 << 20;
inline constexpr size_t kRpcStreamEarlyHighWater = 16 << 10;
inline size_t stream_high_water(Account account) {
  const bool is_scarce = account.unread_bytes() > account.share(Pool::kAnswers) / 4 || account.excess(Pool::kAnswers) != 0;
  return is_scarce ? kRpcStreamEarlyHighWater : kRpcStreamHighWater;
}

/// Where an RPC's answers go, and what a handler may ask of its transport. Lives longer than the handler.
class Rpc : public Requester {
 public:
  /// One message, of two parts of which the second is copied (a shared body and what is the receiver's own).
  virtual void send(const Bytes& message, std::string_view own_part = {}) = 0;
  /// The same for a message that nobody else will read (Reply::is_exclusive). Its memory is freed while it is sent.
  virtual void send_exclusive(const Bytes& message) { send(message); }
  /// The end, with status OK or an error; nothing may be called afterwards. The handler may be destroyed inside.
  virtual void finish(Status status) = 0;

  /// Bytes sent that the connection has not taken yet.
  [[nodiscard]] virtual size_t queued_bytes() const = 0;
  /// True if so much is unsent that the handler must stop producing. The transport calls on_writable() when it may go on.
  [[nodiscard]] virtual bool is_backed_up() const { return queued_bytes() > kRpcStreamHighWater; }

  /// The RPC's call for the backend. Replies to it go to RpcHandler::on_reply. new_call() makes another token: replies to
  /// earlier ones are dropped from then on.
  virtual Call call() = 0;
  virtual Call new_call() = 0;

  /// A request header (gRPC metadata or HTTP field), lower case; empty = not there.
  [[nodiscard]] virtual std::string_view metadata(std::string_view name) const = 0;
  /// What is left of the caller's deadline; 0 = it set none.
  [[nodiscard]] virtual Duration time_left() const = 0;
  virtual Backend& backend() = 0;
  /// RpcHandler::on_wake() once, at least that much later; a later call replaces an earlier one.
  virtual void wake_after(Duration delay) { (void)delay; }
  /// That of the connection. It is null for the JSON gateway.
  [[nodiscard]] virtual ReturningCalls* returning_calls() { return nullptr; }
  /// Makes a gRPC client take its next calls to another endpoint (server/clients/rpc/diverted_clients.h). Its open calls go on.
  virtual void divert_client() {}
  /// Like finish(), before any answer. A gRPC client gets REFUSED_STREAM in place of the status, and repeats the call once.
  virtual void finish_unprocessed(Status status) { finish(std::move(status)); }
  /// The clock of time_left() and wake_after().
  [[nodiscard]] virtual Instant now() const { return {}; }

 protected:
  ~Rpc() = default;
};

class RpcHandler {
 public:
  virtual ~RpcHandler() = default;
  /// A request message, complete. Unary and server streams: exactly one.
  virtual void on_message(std::string_view message) = 0;
  /// The client sends nothing more. Not called for unary methods and server streams.
  virtual void on_half_close() {}
  virtual void on_reply(Reply&& reply) = 0;
  virtual void on_writable() {}
  virtual void on_wake() {}
  /// The client is gone, or its deadline has passed; the transport has answered what there was to answer. Must free what
  /// the backend holds (CancelCall). The handler is destroyed afterwards.
  virtual void on_cancel() {}
  /// gRPC calls this at each tick of the net loop while the member sends its clients away (server/clients/api/v3/failover.h).
  virtual void on_not_current(ServiceState /*state*/) {}
  /// The error with which gRPC ends the call when the port closes.
  [[nodiscard]] virtual Status error_at_stop(const char* why) const { return Status::unavailable(why); }
};

struct RpcMethod {
  using Make = std::function<std::unique_ptr<RpcHandler>(Rpc&)>;
  explicit RpcMethod(Permission required) : permission(required) {}

  std::string_view path;  ///< "/etcdserverpb.KV/Put"
  bool client_streams = false;
  bool server_streams = false;
  bool held = false;  ///< one answer, but it may wait for what others do: a client that is gone must not keep its place
  bool is_prompt = false;  ///< of a held one: it waits only for a majority, so it can be too slow
  bool is_finite = false;  ///< of a server stream: it has one answer in parts, and ends by itself
  size_t message_bytes_max = 0;  ///< of a request, if the method takes more than GrpcLimits::message_bytes_max
  Permission permission;  ///< it has no default, so a method without one does not compile
  std::vector<std::string_view> gateway_paths;  ///< "/kv/put": below the prefix of its API; empty = not in the gateway
  const google::protobuf::Descriptor* request = nullptr;
  const google::protobuf::Descriptor* response = nullptr;
  Make make;
  std::unique_ptr<RpcCounts> counts = std::make_unique<RpcCounts>();
};

/// All methods of the node, the one service table. Filled once at start, then read by all net loops without locks.
class RpcTable {
 public:
  void add(RpcMethod method);
  [[nodiscard]] const RpcMethod* find(std::string_view path) const;
  /// Whether any method of that "package.Service" exists, for the text of Unimplemented.
  [[nodiscard]] bool has_service(std::string_view service) const;
  [[nodiscard]] const std::vector<std::unique_ptr<RpcMethod>>& methods() const { return methods_; }

 private:
  std::vector<std::unique_ptr<RpcMethod>> methods_;  // sorted by path
};

}  // namespace rallypoint::server
