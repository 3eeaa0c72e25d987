// The size of the terminal, and reading answers and passwords from it.
#pragma once

#include <istream>
#include <ostream>
#include <string>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint::client::cli {

struct TerminalSize {
  size_t lines = 0;
  size_t width = 0;
};

/// Returns zeros unless `out` is the standard output and a terminal. An unknown size counts as 80 x 24.
TerminalSize terminal_size(std::ostream& out);

/// True if `in` is the standard input and a terminal.
bool is_terminal(const std::istream& in);

/// Writes the question to `err` and reads one line. Only "y" and "yes" give true.
bool ask_yes_or_no(std::string_view question, std::istream& in, std::ostream& err);

/// Reads one line without its line end. On a terminal it writes the prompt to `err` and hides the input.
/// Fails with InvalidArgument if the line is empty or missing.
Result<std::string> read_password(std::string_view prompt, std::istream& in, std::ostream& err);

}  // namespace rallypoint::client::cli
