// ProgressLine shows how far a long command has come. On a terminal it is one line that is written over and
// finally erased. Otherwise it prints a line every few seconds. A short command prints nothing.
#pragma once

#include <chrono>
#include <ostream>
#include <string_view>

namespace rallypoint::client::cli {

class ProgressLine {
 public:
  explicit ProgressLine(std::ostream& err);
  ~ProgressLine();
  ProgressLine(const ProgressLine&) = delete;
  ProgressLine& operator=(const ProgressLine&) = delete;

  /// Does nothing if the last text is recent. The text is not escaped.
  void show(std::string_view text);

 private:
  std::ostream& err_;
  const bool is_terminal_;
  bool must_erase_ = false;
  std::chrono::steady_clock::time_point shown_at_ = std::chrono::steady_clock::now();
};

}  // namespace rallypoint::client::cli
