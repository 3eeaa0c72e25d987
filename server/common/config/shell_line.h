// Reads the argument of `sh -c` if it is one simple command. The image has no shell, but Docker runs a health
// check that is a string, or has CMD-SHELL, with /bin/sh -c. Files for Bitnami's image often have such a
// check.
//
// The rules are those of POSIX (XCU 2.2, 2.6.2, 2.9.1) for quotes, backslashes, $NAME, ${NAME}, assignments
// before the command, also with `export`, and `exec`. Redirections to /dev/null and a final `|| exit 1` are
// dropped, because they do not change whether the command succeeds. All other syntax is refused.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::server {

struct ShellLine {
  std::vector<std::string> assignments;  ///< NAME=value
  std::vector<std::string> words;        ///< The program and its arguments. It is not empty.
};

/// `environment` has entries "NAME=value". InvalidArgument names the syntax, but never the line, which may
/// hold a password.
Result<ShellLine> parse_shell_line(std::string_view line, const std::vector<std::string>& environment);

}  // namespace rallypoint::server
