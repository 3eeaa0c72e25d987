#include "client/cli/request_line.h"

#include <algorithm>
#include <array>

#include "client/cli/options.h"

namespace rallypoint::client::cli {
namespace {

/// These separate words. The vertical tab and the spaces beyond ASCII do not.
constexpr std::string_view kWordSeparators = " \t\n\f\r";

constexpr auto kUnicodeSpaces = std::to_array<std::string_view>(
    {" ",      "\t",     "\n",     "\v",     "\f",     "\r",     "\xC2\x85", "\u00A0", "\u1680",
     "\u2000", "\u2001", "\u2002", "\u2003", "\u2004", "\u2005", "\u2006",   "\u2007", "\u2008",
     "\u2009", "\u200A", "\u2028", "\u2029", "\u202F", "\u205F", "\u3000"});

Status unclosed_quote() {
  return Status::invalid_argument("a quote is not closed");
}

Result<std::string> take_word(std::string_view& rest) {
  if (rest.starts_with('"')) return take_literal(rest);
  const bool is_quoted = rest.starts_with('\'');
  const size_t end =
      is_quoted ? rest.find('\'', 1) : std::min(rest.find_first_of(kWordSeparators), rest.size());
  if (end == std::string_view::npos) return unclosed_quote();
  std::string word(is_quoted ? rest.substr(1, end - 1) : rest.substr(0, end));
  rest.remove_prefix(is_quoted ? end + 1 : end);
  return word;
}

}  // namespace

std::string_view trimmed_line(std::string_view text) {
  for (size_t before = 0; before != text.size();) {
    before = text.size();
    for (const std::string_view space : kUnicodeSpaces) {
      if (text.starts_with(space)) text.remove_prefix(space.size());
      if (text.ends_with(space)) text.remove_suffix(space.size());
    }
  }
  return text;
}

Result<std::string> take_literal(std::string_view& rest) {
  const char quote = rest.front();
  size_t end = 1;
  while (end < rest.size() && rest[end] != quote) end += rest[end] == '\\' && quote == '"' ? 2 : 1;
  if (end >= rest.size()) return unclosed_quote();
  const std::string_view literal = rest.substr(0, end + 1);
  rest.remove_prefix(literal.size());
  if (!is_utf8(literal))
    return Status::invalid_argument(
        "the text in quotes is not UTF-8; write other bytes as \\xNN in double quotes");
  if (auto value = unquoted(literal)) return std::move(*value);
  return Status::invalid_argument(std::string(literal) +
                                  " has an invalid escape; write \\\\ for a backslash");
}

Result<Words> request_words(std::string_view line) {
  Words words;
  for (size_t start = 0; (start = line.find_first_not_of(kWordSeparators)) != std::string_view::npos;) {
    line.remove_prefix(start);
    Result<std::string> word = take_word(line);
    if (!word.is_ok()) return word.status();
    words.push_back(std::move(*word));
  }
  return words;
}

Result<RequestArguments> parse_request_options(CLI::App& app, const Words& words) {
  app.set_help_flag();
  app.allow_extras();
  const auto dashes = std::find(words.begin() + 1, words.end(), "--");
  try {
    parse_words(app, {words.begin() + 1, dashes});
  } catch (const CLI::ParseError& error) {
    return Status::invalid_argument(error.what());
  }
  RequestArguments arguments{app.remaining(), {dashes == words.end() ? dashes : dashes + 1, words.end()}};
  for (const std::string& argument : arguments.before_dashes)
    if (argument.size() > 1 && argument[0] == '-')
      return Status::invalid_argument("unknown flag: " + argument);
  return arguments;
}

}  // namespace rallypoint::client::cli
