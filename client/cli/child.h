// Programs that a command runs: one for each event of a watch, or one while a lock is held.
// They share the standard streams of this process and are searched in PATH. Of two variables with the same
// name, they get the later one. A program that a signal ended has the exit code 128 + the signal's number.
#pragma once

#include <optional>
#include <vector>

#include "client/cli/text.h"
#include "raft/base/status.h"

namespace rallypoint::client::cli {

/// Runs a program and returns its exit code. Fails with NotFound if it cannot be started.
Result<int> run_child(const Words& words, const Words& environment);

/// A program and all processes that descend from it. They never outlive this process while the object exists.
///
///     this process --> guard --> program --> ...
///
/// The guard is a fork that adopts the program's orphans. When this process is killed, the guard kills them
/// all, and when the guard is killed, this process does.
///
/// A new process group would not be enough: torchrun and timeout move their children to other groups. It
/// would also cut the program off from the terminal and from signals that are sent to the caller's group.
class ProcessTree {
 public:
  ProcessTree() = default;
  ProcessTree(const ProcessTree&) = delete;
  ProcessTree& operator=(const ProcessTree&) = delete;
  /// Ends the guard. Processes that the program has left behind go on.
  ~ProcessTree();

  /// Fails with NotFound if the program cannot be started.
  Status start(const Words& words, const Words& environment);
  /// Returns the exit code of the program once it has ended. This process gets a SIGCHLD at that moment.
  std::optional<int> poll();
  [[nodiscard]] bool has_ended() { return poll() && processes().empty(); }
  /// Signals all processes. Without /proc, only the program itself is known.
  void signal(int number) const;

 private:
  /// Lists parents first, so that a shell is signaled before it can start its next command.
  [[nodiscard]] std::vector<int> processes() const;

  int guard_ = 0;     ///< It is 0 once the guard has been reaped.
  int reports_ = -1;  ///< The guard writes the program's process id into this pipe, and later its exit code.
  int program_ = 0;
  std::optional<int> exit_code_;
  /// These descendants existed before start(), as after `tee log & exec rallypoint ...`.
  std::vector<int> inherited_;
};

}  // namespace rallypoint::client::cli
