// Writes strings of JSON as Go's encoder does, so that our answers equal etcd's byte for byte.
#pragma once

#include <string>
#include <string_view>

namespace rallypoint {

/// Appends `text` in quotes. It also escapes <, >, & and the two line separators of Unicode, and replaces
/// each byte that is not UTF-8 with \ufffd.
void append_json_string(std::string& out, std::string_view text);
std::string json_quoted(std::string_view text);

}  // namespace rallypoint
