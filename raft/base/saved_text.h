// Reads text as editors and shells save it: in UTF-8 or UTF-16, with any line ending, with comments and with
// stray spaces. The server and the command line share these functions, so both find the same password in a
// file.
#pragma once

#include <string>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint::saved_text {

/// Converts UTF-16 with a byte order mark, which PowerShell writes. Other text stays as it is.
std::string to_utf8(std::string_view text);

/// Returns the first line that is neither blank nor a comment, without the spaces around it. A comment begins
/// with #, // or ; and has several words. InvalidArgument names a line that could be meant in two ways.
Result<std::string> find_password(std::string_view content);

/// Returns the first line with its spaces. Earlier releases took that for the password, so a cluster may have
/// it.
std::string literal_first_line(std::string_view content);

/// True for plain text that has a comment and nothing else, as an unfilled template does.
bool has_only_comments(std::string_view content);

}  // namespace rallypoint::saved_text
