// The lines that `txn` and `watch -i` read from the standard input. Their words follow etcdctl's rules,
// which are not those of a shell:
//
//   {"a":"b"}   A word that does not begin with a quote ends at white space. All its bytes count.
//   "a\tb"      A word in double quotes is a Go string literal. It ends at its closing quote.
//   'a\tb'      A word in single quotes has no escapes. It ends at its closing quote.
//
// etcdctl drops a quote that is not closed, and replaces bytes in double quotes that are not UTF-8. Both are
// errors here.
//
// Scripts for our earlier releases also quote parts of a word, as in a shell. etcdctl refuses such an option,
// and splits such a key into a range. Here they are one word: --lease="7b", "app/"old, app/"my key". Pure.
#pragma once

#include <CLI/CLI.hpp>
#include <string_view>

#include "client/cli/text.h"
#include "raft/base/status.h"

namespace rallypoint::client::cli {

/// Removes the white space of Unicode from both ends, as Go's strings.TrimSpace does.
std::string_view trimmed_line(std::string_view text);

/// Removes a Go string literal from the front of `rest`, which must begin with " or `, and returns its value.
Result<std::string> take_literal(std::string_view& rest);

enum class QuotedParts : uint8_t {
  kJoined,
  kAsInEtcdctl,  ///< Only the parts of an option are joined.
};
Result<Words> request_words(std::string_view line, QuotedParts parts = QuotedParts::kJoined);

/// True if a word begins with a quote such as U+201C, which editors put in place of " and '.
bool has_typographic_quote(std::string_view line);

struct RequestArguments {
  Words before_dashes;  ///< Without the options.
  Words after_dashes;   ///< The words after "--".
};
/// Sets the options that `app` declares from the words after the first one. Fails on any other option.
Result<RequestArguments> parse_request_options(CLI::App& app, const Words& words);

}  // namespace rallypoint::client::cli
