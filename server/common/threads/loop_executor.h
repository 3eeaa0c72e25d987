// LoopExecutor: the Asio context of an event loop, with a cheaper way for the loop to post work to itself.
//
// Asio polls the sockets between a handler and the work that it posts, which costs a system call for each
// step of a request. So a thread that drives the context by hand (server/lifecycle/member/shared_loop.h) can
// attach itself. What it posts is then queued here until it calls run_posted(). All other threads post to the
// context.
#pragma once

#include <atomic>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <cstdint>
#include <functional>
#include <thread>
#include <utility>
#include <vector>

namespace rallypoint::server {

class LoopExecutor {
 public:
  boost::asio::io_context& context() { return context_; }
  /// Any thread may call this. The work runs on the loop's thread, and never inside this call.
  void post(std::function<void()> work) {
    if (is_attached_thread())
      posted_.push_back(std::move(work));
    else
      boost::asio::post(context_, std::move(work));
  }
  [[nodiscard]] bool is_attached_thread() const {
    return attached_.load(std::memory_order_relaxed) == std::this_thread::get_id();
  }

  /// Destroys the work that waits, with the connections that it keeps alive, while their owners still exist.
  /// No thread may run the loop, now or later.
  void discard_work() {
    posted_.clear();
    context_.shutdown();
  }

  // Only the loop's thread may call the following methods.

  void attach_thread() { attached_ = std::this_thread::get_id(); }
  [[nodiscard]] bool has_posted() const { return !posted_.empty(); }
  /// Runs the queued work in order. Work that is posted meanwhile waits for the next call.
  void run_posted() {
    running_.swap(posted_);
    for (auto& work : running_) work();
    running_.clear();
  }

  /// Counts a read from an agent's connection that contained only pings.
  void took_ping() { ++pings_; }
  /// Returns the number of such reads since the last call.
  uint64_t take_ping_count() { return std::exchange(pings_, 0); }

 private:
  struct Context : boost::asio::io_context {
    Context() : io_context(1) {}
    using execution_context::shutdown;
  };
  Context context_;
  std::atomic<std::thread::id> attached_{};
  std::vector<std::function<void()>> posted_;
  std::vector<std::function<void()>> running_;  ///< a member only to keep its capacity
  uint64_t pings_ = 0;
};

}  // namespace rallypoint::server
