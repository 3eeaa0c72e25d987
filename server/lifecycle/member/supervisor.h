// Supervisor drives the Lifecycle of a real process. It runs on the main thread, which has nothing else to do
// and may block: it asks the other members, reads the wanted size, and waits for a signal to stop.
#pragma once

#include <signal.h>

#include <functional>
#include <string>

#include "server/lifecycle/member/node.h"
#include "server/lifecycle/startup/lifecycle.h"

namespace rallypoint::server {

class Supervisor {
 public:
  /// All arguments must outlive it. The signals must be blocked in all threads.
  Supervisor(const Options& options, storage::FileSystem& fs, const MemberTls& tls,
             const sigset_t& stop_signals, std::string join_secret);
  Supervisor(const Supervisor&) = delete;
  ~Supervisor();

  /// Finds out who the directory is, or that the process must wait for that. Cancelled: a signal has come.
  Result<Bootstrapped> prepare_node();
  /// What the node needs from here. They are valid as long as this object.
  [[nodiscard]] NodeSurroundings surroundings() const;
  /// Returns when the node must stop. The kind is kLeave after a signal.
  Lifecycle::Verdict watch(Node& node);
  /// After a signal has stopped the node: stores its last receipts.
  void take_last_news(Node& node);
  /// Returns true if a stop signal has come. It also returns early if the node has news.
  bool sleep(Duration time);
  /// The signal that has ended watch(), or 0.
  [[nodiscard]] int signal_number() const { return signal_number_; }

 private:
  Lifecycle::Verdict ask_peers();
  /// Returns true if it has changed.
  bool read_size();

  const Options& options_;
  const MemberTls& tls_;
  const SystemClock clock_;
  const std::string join_secret_;
  Lifecycle lifecycle_;
  const int signals_;
  const int wakeups_;
  int signal_number_ = 0;
  unsigned wanted_size_ = 0;  ///< 0 until the file has been read
  Status size_error_;
  Node* node_ = nullptr;  ///< during watch()
};

}  // namespace rallypoint::server
