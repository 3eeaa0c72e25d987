// HttpServer: the client port of a node, from listen URLs to the backend: binds, owns the net loops and their threads,
// deals accepted connections out to them in turn.
//
//   HttpServer server(options, backend);
//   Status status = server.listen();   // bound: clients can connect already, and wait
//   server.start();                    // served
//   server.stop();                     // prompt, also with open long-polls
//
// All three from one thread. The backend must outlive the server, and after stop() has returned it may still deliver
// (to nobody) until the server is destroyed; so: stop the server, stop the backend, then destroy the server.
#pragma once

#include <functional>
#include <memory>
#include <thread>
#include <vector>

#include "client/net/stream.h"
#include "raft/base/status.h"
#include "server/common/protocol/api.h"
#include "server/common/config/options.h"
#include "server/clients/rpc/limits.h"
#include "server/common/tls/member_tls.h"

namespace rallypoint::server {

struct HttpCounters;
class AuditLog;
class Connection;
class NetLoop;
class RpcTable;
class LoopExecutor;

/// The limits as the options set them.
HttpLimits limits_from(const Options& options);

class HttpServer {
 public:
  /// `shared`: the one net loop runs in these rounds, start() comes before they begin, and stop() after they have ended.
  HttpServer(const Options& options, Backend& backend, LoopExecutor* shared = nullptr);
  HttpServer(const Options& options, Backend& backend, const HttpLimits& limits, LoopExecutor* shared = nullptr);
  ~HttpServer();

  /// Call it before listen(). For this time, connections wait in the kernel's queue. If this server ends
  /// meanwhile, the next one of the process accepts them.
  void hold_connections(Duration time);
  /// Binds all listen-client-urls; an error names the URL and what to do.
  Status listen(const MemberTls& tls = {});
  /// Call it after listen(). Connections to this TCPStore URL are served by what `make` makes of them, all on one net loop.
  using MakeConnection = std::function<std::shared_ptr<Connection>(NetLoop& loop, net::Stream&& stream)>;
  Status listen_for(const Url& url, const char* option, MakeConnection make);
  void start();
  /// Before a stop, while the backend still runs: waits for the open requests, for at most a second. Not on a loop's thread.
  void finish_requests();
  void stop();

  /// So much time passes for the limits, in whole ticks and at once. With loops on threads of their own; any other thread.
  void pass(HttpLimits::Millis time);

  /// Port of the first listen URL, e.g. when the option said 0.
  [[nodiscard]] uint16_t port() const;
  /// "127.0.0.1:2379" ...
  [[nodiscard]] std::vector<std::string> addresses() const;
  [[nodiscard]] const HttpCounters& counters() const;
  [[nodiscard]] const RpcTable& rpcs() const;
  /// Null without the option audit-log.
  [[nodiscard]] AuditLog* audit_log() const;

 private:
  struct Parts;
  std::unique_ptr<Parts> parts_;
};

}  // namespace rallypoint::server
