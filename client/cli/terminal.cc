#include "client/cli/terminal.h"

#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <iostream>

#include "client/cli/text.h"
#include "client/cli/visible_stream.h"
#include "raft/base/option_text.h"
#include "raft/base/quantity.h"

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

Result<std::string> read_to_end(std::istream& in, size_t bytes_max, std::string_view source) {
  std::string text;
  for (std::array<char, 16 << 10> piece; in;) {
    const auto count = static_cast<size_t>(in.read(piece.data(), piece.size()).gcount());
    if (text.size() + count > bytes_max)
      return Status::invalid_argument(std::string(source) + " is larger than " +
                                      quantity::format_size(bytes_max));
    text.append(piece.data(), count);
  }
  if (in.bad()) return Status::unavailable("can't read " + std::string(source));
  return text;
}

std::optional<std::string> read_line(std::istream& in, size_t bytes_max) {
  std::string line;
  for (std::array<char, 4096> piece; line.size() <= bytes_max; in.clear()) {
    const auto count = static_cast<size_t>(in.getline(piece.data(), piece.size()).gcount());
    line.append(piece.data(), in.good() ? count - 1 : count);
    // A full piece sets only the failbit.
    if (in.rdstate() != std::ios::failbit && line.size() <= bytes_max) return line;
  }
  return std::nullopt;
}

bool ask_yes_or_no(std::string_view question, std::istream& in, std::ostream& err) {
  err << question << " [y/N] " << std::flush;
  const std::string answer = upper(read_line(in, std::string_view("yes").size()).value_or(""));
  return answer == "Y" || answer == "YES";
}

Result<std::string> read_password(std::string_view prompt, std::istream& in, std::ostream& err) {
  std::optional<HiddenInput> hidden;
  if (is_terminal(in)) {
    hidden.emplace();
    err << prompt << std::flush;
  }
  std::optional<std::string> line = read_line(in, kPasswordInputBytesMax);
  if (!line)
    return Status::invalid_argument("the line with the password is longer than " +
                                    quantity::format_size(kPasswordInputBytesMax));
  constexpr std::string_view kByteOrderMark = "\xEF\xBB\xBF";
  if (line->starts_with(kByteOrderMark)) line->erase(0, kByteOrderMark.size());
  std::string password(option_text::trim(*line));
  if (password.empty()) return Status::invalid_argument("empty password");
  return password;
}

}  // namespace rallypoint::client::cli
