#include "client/cli/progress_line.h"

#include <unistd.h>

#include "client/cli/visible_stream.h"

namespace rallypoint::client::cli {

ProgressLine::ProgressLine(std::ostream& err) : err_(raw(err)), is_terminal_(::isatty(STDERR_FILENO) == 1) {}

ProgressLine::~ProgressLine() {
  if (must_erase_) err_ << "\r\033[K" << std::flush;
}

void ProgressLine::show(std::string_view text) {
  const auto now = std::chrono::steady_clock::now();
  if (now - shown_at_ < std::chrono::milliseconds(is_terminal_ ? 200 : 5000)) return;
  shown_at_ = now;
  err_ << (is_terminal_ ? "\r" : "") << text << (is_terminal_ ? "\033[K" : "\n") << std::flush;
  must_erase_ = is_terminal_;
}

}  // namespace rallypoint::client::cli
