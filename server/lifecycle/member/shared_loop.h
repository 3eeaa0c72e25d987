// SharedLoop: runs the node loop and the peer loop on one thread, and on few cores the net loop too. Each
// hand-over between threads costs a system call, a context switch and a wait for a core.
//
// Each iteration reads the sockets that are ready, runs one turn of the node loop for all that they brought,
// and writes each socket once. So batches grow with the load, as they do between threads.
//
// The price is that no socket is read during a turn, except when the turn yields or starts long work.
#pragma once

#include <boost/asio/executor_work_guard.hpp>
#include <thread>

#include "server/common/threads/loop_executor.h"

namespace rallypoint::server {

class LocalMember;
class NodeLoop;

class SharedLoop {
 public:
  explicit SharedLoop(bool has_net_loop = true) : has_net_loop_(has_net_loop) {}
  SharedLoop(const SharedLoop&) = delete;
  ~SharedLoop();

  /// True if so few threads may be busy at once (--threads) that the net loop should run here too.
  static bool pays_off(unsigned threads);

  /// For the transport and the net loop. They close their sockets after join().
  LoopExecutor& executor() { return executor_; }
  /// Starts the thread. `member` must live until join() has returned.
  void start(LocalMember& member);
  /// Serves the ready sockets and runs the posted work. The node loop also calls this during a long turn.
  void serve_sockets();
  /// Waits for the thread. The node loop must have been sent a Shutdown event.
  void join();
  [[nodiscard]] bool is_running() const { return thread_.joinable(); }

 private:
  void run(LocalMember& member);
  void sleep_for_larger_batch(NodeLoop& node);

  const bool has_net_loop_;
  LoopExecutor executor_;
  boost::asio::executor_work_guard<boost::asio::io_context::executor_type> work_{
      executor_.context().get_executor()};
  std::thread thread_;
};

}  // namespace rallypoint::server
