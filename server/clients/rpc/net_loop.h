// NetLoop: one thread, one io_context, the connections that were given to it. It turns sockets into batches: every
// request that was parsed in one round of the loop goes to the backend in one submit(), every reply that came in one
// deliver() is encoded first and then flushed with one write per connection. Alone, a request pays nothing for this.
//
// deliver(), stop() and post-like calls are thread safe; everything else belongs to the loop's thread. That is its own,
// another loop's (server/clients/client_port/loop_group.h), or, on few cores, the one whose rounds it shares (server/lifecycle/member/shared_loop.h).
// It never waits for the backend and never blocks on a socket. What concerns all its connections at once runs in slices.
#pragma once

#include <array>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/steady_timer.hpp>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "client/net/stream.h"
#include "server/common/protocol/api.h"
#include "server/clients/rpc/connection.h"
#include "server/clients/rpc/diverted_clients.h"
#include "server/clients/rpc/http_counters.h"
#include "server/clients/rpc/limits.h"
#include "server/clients/rpc/router.h"
#include "server/clients/rpc/rpc.h"
#include "server/common/threads/loop_executor.h"
#include "server/common/threads/mailbox.h"

namespace rallypoint::server {

class NetLoop final : public ReplySink {
 public:
  NetLoop(Backend& backend, const Router& router, const RpcTable& rpcs, const HttpLimits& limits, HttpCounters& counters,
          DivertedClients& diverted_clients, LoopExecutor* shared = nullptr);
  ~NetLoop() override;

  /// Call this before the loop's thread begins.
  void start();
  /// Waits for one event, and serves it. Returns false after stop().
  bool serve_next() { return context().run_one() != 0; }
  /// Serves some events without waiting, and appends their requests for the caller to submit. Returns true if more may be ready.
  bool serve_ready(std::vector<Request>& requests);
  /// How many calls the backend has ended since the last time.
  size_t take_answer_count() { return std::exchange(answers_, 0); }
  /// Closes everything. Thread safe.
  void stop();
  /// In place of stop() where the context is shared, after its thread has ended.
  void stop_shared();

  void deliver(std::vector<Reply>&& replies) override;

  /// Calls Connection::on_stop_soon() of those that are open now.
  void announce_stop();
  /// The highest of the connections that announce_stop() has reached.
  [[nodiscard]] Connection::Activity activity() const;

  /// A tick has passed: looks at all time limits.
  void on_tick();

  boost::asio::io_context& context() { return executor_.context(); }
  void post(std::function<void()> work) { executor_.post(std::move(work)); }
  void took_ping() { executor_.took_ping(); }
  /// Takes a new connection that was made for this loop. The caller has counted it in counters().connections.
  void adopt(std::shared_ptr<Connection> connection, ClientPeer peer);

  // For its connections:
  /// From now on connection.on_ready() is told of this socket, which asio does not know.
  void watch(int socket, const Connection& connection) { sockets_.add(socket, connection.slot_); }
  /// The first bytes of a connection were HTTP/2's: another session takes its socket and its place in the table.
  void become_http2(Connection& old, net::Stream&& stream, std::string&& received, const Router& router);
  [[nodiscard]] const RpcTable& rpcs() const { return rpcs_; }
  Backend& backend() { return backend_; }
  void submit(Request&& request);
  /// Gives the backend the submitted requests now instead of at the end of the round.
  void flush_requests();
  /// How often submit() was called.
  [[nodiscard]] uint64_t submitted() const { return submitted_; }
  /// Like post(), for the next read of a large request. Only a few of these run in one turn, however many connections send one.
  void post_large_read(std::function<void()> read);
  /// On one of two threads beside the loop's, one piece after the other; the results come back by deliver().
  void run_aside(std::function<void()> work, bool is_very_long);
  /// A token that leads a reply back to `connection`.
  uint64_t make_token(const Connection& connection);
  /// Spares the connection its on_tick() before that one. Ten thousand silent ones are not even looked at.
  void rest_until(const Connection& connection, uint64_t tick) { rest_until_[connection.slot_] = tick; }
  /// Connection::close() was called: the rest follows when none of its functions is on the stack.
  void closed(Connection& connection);
  [[nodiscard]] const Router& router() const { return router_; }
  [[nodiscard]] const HttpLimits& limits() const { return limits_; }
  DivertedClients& diverted_clients() { return diverted_clients_; }
  HttpCounters& counters() { return counters_; }
  [[nodiscard]] uint64_t tick() const { return tick_; }
  /// The time that the ticks so far stand for. It does not advance while the process is stopped.
  [[nodiscard]] Instant tick_time() const { return Instant() + Duration::millis(static_cast<int64_t>(tick_) * limits_.tick.count()); }
  /// The first tick that is at least `time` away.
  [[nodiscard]] uint64_t tick_after(HttpLimits::Millis time) const { return tick_ + 1 + time / limits_.tick; }
  /// "Tue, 01 Dec 2026 08:00:00 GMT"
  [[nodiscard]] std::string_view date() const { return date_; }
  std::string& scratch() { return scratch_.clear(), scratch_; }
  /// For one read from a socket: its contents last until the caller returns to the loop.
  std::span<char> read_buffer() { return read_buffer_; }

 private:
  // A token is a serial number above the slot of its connection: found again without a lookup table.
  static constexpr uint32_t kSlotBits = 20;
  static constexpr uint64_t kSlotMask = (1u << kSlotBits) - 1;

  /// A slice ends after the connections with so many calls. Each call takes about a microsecond.
  static constexpr size_t kCallsPerSlice = 2048;
  /// Closing a socket takes as long as ending so many calls.
  static constexpr size_t kCallsPerSocket = 16;

  void drain();
  void arm_tick();
  /// True if the node has stood still for too long, and other members could serve its clients.
  bool is_node_hung();
  /// One slice of a tick's visit to all connections. It posts the next one.
  void visit_connections();
  void update_date();
  /// The connection in this slot, if there is one and it is open.
  [[nodiscard]] Connection* open_at(uint64_t slot) const;
  /// Tells one slice of the connections that were closed, and lets go of them. Returns the work that it took, in calls.
  /// Only from the loop itself, never from within a connection.
  size_t drop_closed();
  void drop_closed_later();
  void stop_all();
  void end_aside();
  void run_large_reads();

  Backend& backend_;
  const Router& router_;
  const RpcTable& rpcs_;
  const HttpLimits limits_;
  HttpCounters& counters_;
  DivertedClients& diverted_clients_;
  std::unique_ptr<LoopExecutor> own_executor_;  // none if they are shared
  LoopExecutor& executor_;
  boost::asio::steady_timer timer_;
  ReadySockets sockets_;

  std::vector<std::shared_ptr<Connection>> slots_;
  std::vector<uint64_t> rest_until_;  // ticks, by slot
  uint64_t revocations_seen_ = 0;
  struct Visit {
    size_t next_slot = 0;
    bool has_revocations = false;
    bool is_node_hung = false;
  };
  std::optional<Visit> visit_;  // while a tick has not reached all connections
  std::vector<uint32_t> free_slots_;
  uint64_t serial_ = 0;
  uint64_t submitted_ = 0;
  uint64_t tick_ = 0;
  Instant node_active_at_;           // and seen at this tick: counted, not timed, for a process that was stopped was so as a whole
  uint64_t node_active_tick_ = 0;
  std::string date_;
  std::string scratch_;
  std::array<char, 64 << 10> read_buffer_;
  bool stopping_ = false;
  bool keeps_requests_ = false;  // within serve_ready()
  size_t answers_ = 0;
  struct SideThread {
    Mailbox<std::function<void()>> work;  ///< an empty function ends the thread
    std::thread thread;                   ///< once there is work
  };
  std::array<SideThread, 2> aside_;  ///< the second is for very long work

  std::deque<std::function<void()>> large_reads_;  // at most one for each connection
  std::vector<Request> requests_;  // of this round
  std::vector<Connection*> to_resume_;              // none of them is destroyed before the end of drain()
  std::deque<std::shared_ptr<Connection>> closed_;  // until drop_closed()
  bool is_drop_posted_ = false;

  std::mutex mutex_;             // guards mailbox_ only
  std::vector<Reply> mailbox_;   // bounded by the open calls and the backend's own limits per watch
};

}  // namespace rallypoint::server
