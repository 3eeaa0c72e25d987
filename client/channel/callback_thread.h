// CallbackThread: runs a Client's callbacks one at a time and in order, away from its I/O thread. A callback
// can therefore wait for a call, and leases are renewed meanwhile. The thread starts with the first callback.
//
// The Client owns it. It is thread-safe.
#pragma once

#include <boost/asio/io_context.hpp>
#include <functional>
#include <memory>

namespace rallypoint::client {

class CallbackThread {
 public:
  /// Identifies the object that a callback belongs to.
  using Owner = const void*;
  /// When this many callbacks wait, the oldest without an owner (a hook) is dropped. Owners bound their own.
  static constexpr size_t kWaitingMax = 10'000;

  /// The I/O thread must run `loop` for as long as callbacks can run.
  explicit CallbackThread(boost::asio::io_context& loop);

  void post(Owner owner, std::function<void()> callback);
  /// Waits until the owner's callbacks have run. Inside a callback or handler, it drops them instead.
  void flush(Owner owner);
  /// Drops the owner's callbacks. Outside of callbacks and handlers, it also waits for one that is running.
  void cancel(Owner owner);
  /// Like flush(), for all callbacks. Later ones are dropped. It must be called before the destructor.
  void stop();

  /// Only for a callback: holds the I/O thread until the callback returns or calls resume_io().
  void pause_io();
  /// Does nothing on other threads.
  void resume_io();

 private:
  struct State;
  [[nodiscard]] bool is_current() const;
  [[nodiscard]] bool may_wait() const;

  boost::asio::io_context& loop_;
  const std::shared_ptr<State> state_;  ///< The thread shares it, because a callback may destroy the client.
};

}  // namespace rallypoint::client
