#include "client/cli/request_line.h"

#include <algorithm>
#include <array>

#include "client/cli/options.h"

namespace rallypoint::client::cli {
namespace {

/// A line with more words is refused. Each word takes far more memory and time than its bytes.
constexpr size_t kRequestWordsMax = 1000;

/// These separate words. The vertical tab and the spaces beyond ASCII do not.
constexpr std::string_view kWordSeparators = " \t\n\f\r";

constexpr auto kUnicodeSpaces = std::to_array<std::string_view>(
    {" ",      "\t",     "\n",     "\v",     "\f",     "\r",     "\xC2\x85", "\u00A0", "\u1680",
     "\u2000", "\u2001", "\u2002", "\u2003", "\u2004", "\u2005", "\u2006",   "\u2007", "\u2008",
     "\u2009", "\u200A", "\u2028", "\u2029", "\u202F", "\u205F", "\u3000"});

Status unclosed_quote() {
  return Status::invalid_argument("a quote is not closed");
}

constexpr auto kTypographicQuotes = std::to_array<std::string_view>(
    {"\u201C", "\u201D", "\u201E", "\u2018", "\u2019", "\u201A", "\u00AB", "\u00BB", "\uFF02"});

bool begins_with_quote(std::string_view text) {
  return text.starts_with('"') || text.starts_with('\'');
}

size_t length_up_to_separator(std::string_view text) {
  return std::min(text.find_first_of(kWordSeparators), text.size());
}

Result<std::string> take_quoted(std::string_view& rest) {
  if (rest.starts_with('"')) return take_literal(rest);
  const size_t end = rest.find('\'', 1);
  if (end == std::string_view::npos) return unclosed_quote();
  std::string text(rest.substr(1, end - 1));
  rest.remove_prefix(end + 1);
  return text;
}

/// Takes a word as a shell does: it ends at white space outside of quotes, and loses its quotes.
Result<std::string> take_joined(std::string_view& rest) {
  std::string word;
  while (!rest.empty() && kWordSeparators.find(rest.front()) == std::string_view::npos) {
    if (begins_with_quote(rest)) {
      const Result<std::string> part = take_quoted(rest);
      if (!part.is_ok()) return part.status();
      word += *part;
    } else {
      word += rest.front();
      rest.remove_prefix(1);
    }
  }
  return word;
}

/// True if quotes within the first word hold white space.
bool has_quoted_space(std::string_view text) {
  std::string_view rest = text;
  return take_joined(rest).is_ok() && text.size() - rest.size() > length_up_to_separator(text);
}

Result<std::string> take_word(std::string_view& rest, QuotedParts parts) {
  if (begins_with_quote(rest)) return parts == QuotedParts::kJoined ? take_joined(rest) : take_quoted(rest);
  if (parts == QuotedParts::kJoined && has_quoted_space(rest)) {
    // Joining would remove the quotes of JSON.
    if (rest.starts_with('{') || rest.starts_with('['))
      return Status::invalid_argument("JSON with white space must be in single quotes");
    return take_joined(rest);
  }
  std::string word(rest.substr(0, length_up_to_separator(rest)));
  rest.remove_prefix(word.size());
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

Result<Words> request_words(std::string_view line, QuotedParts parts) {
  Words words;
  bool takes_options = true;
  for (size_t start = 0; (start = line.find_first_not_of(kWordSeparators)) != std::string_view::npos;) {
    if (words.size() == kRequestWordsMax)
      return Status::invalid_argument("the line has more than 1000 words");
    line.remove_prefix(start);
    Result<std::string> word =
        takes_options && line.starts_with('-') ? take_joined(line) : take_word(line, parts);
    if (!word.is_ok()) return word.status();
    if (*word == "--") takes_options = false;
    words.push_back(std::move(*word));
  }
  return words;
}

bool has_typographic_quote(std::string_view line) {
  constexpr std::string_view kBeforeWord = " \t(=<>";
  for (bool begins_word = true; !line.empty();) {
    if (begins_with_quote(line) && take_quoted(line).is_ok()) continue;
    if (line.starts_with('`') && take_literal(line).is_ok()) continue;
    const auto stands_here = [&](std::string_view quote) { return line.starts_with(quote); };
    if (begins_word && std::ranges::any_of(kTypographicQuotes, stands_here)) return true;
    begins_word = line.substr(0, 1).find_first_of(kBeforeWord) == 0;
    line.remove_prefix(std::min<size_t>(line.size(), 1));
  }
  return false;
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
