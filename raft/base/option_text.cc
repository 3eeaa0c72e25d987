#include "raft/base/option_text.h"

#include <algorithm>
#include <charconv>

namespace rallypoint::option_text {
namespace {

/// Removes a leading sign, and returns true if it was a minus.
bool take_sign(std::string_view& text) {
  const bool is_negative = text.starts_with('-');
  if (is_negative || text.starts_with('+')) text.remove_prefix(1);
  return is_negative;
}

std::optional<uint64_t> parse_magnitude(std::string_view text) {
  if (text.starts_with('_') || text.ends_with('_') || text.find("__") != std::string_view::npos)
    return std::nullopt;
  std::string digits = to_lower(text);
  int base = 10;
  if (digits.starts_with("0x")) base = 16;
  if (digits.starts_with("0o")) base = 8;
  if (digits.starts_with("0b")) base = 2;
  if (base != 10) digits.erase(0, 2);
  std::erase(digits, '_');
  uint64_t number = 0;
  const char* end = digits.data() + digits.size();
  const auto [stop, error] = std::from_chars(digits.data(), end, number, base);
  if (error != std::errc() || stop != end) return std::nullopt;
  return number;
}

}  // namespace

std::string_view trim(std::string_view text) {
  constexpr std::string_view kSpace = " \t\r\n";
  text.remove_prefix(std::min(text.find_first_not_of(kSpace), text.size()));
  return text.substr(0, text.find_last_not_of(kSpace) + 1);
}

std::string to_lower(std::string_view text) {
  std::string lower(text);
  for (char& c : lower)
    if (c >= 'A' && c <= 'Z') c = static_cast<char>(c - 'A' + 'a');
  return lower;
}

std::vector<std::string> split_list(std::string_view text) {
  std::vector<std::string> items;
  for (size_t from = 0; from < text.size();) {
    const size_t comma = std::min(text.find(',', from), text.size());
    if (const std::string_view item = trim(text.substr(from, comma - from)); !item.empty())
      items.emplace_back(item);
    from = comma + 1;
  }
  return items;
}

std::optional<uint64_t> parse_unsigned(std::string_view text) {
  text = trim(text);
  if (take_sign(text)) return std::nullopt;
  return parse_magnitude(text);
}

std::optional<int64_t> parse_signed(std::string_view text) {
  text = trim(text);
  const bool is_negative = take_sign(text);
  const auto magnitude = parse_magnitude(text);
  if (!magnitude || *magnitude > uint64_t{INT64_MAX} + (is_negative ? 1 : 0)) return std::nullopt;
  return static_cast<int64_t>(is_negative ? 0 - *magnitude : *magnitude);
}

std::optional<bool> parse_bool(std::string_view text) {
  const std::string word = to_lower(trim(text));
  for (const char* yes : {"true", "t", "1", "yes", "y", "on"})
    if (word == yes) return true;
  for (const char* no : {"false", "f", "0", "no", "n", "off"})
    if (word == no) return false;
  return std::nullopt;
}

std::optional<std::string> parse_unix_url(std::string_view text) {
  constexpr std::string_view kScheme = "unix:";
  if (to_lower(text.substr(0, kScheme.size())) != kScheme) return std::nullopt;
  text.remove_prefix(kScheme.size());
  if (parse_unsigned(text)) return std::nullopt;
  if (text.starts_with("//")) text.remove_prefix(2);
  return std::string(text);
}

}  // namespace rallypoint::option_text
