// HandshakeLoop is one thread of a Handshaker. Each connection is in one stage, and each stage has a timeout.
//
//   accepted -> kAwaitingHello -> kQueued -> kRunning -> back to its event loop
//                     |     outgoing ^          |
//                     +------> kLingering <-----+  (refused: the client must get the reason before the reset)
//
// Only kRunning has OpenSSL's state and buffers, so a silent connection costs a few hundred bytes. Under
// overload, running handshakes go first and the newest queued one starts next: the older a hello is, the more
// likely its client gives up before the work is done.
#pragma once

#include <array>
#include <boost/asio/io_context.hpp>
#include <boost/asio/steady_timer.hpp>
#include <list>
#include <map>
#include <memory>
#include <string>
#include <thread>

#include "server/common/obs/logging.h"
#include "server/common/tls/handshaker.h"

namespace rallypoint::server {

class HandshakeLoop {
 public:
  explicit HandshakeLoop(const Handshaker::Settings& settings);
  ~HandshakeLoop();

  /// This is the only function for another thread.
  void add(net::Stream::Socket socket, HandshakeRules rules, Handshaker::Done done);

 private:
  enum Stage : uint8_t { kAwaitingHello, kQueued, kRunning, kLingering, kOutside };
  struct Job;
  using JobPtr = std::shared_ptr<Job>;
  using Step = void (HandshakeLoop::*)(const JobPtr&);

  void set_stage(const JobPtr& job, Stage stage);
  /// Calls `step` when the socket is ready, unless the job has left its stage by then.
  void wait(const JobPtr& job, net::Stream::Socket::wait_type event, Step step);
  [[nodiscard]] size_t pending() const;

  void admit(const JobPtr& job);
  void inspect_hello(const JobPtr& job);
  void schedule_start();
  void start_next();
  void advance(const JobPtr& job);
  void check_address(const JobPtr& job);
  void refuse(const JobPtr& job, const std::string& reason);
  void discard_input(const JobPtr& job);
  void record_failure(Job& job, const std::string& reason);
  void abandon(JobPtr job, const std::string& reason);
  void finish(JobPtr job);
  void schedule_tick();
  void expire();

  const size_t pending_max_;
  const size_t running_max_;
  boost::asio::io_context io_{1};
  boost::asio::steady_timer timer_{io_};
  std::array<std::list<JobPtr>, kOutside> stages_;  ///< The oldest job of each stage comes first.
  uint64_t tick_ = 0;  ///< Time is counted, so that it does not pass while the process is stopped.
  bool tick_scheduled_ = false;
  bool had_burst_ = false;
  bool start_scheduled_ = false;
  std::map<std::string, LogInterval> logged_reasons_;
  LogInterval reasons_reset_;
  std::thread thread_;
};

}  // namespace rallypoint::server
