#include "client/cli/terminal.h"

#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <iostream>

#include "client/cli/text.h"
#include "client/cli/visible_stream.h"

namespace rallypoint::client::cli {
namespace {

/// Turns the echo of the standard input off, and on again at its end or when a signal ends the process.
class HiddenInput {
 public:
  HiddenInput() {
    ::tcgetattr(STDIN_FILENO, &original_);
    for (size_t i = 0; i < kSignals.size(); ++i) handlers_[i] = std::signal(kSignals[i], restore_and_raise);
    termios hidden = original_;
    hidden.c_lflag = (hidden.c_lflag & ~static_cast<tcflag_t>(ECHO)) | ECHONL;
    ::tcsetattr(STDIN_FILENO, TCSANOW, &hidden);
  }
  ~HiddenInput() {
    ::tcsetattr(STDIN_FILENO, TCSANOW, &original_);
    for (size_t i = 0; i < kSignals.size(); ++i) std::signal(kSignals[i], handlers_[i]);
  }
  HiddenInput(const HiddenInput&) = delete;
  HiddenInput& operator=(const HiddenInput&) = delete;

 private:
  static void restore_and_raise(int signal) {
    ::tcsetattr(STDIN_FILENO, TCSANOW, &original_);
    std::signal(signal, SIG_DFL);
    std::raise(signal);
  }

  static constexpr std::array kSignals = {SIGINT, SIGQUIT, SIGTERM};
  static inline termios original_{};
  std::array<void (*)(int), kSignals.size()> handlers_{};
};

}  // namespace

TerminalSize terminal_size(std::ostream& out) {
  winsize size{};
  if (&raw(out) != &std::cout || ::ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0) return {};
  if (size.ws_row == 0 || size.ws_col == 0) return {24, 80};
  return {size.ws_row, size.ws_col};
}

bool is_terminal(const std::istream& in) {
  return &in == &std::cin && ::isatty(STDIN_FILENO) == 1;
}

bool ask_yes_or_no(std::string_view question, std::istream& in, std::ostream& err) {
  err << question << " [y/N] " << std::flush;
  std::string answer;
  std::getline(in, answer);
  answer = upper(answer);
  return answer == "Y" || answer == "YES";
}

Result<std::string> read_password(std::string_view prompt, std::istream& in, std::ostream& err) {
  std::string line;
  if (is_terminal(in)) {
    const HiddenInput hidden;
    err << prompt << std::flush;
    std::getline(in, line);
  } else {
    std::getline(in, line);
  }
  constexpr std::string_view kByteOrderMark = "\xEF\xBB\xBF";
  if (line.starts_with(kByteOrderMark)) line.erase(0, kByteOrderMark.size());
  if (line.ends_with('\r')) line.pop_back();
  if (line.empty()) return Status::invalid_argument("empty password");
  return line;
}

}  // namespace rallypoint::client::cli
