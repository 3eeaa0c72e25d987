// Parsers for the values of options, in the forms that etcd and etcdctl accept. Most forms are those of Go's
// standard library. The server and the client share these functions, so both read a value alike.
// A parser returns nothing if the text is malformed or out of range. Sizes and times are in quantity.h.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/units.h"

namespace rallypoint::option_text {

/// Removes spaces, tabs and line breaks at both ends.
std::string_view trim(std::string_view text);
/// Converts ASCII letters only.
std::string to_lower(std::string_view text);
/// Splits at commas, trims the items, and leaves out empty ones.
std::vector<std::string> split_list(std::string_view text);

/// Reads 1000, +1000, 1_000, 0x3e8, 0o1750 and 0b11. Unlike in Go, a leading zero alone does not mean octal.
std::optional<uint64_t> parse_unsigned(std::string_view text);
/// Reads the same forms with an optional minus sign.
std::optional<int64_t> parse_signed(std::string_view text);
/// Reads the booleans of Go and of YAML 1.1, in any case: true, t, 1, yes, y, on, and their opposites.
std::optional<bool> parse_bool(std::string_view text);
/// Returns the path of unix:///absolute, unix://relative or unix:path. It may be empty. "unix:2379" is a
/// host with a port.
std::optional<std::string> parse_unix_url(std::string_view text);

}  // namespace rallypoint::option_text
