// Reads and writes sizes, times and counts as people type them. All options, variables, files and commands
// use these parsers. docs/reference/limits.md lists the forms.
//
// The Python package and the chart cannot call this code. tests/raft/base/testdata/quantities.txt has the
// examples that all three must read alike.
//
// A parser ignores white space around the text, and returns nothing if the text is malformed or too large.
// Pure, exact, and independent of the locale.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/units.h"

namespace rallypoint::quantity {

inline constexpr Duration kMillisecond = Duration::millis(1);
inline constexpr Duration kSecond = Duration::seconds(1);
inline constexpr Duration kHour = Duration::seconds(3600);
inline constexpr Duration kDay = Duration::seconds(86'400);

/// Reads a whole number without a unit: the forms of option_text::parse_unsigned(), and 8.589934592e+09,
/// which is how YAML and Helm write large numbers.
std::optional<uint64_t> parse_count(std::string_view text);

/// Reads a count, 2,000,000, 2MB, "1.5 GiB" and 64Ki, in any case. k, M, G, T and P are powers of 1000, and
/// with an i they are powers of 1024. The result is rounded to bytes.
std::optional<uint64_t> parse_size(std::string_view text);

/// Reads what Go's time.ParseDuration reads (0, 300ms, -1.5h, 1m30s), and also 7d, 1w and "1 day 12 hours".
/// The case does not matter, but M is refused, because it may mean months. A plain number counts
/// `plain_unit`, and is refused without one. The result is rounded to microseconds.
std::optional<Duration> parse_time(std::string_view text, std::optional<Duration> plain_unit = std::nullopt);

/// Reads a time for a place that counts whole `unit`s, as a plain number does. It rounds away from zero, so
/// no time becomes 0 or shorter than it was asked to be. Requires a positive unit.
std::optional<int64_t> parse_time_in(std::string_view text, Duration unit);

/// These write exact texts that the parsers read again, such as 32MiB, 1500, 1d12h and 1s500ms.
std::string format_size(uint64_t bytes);
std::string format_time(Duration time);

}  // namespace rallypoint::quantity
