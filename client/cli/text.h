// Small pieces of text, both ways: numbers, durations, quoted and hexadecimal bytes, sizes. Where etcdctl has a
// form for it, it is that one, so that scripts which read etcdctl's output read ours. Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/compat.h"
#include "raft/base/units.h"

namespace rallypoint::client::cli {

using Words = std::vector<std::string>;

/// nullopt unless all of `text` is a number in the type's range.
std::optional<int64_t> to_int64(std::string_view text);
std::optional<uint64_t> to_uint64(std::string_view text, int base = 10);
/// Leases and members are written in hexadecimal.
std::optional<int64_t> to_lease_id(std::string_view text);
std::string lease_id(int64_t id);     ///< 16 digits
std::string member_id(uint64_t id);   ///< no leading zeros
/// Rewrites the decimal id in the text of an alarm, "memberID:255 alarm:NOSPACE", as member_id() does.
std::string with_hex_member_id(std::string text);

/// A time with a unit (raft/base/quantity.h). nullopt for anything else, negative ones too.
std::optional<Duration> to_duration(std::string_view text);
/// As Go writes nanoseconds: 951.869µs, 1.5s, 2m0s.
std::string duration_text(int64_t nanoseconds);
/// For people: "3.2 s", "5 min", "2 h", "4 d".
std::string rough_time(int64_t microseconds);

bool is_utf8(std::string_view bytes);
/// In double quotes, with Go's escapes; what is not UTF-8 as \xNN.
std::string go_quoted(std::string_view bytes);
/// \x61\x62 of every byte.
std::string hex_escaped(std::string_view bytes);
/// Printable, on one line, at most `width` columns: for tables that people look at. Release 0.2.0 escaped quotes.
std::string shown(std::string_view bytes, size_t width, Compat compat = Compat::kNone);
/// For a message that quotes names: control characters become question marks, except for line feeds.
std::string printable(std::string text);
/// "1.1 MB": powers of 1000.
std::string size_text(uint64_t bytes);

/// A word as typed in, taken apart like a shell does: blanks separate, "…" with Go's escapes and '…' keep together.
/// nullopt: a quote is not closed, or an escape is none. The lines of `txn` and `watch -i` have other rules: request_line.h.
std::optional<std::vector<std::string>> split_words(std::string_view line);
/// What a Go string literal means (the quotes included in `literal`); nullopt = it is none.
std::optional<std::string> unquoted(std::string_view literal);

/// The one of `known` that `word` was probably meant to be; empty = none is near.
std::string nearest(std::string_view word, const std::vector<std::string>& known);

std::string upper(std::string text);
/// Moves the password out of "name:password". Returns false if there is no colon.
bool split_user(std::string& user, std::string& password);

/// Counts one terminal column for each UTF-8 character.
size_t width_of(std::string_view text);
/// Returns the first `width` columns. A width of 0 means no limit.
std::string_view truncated(std::string_view line, size_t width);
/// Splits the text at newlines, and lines longer than `width` at blanks if possible. A width of 0 means no limit.
Words wrap_lines(std::string_view text, size_t width);

}  // namespace rallypoint::client::cli
