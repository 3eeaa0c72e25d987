// What the commands `recover`, `retire` and `revive` share: they read a member's options, ask the operator,
// and hand a request to the member (server/lifecycle/recovery/operator_request.h). These functions block and
// print.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "server/common/config/options.h"
#include "server/lifecycle/recovery/operator_request.h"

namespace rallypoint::server {

/// The words after a command's name. The command takes its own options out, and the rest are the member's.
class MemberCommandLine {
 public:
  explicit MemberCommandLine(const std::vector<std::string>& arguments)
      : name_(arguments.at(0)), words_(arguments.begin() + 1, arguments.end()) {}

  bool take_flag(const std::string& name);
  /// Takes `--name VALUE` or `--name=VALUE`. A missing value is empty.
  std::optional<std::string> take_value(const std::string& name);
  /// Prints `usage` for --help, and otherwise runs `command` and prints its error. Returns the exit code.
  int run(const char* usage, const std::function<Status(const Options&)>& command);
  /// Cancelled unless the operator types yes, or has given --yes.
  [[nodiscard]] Status confirm(const std::string& question) const;

 private:
  std::string name_;
  std::vector<std::string> words_;
  bool asks_ = true;
};

/// Leaves the request with the present time. If the member runs, it waits until that has taken or refused it.
Status deliver_request(storage::FileSystem& fs, const std::string& dir, OperatorRequest request,
                       bool is_running);
/// Polls until `is_done`, for at most two minutes.
Status await_member(const std::function<bool()>& is_done);

}  // namespace rallypoint::server
