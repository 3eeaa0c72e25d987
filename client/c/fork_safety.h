// Makes fork() safe while other threads use the library.
//
// protobuf and OpenSSL have global mutexes. A child that inherits one in its locked state hangs at its first
// call. So fork() first pauses each LoopThread between two handlers, and then waits until no ForkGuard
// exists. Only these two kinds of places may use such libraries.
#pragma once

#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <functional>
#include <thread>

namespace rallypoint::client::binding {

/// Delays fork() in other threads. Its holder must not wait for a loop or create a second guard.
class ForkGuard {
 public:
  ForkGuard();
  ~ForkGuard();
  ForkGuard(const ForkGuard&) = delete;
  ForkGuard& operator=(const ForkGuard&) = delete;
};

/// An event loop on a thread of its own.
class LoopThread {
 public:
  LoopThread();
  /// Waits until the loop has no work left.
  ~LoopThread();
  LoopThread(const LoopThread&) = delete;
  LoopThread& operator=(const LoopThread&) = delete;

  [[nodiscard]] boost::asio::io_context& context() { return context_; }
  void post(std::function<void()> work);
  /// Runs `work` on the loop and waits for it. The loop itself must not call this.
  void run(const std::function<void()>& work);

 private:
  boost::asio::io_context context_{1};
  boost::asio::executor_work_guard<boost::asio::io_context::executor_type> work_{context_.get_executor()};
  std::thread thread_;
};

}  // namespace rallypoint::client::binding
