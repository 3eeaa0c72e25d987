#include "server/clients/client_port/http_server.h"

#include <fcntl.h>
#include <pthread.h>
#include <sys/resource.h>

#include <algorithm>
#include <boost/asio/ip/host_name.hpp>
#include <boost/asio/post.hpp>
#include <csignal>
#include <future>
#include <list>
#include <map>

#include "raft/base/descriptor_shares.h"
#include "raft/base/url_text.h"
#include "server/clients/api/gate.h"
#include "server/clients/api/cluster/services.h"
#include "server/clients/api/services.h"
#include "server/clients/api/slow_calls.h"
#include "server/clients/api/v3/services.h"
#include "server/clients/client_port/loop_group.h"
#include "server/clients/console/pages.h"
#include "server/common/obs/logging.h"
#include "server/clients/rpc/client_table.h"
#include "server/clients/rpc/http1_session.h"
#include "server/clients/rpc/listener.h"
#include "server/clients/rpc/net_loop.h"
#include "server/common/tls/handshaker.h"

namespace rallypoint::server {

namespace asio = boost::asio;
using asio::ip::tcp;

static WebGuard web_guard_from(const Options& options) {
  WebGuard::Settings settings{.origins = options.cors, .listed_hosts = options.host_whitelist};
  for (const auto* urls : {&options.listen_client_urls, &options.listen_client_http_urls, &options.advertise_client_urls, &options.listen_metrics_urls})
    for (const Url& url : *urls)
      if (!url.is_unix()) settings.own_hosts.push_back(url.host);
  const auto is_local = [](const Url& url) { return url.is_unix() || url_text::is_loopback_host(url.host); };
  settings.is_only_on_loopback = std::ranges::all_of(options.listen_client_urls, is_local) && std::ranges::all_of(options.listen_client_http_urls, is_local);
  boost::system::error_code ignored;
  settings.own_hosts.push_back(asio::ip::host_name(ignored));
  return WebGuard(settings);
}

HttpLimits limits_from(const Options& options) {
  HttpLimits limits;
  limits.body_bytes_max = options.max_request_bytes;
  limits.gateway_body_bytes_max = 3 * options.max_request_bytes + (1 << 20);  // JSON escapes triple the size of text.
  limits.connections_max = options.max_client_connections;
  if (rlimit files{}; getrlimit(RLIMIT_NOFILE, &files) == 0) limits.descriptors_end = share_descriptors(files.rlim_cur).clients_end;
  limits.web = web_guard_from(options);
  limits.streams_max = static_cast<uint32_t>(options.max_concurrent_streams);
  limits.keepalive_interval = HttpLimits::Millis(options.grpc_keepalive_interval_ms);
  limits.keepalive_timeout = HttpLimits::Millis(options.grpc_keepalive_timeout_ms);
  return limits;
}

struct HttpServer::Parts {
  /// Says how the connections of one listen URL are served.
  struct Service {
    enum class Kind : uint8_t { kClients, kMetrics, kTcpStore };
    Kind kind;
    MakeConnection make;
    HandshakeRules tls;  // It has no context on a plain port.
  };

  const Options options;
  Backend& backend;
  const HttpLimits limits;
  LoopExecutor* const shared;
  HttpCounters counters;
  DivertedClients diverted_clients;
  Router router;
  Router metrics_router;  // of listen-metrics-urls
  RpcTable rpcs;
  ClientTables clients{client_clock_now()};  // one for each loop
  std::vector<std::unique_ptr<NetLoop>> loops;
  std::vector<std::unique_ptr<Listener>> listeners;  // all on loops[0]
  size_t http_listeners = 0;                         // The rest of the listeners are for TCPStore ports.
  std::optional<std::chrono::steady_clock::time_point> held_until;  ///< see hold_connections()
  std::unique_ptr<Gate> gate;  // destroyed before the loops
  Status setup;                // of fill_tables(); listen() reports it
  std::list<Service> services;
  MemberTls tls;
  Handshaker handshaker{{.threads = std::min(planned_threads(options), 8U)}};  // of loops[0]'s thread
  LoopGroup group;
  std::vector<std::thread> threads;
  size_t next_loop = 0;  // of loops[0]'s thread, like the next
  LogInterval refusal_log;
  /// A client of a TLS port learns why it is refused only after a handshake. Each of those holds a copy of the pointer.
  /// Further clients are closed without a reason, so that they take few descriptors.
  static constexpr long kRefusingHandshakesMax = 4;
  const std::shared_ptr<const bool> refusing_handshakes = std::make_shared<const bool>();

  Status fill_tables() {
    auto made = Gate::make(options, backend);
    RALLY_RETURN_IF_ERROR(made.status());
    gate = std::move(*made);
    Authenticator& authenticator = gate->authenticator();
    register_v3_services(rpcs, {options.max_request_bytes, options.max_txn_ops, Duration::millis(options.election_timeout_ms), &authenticator, options.etcd_version});
    register_rally_services(rpcs, {options.max_request_bytes, &authenticator.tokens, &clients});
    add_services(router, options, backend, rpcs, counters, authenticator);
    add_status_services(metrics_router, options, backend, rpcs, counters);
    for (const auto& method : rpcs.methods()) method->counts->is_timed = options.extensive_metrics && !method->held;
    time_calls(rpcs, backend);
    gate->guard(rpcs);
    gate->guard(router);
    gate->guard(metrics_router);
    add_console(router);
    return Status::ok();
  }

  NetLoop& next() { return *loops[next_loop]; }

  /// The one that was chosen when the accept began: other listeners have accepted since.
  NetLoop& loop_of(tcp::socket& socket) {
    return **std::find_if(loops.begin(), loops.end(), [&](const auto& loop) { return &loop->context() == &socket.get_executor().context(); });
  }

  bool has_other_host_on_port_of(const Url& url) const {
    const auto is_other = [&](const Url& other) { return url.port != 0 && other.port == url.port && other.host != url.host; };
    return std::ranges::any_of(options.listen_client_urls, is_other) || std::ranges::any_of(options.listen_client_http_urls, is_other) ||
           std::ranges::any_of(options.listen_metrics_urls, is_other) ||
           std::ranges::any_of(options.listen_tcpstore_urls, is_other, &TcpStoreUrl::url);
  }

  /// Like bind_url(). It also passes a held Unix socket on to the next server, as keep_listening() does for TCP.
  Result<std::vector<tcp::acceptor>> bind(const Url& url, const char* option) {
    static std::map<std::string, int> held_unix_sockets;
    if (const auto held = held_unix_sockets.extract(url.to_string())) {
      std::vector<tcp::acceptor> acceptors;
      acceptors.emplace_back(loops.front()->context(), tcp::v4(), held.mapped());
      return acceptors;
    }
    auto acceptors = bind_url(loops.front()->context(), url, option, !has_other_host_on_port_of(url));
    if (acceptors.is_ok() && held_until && url.is_unix())
      if (const int duplicate = ::fcntl(acceptors->front().native_handle(), F_DUPFD_CLOEXEC, 0); duplicate >= 0)
        held_unix_sockets[url.to_string()] = duplicate;
    return acceptors;
  }

  Status listen(const Url& url, const char* option, Service service) {
    if (url.is_tls()) service.tls.context = service.kind == Service::Kind::kTcpStore ? tls.tcpstore : tls.clients;
    RALLY_CHECK(!url.is_tls() || service.tls.context != nullptr);
    auto acceptors = bind(url, option);
    if (!acceptors.is_ok()) return acceptors.status();
    const Service& kept = services.emplace_back(std::move(service));
    if (kept.kind != Service::Kind::kTcpStore) http_listeners += acceptors->size();
    // Only one thread can tell in which order the writes of a TCPStore port's clients arrive.
    NetLoop* const only_loop = kept.kind == Service::Kind::kTcpStore ? loops[services.size() % loops.size()].get() : nullptr;
    for (tcp::acceptor& acceptor : acceptors.value()) {
      if (!url.is_unix() && (kept.kind == Service::Kind::kTcpStore || (held_until && url.port != 0))) keep_listening(acceptor);
      listeners.push_back(std::make_unique<Listener>(
          std::move(acceptor), [this, only_loop]() -> asio::io_context& { return (only_loop != nullptr ? *only_loop : next()).context(); },
          [this, &kept](tcp::socket&& socket) { accepted(std::move(socket), kept); }));
    }
    return Status::ok();
  }

  Status listen_http(const std::vector<Url>& urls, const char* option, Service::Kind kind, const Router& routes) {
    // A connection speaks HTTP/1.1 until its first bytes say otherwise.
    const auto make = [&routes](NetLoop& loop, net::Stream&& stream) { return std::make_shared<Http1Session>(loop, std::move(stream), routes); };
    for (const Url& url : urls) {
      const bool is_mixed = std::any_of(urls.begin(), urls.end(), [&](const Url& other) {
        return other.host == url.host && other.port == url.port && other.is_tls() != url.is_tls();
      });
      if (url.is_tls() || !is_mixed) RALLY_RETURN_IF_ERROR(listen(url, option, {kind, make, {.allows_plain = is_mixed}}));
    }
    return Status::ok();
  }

  void accepted(tcp::socket&& socket, const Service& service) {
    NetLoop& loop = loop_of(socket);
    next_loop = (next_loop + 1) % loops.size();
    if (const std::string why = admit(socket, service.kind == Service::Kind::kMetrics); !why.empty()) {
      if (service.kind == Service::Kind::kTcpStore) return;  // Its clients can't read the text.
      if (!service.tls.context) return refuse(net::Stream(std::move(socket)), why);
      if (refusing_handshakes.use_count() > kRefusingHandshakesMax) return;
      return handshaker.run(std::move(socket), service.tls, [why, counted = refusing_handshakes](Result<net::Stream> stream) {
        if (stream.is_ok()) refuse(std::move(*stream), why);
      });
    }
    if (service.tls.context)
      return handshaker.run(std::move(socket), service.tls, [this, &loop, &service](Result<net::Stream> stream) {
        if (stream.is_ok()) return serve(loop, std::move(*stream), service);
        counters.tls_failures.fetch_add(1, std::memory_order_relaxed);
        counters.connections.fetch_sub(1, std::memory_order_relaxed);
      });
    if (&loop == loops.front().get()) return serve(loop, net::Stream(std::move(socket)), service);
    asio::post(loop.context(), [this, &loop, &service, s = std::move(socket)]() mutable { serve(loop, net::Stream(std::move(s)), service); });
  }

  /// Runs on the thread of `loop`.
  void serve(NetLoop& loop, net::Stream&& stream, const Service& service) {
    ClientPeer peer{remote_address_of(stream.socket())};
    peer.count_in(clients.at(std::ranges::find_if(loops, [&](const auto& own) { return own.get() == &loop; }) - loops.begin()));
    if (const net::TlsStream* secured = stream.tls()) {
      counters.tls_handshakes.fetch_add(1, std::memory_order_relaxed);
      if (secured->is_resumed()) counters.tls_resumptions.fetch_add(1, std::memory_order_relaxed);
      if (options.client_tls.client_cert_auth) peer.common_name = secured->common_name();
      peer.chain = secured->revocable_chain();
    }
    loop.adopt(service.make(loop, std::move(stream)), std::move(peer));
  }

  /// Counts the connection and returns nothing, or returns why it must be refused.
  std::string admit(tcp::socket& socket, bool is_status) {
    const uint64_t extra = is_status ? limits.status_connections_extra : 0;
    std::string why;
    if (counters.connections.load(std::memory_order_relaxed) >= limits.connections_max + extra)
      why = "the limit is " + std::to_string(limits.connections_max) + " (--max-client-connections)";
    else if (const auto fd = static_cast<uint64_t>(socket.native_handle()); fd >= extra && fd - extra >= limits.descriptors_end)
      why = "the member is near its limit of open files (raise ulimit -n, or LimitNOFILE of its service)";
    if (why.empty()) {
      counters.connections.fetch_add(1, std::memory_order_relaxed);
      return why;
    }
    counters.connections_refused.fetch_add(1, std::memory_order_relaxed);
    if (const uint64_t refused = refusal_log.count_one())
      log_warning("too many client connections, new ones are refused",
                  {{"refused", refused}, {"open", counters.connections.load(std::memory_order_relaxed)}, {"reason", why}});
    return why;
  }

  /// client/channel/connection.cc recognizes the start of the body.
  static void refuse(net::Stream stream, const std::string& why) {
    const std::string body = "too many connections: " + why + "\n";
    const std::string text = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain; charset=utf-8\r\n"
                             "Retry-After: 1\r\nConnection: close\r\nContent-Length: " +
                             std::to_string(body.size()) + "\r\n\r\n" + body;
    boost::system::error_code ignored;
    stream.socket().non_blocking(true, ignored);
    stream.write_some(asio::buffer(text), ignored);  // fits the empty send buffer of a new socket
    stream.shutdown_send();
  }
};

HttpServer::HttpServer(const Options& options, Backend& backend, LoopExecutor* shared)
    : HttpServer(options, backend, limits_from(options), shared) {}

HttpServer::HttpServer(const Options& options, Backend& backend, const HttpLimits& limits, LoopExecutor* shared)
    : parts_(new Parts{options, backend, limits, shared}) {
  parts_->setup = parts_->fill_tables();
  const unsigned threads = shared != nullptr ? 1 : options.net_threads != 0 ? options.net_threads : std::clamp(planned_threads(options) - 1, 1u, 8u);
  for (unsigned i = 0; i < threads; ++i) parts_->clients.add();
  for (unsigned i = 0; i < threads; ++i)
    parts_->loops.push_back(std::make_unique<NetLoop>(backend, parts_->router, parts_->rpcs, limits, parts_->counters, parts_->diverted_clients, shared));
}

HttpServer::~HttpServer() {
  stop();
  parts_->listeners.clear();
}

void HttpServer::hold_connections(Duration time) {
  parts_->held_until = std::chrono::steady_clock::now() + std::chrono::microseconds(time.us);
}

Status HttpServer::listen(const MemberTls& tls) {
  using Kind = Parts::Service::Kind;
  Parts& parts = *parts_;
  RALLY_RETURN_IF_ERROR(parts.setup);
  parts.tls = tls;
  RALLY_RETURN_IF_ERROR(parts.listen_http(parts.options.listen_client_urls, "listen-client-urls", Kind::kClients, parts.router));
  RALLY_RETURN_IF_ERROR(parts.listen_http(parts.options.listen_client_http_urls, "listen-client-http-urls", Kind::kClients, parts.router));
  return parts.listen_http(parts.options.listen_metrics_urls, "listen-metrics-urls", Kind::kMetrics, parts.metrics_router);
}

Status HttpServer::listen_for(const Url& url, const char* option, MakeConnection make) {
  return parts_->listen(url, option, {Parts::Service::Kind::kTcpStore, std::move(make)});
}

void HttpServer::start() {
  Parts& parts = *parts_;
  RALLY_CHECK(parts.threads.empty());
  // A member without an identity closes its connections when it joins, and PyTorch's TCPStore client does not connect again.
  for (size_t i = 0; i < parts.listeners.size(); ++i)
    parts.listeners[i]->start([&parts, i] {
      if (parts.held_until && std::chrono::steady_clock::now() < *parts.held_until) return false;
      return i < parts.http_listeners || parts.backend.cluster_id() != 0;
    });
  for (auto& loop : parts.loops) loop->start();
  if (parts.shared != nullptr) return;
  // Signals are for the main thread: a new thread inherits the mask of the one that makes it.
  sigset_t all, before;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &before);
  for (size_t i = 0; i < parts.loops.size(); ++i) {
    parts.threads.emplace_back([&parts, i] { parts.group.run(*parts.loops[i]); });
    pthread_setname_np(parts.threads.back().native_handle(), ("net" + std::to_string(i)).c_str());
  }
  pthread_sigmask(SIG_SETMASK, &before, nullptr);
}

void HttpServer::finish_requests() {
  using namespace std::chrono_literals;
  using Activity = Connection::Activity;
  constexpr auto kOpenRequestWaitMax = 1s;
  constexpr auto kNextRequestWaitMax = 250ms;
  const auto began = std::chrono::steady_clock::now();
  for (auto& loop : parts_->loops) loop->post([&net = *loop] { net.announce_stop(); });
  for (auto& loop : parts_->loops) {
    for (;; std::this_thread::sleep_for(2ms)) {
      const auto answer = std::make_shared<std::promise<Activity>>();  // A loop that hangs may answer after this function has returned.
      std::future<Activity> future = answer->get_future();
      loop->post([answer, &net = *loop] { answer->set_value(net.activity()); });
      if (future.wait_until(began + kOpenRequestWaitMax) != std::future_status::ready) return;
      const Activity activity = future.get();
      const auto waited = std::chrono::steady_clock::now() - began;
      if (activity == Activity::kNone || waited > (activity == Activity::kOpenRequest ? kOpenRequestWaitMax : kNextRequestWaitMax)) break;
    }
  }
}

void HttpServer::stop() {
  for (auto& loop : parts_->loops) parts_->shared != nullptr ? loop->stop_shared() : loop->stop();
  for (std::thread& thread : parts_->threads) thread.join();
  parts_->threads.clear();
  parts_->handshaker.stop();
  if (AuditLog* log = audit_log()) log->close();
}

void HttpServer::pass(HttpLimits::Millis time) {
  for (auto& loop : parts_->loops) {
    std::promise<void> passed;
    asio::post(loop->context(), [&] {
      for (auto left = time; left.count() > 0; left -= parts_->limits.tick) loop->on_tick();
      passed.set_value();
    });
    passed.get_future().wait();
  }
}

uint16_t HttpServer::port() const { return parts_->listeners.empty() ? 0 : parts_->listeners.front()->port(); }

std::vector<std::string> HttpServer::addresses() const {
  std::vector<std::string> all;
  for (const auto& listener : parts_->listeners) all.push_back(listener->address());
  return all;
}

AuditLog* HttpServer::audit_log() const { return parts_->gate != nullptr ? parts_->gate->audit_log().get() : nullptr; }

const HttpCounters& HttpServer::counters() const { return parts_->counters; }

const RpcTable& HttpServer::rpcs() const { return parts_->rpcs; }

}  // namespace rallypoint::server
