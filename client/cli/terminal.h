// The size of the terminal, and reading values, answers and passwords. Each read has a limit, because the
// input may be a huge file or have no end.
#pragma once

#include <istream>
#include <optional>
#include <ostream>
#include <string>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint::client::cli {

/// No member takes a larger request.
inline constexpr size_t kRequestInputBytesMax = 32 << 20;
/// A member reads as much of a password file.
inline constexpr size_t kPasswordInputBytesMax = 64 << 10;

struct TerminalSize {
  size_t lines = 0;
  size_t width = 0;
};

/// Returns zeros unless `out` is the standard output and a terminal. An unknown size counts as 80 x 24.
TerminalSize terminal_size(std::ostream& out);

/// True if `in` is the standard input and a terminal.
bool is_terminal(const std::istream& in);

/// Returns the rest of `in`. Fails with InvalidArgument after `bytes_max`, and with Unavailable if `in`
/// cannot be read. The error names `source`.
Result<std::string> read_to_end(std::istream& in, size_t bytes_max, std::string_view source);

/// Returns the next line without its line feed, or nothing if it is longer than `bytes_max`. `in.eof()` tells
/// that the line had no end.
std::optional<std::string> read_line(std::istream& in, size_t bytes_max);

/// Writes the question to `err` and reads one line. Only "y" and "yes" give true.
bool ask_yes_or_no(std::string_view question, std::istream& in, std::ostream& err);

/// Reads one line without the white space around it, as in a password file. On a terminal it writes the
/// prompt to `err` and hides the input. Fails with InvalidArgument if the line is empty, missing or too long.
Result<std::string> read_password(std::string_view prompt, std::istream& in, std::ostream& err);

}  // namespace rallypoint::client::cli
