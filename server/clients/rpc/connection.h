// Connection: what a net loop knows of a client's connection, whatever protocol it speaks, and the one rule for its lifetime.
//
//   adopt() -> start() -> events ... -> close() | on_close() -> destroyed
//                                               ^ in a later turn of the loop
//
// A connection may be closed at any moment, also by an answer or an error that is delivered while its own functions, or
// those of a handler, are on the stack. So close() destroys nothing. It marks the connection, and no event reaches it any
// more; the loop calls on_close() and drops its reference when nothing of the connection is on the stack.
//
// Events are the calls of the loop and the callbacks of while_open(). A connection hands out nothing else that leads back to it.
//
// The loop's thread only.
#pragma once

#include <cstdint>
#include <memory>
#include <utility>

#include "server/common/protocol/api.h"
#include "server/clients/rpc/client_peer.h"
#include "server/clients/rpc/ready_sockets.h"
#include "server/clients/rpc/stall_detector.h"

namespace rallypoint::server {

class NetLoop;

class Connection : public std::enable_shared_from_this<Connection> {
 public:
  explicit Connection(NetLoop& loop);
  virtual ~Connection() = default;
  Connection(const Connection&) = delete;
  Connection& operator=(const Connection&) = delete;

  /// Begins to read. Called once, after the loop has taken it in.
  virtual void start() = 0;
  /// A reply whose token was made for this connection; perhaps for a call that is over (then it is dropped).
  virtual void on_reply(Reply&& reply) = 0;
  /// All replies of a batch have been given: send what they made, go on with what waits.
  virtual void resume() = 0;
  /// Time passes; `tick` counts the loop's ticks.
  virtual void on_tick(uint64_t tick) = 0;
  /// Of a connection that has its socket in the loop's ReadySockets.
  virtual void on_ready(ReadySockets::Ready ready) { (void)ready; }
  /// The node that it speaks to hangs.
  virtual void on_hang() {}
  /// Called at each tick while the member sends its clients away.
  virtual void on_not_current(ServiceState /*state*/) {}
  /// The server will stop soon. Open requests go on, and the client is told to send its next ones elsewhere.
  virtual void on_stop_soon() {}
  /// What a stop would cut off now. Watches and other calls that wait for other clients do not count.
  enum class Activity : uint8_t { kNone, kNextRequestMayCome, kOpenRequest };
  [[nodiscard]] virtual Activity activity() const { return Activity::kNone; }
  /// The work of closing it, or of sending its client away, grows with these.
  [[nodiscard]] virtual size_t open_calls() const { return 1; }
  /// The server stops. Says what the protocol has to say, and closes.
  virtual void on_stop() { close(); }

  /// From any function, at any depth, as often as one likes.
  void close();
  [[nodiscard]] bool is_closed() const { return closed_; }
  /// It is known from start() on.
  [[nodiscard]] const ClientPeer& peer() const { return peer_; }

 protected:
  /// The last event: cancels what the node holds for the client, and closes the socket.
  virtual void on_close() = 0;
  /// `callback` for a socket, a timer or NetLoop::post(). It keeps the connection in memory, and is not called after close().
  template <class Callback>
  [[nodiscard]] auto while_open(Callback callback) {
    return [self = shared_from_this(), callback = std::move(callback)](const auto&... arguments) {
      if (!self->closed_) callback(arguments...);
    };
  }

  [[nodiscard]] bool receives_much() const { return account_->used(Pool::kReceiving) > Account::kFreeBytes; }
  /// True if the client has stopped in a large request while others need the memory. Call it at each tick.
  [[nodiscard]] bool must_give_up_input();

  NetLoop& loop_;
  const std::shared_ptr<const Account> account_;
  StallDetector input_stall_;

 private:
  friend class NetLoop;

  ClientPeer peer_;
  uint32_t slot_ = 0;            ///< its place in the loop's table
  bool resume_pending_ = false;  ///< on the loop's list of connections to resume
  bool knows_of_stop_ = false;   ///< on_stop_soon() was called
  bool closed_ = false;
};

}  // namespace rallypoint::server
