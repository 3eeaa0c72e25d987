#include "client/cli/text.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <charconv>
#include <cmath>
#include <utility>

#include "raft/base/quantity.h"
#include "raft/base/spelling.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

template <class Int>
std::optional<Int> to_number(std::string_view text, int base) {
  Int number{};
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number, base);
  if (text.empty() || error != std::errc() || end != text.data() + text.size()) return std::nullopt;
  return number;
}

size_t utf8_length(std::string_view bytes) { return first_character(bytes).length; }

bool starts_character(char byte) { return (static_cast<unsigned char>(byte) & 0xC0) != 0x80; }

/// digits with at most `places` behind the point, no zeros at the end.
std::string fraction(int64_t number, int64_t unit) {
  std::string text = std::to_string(number / unit);
  if (int64_t rest = number % unit; rest != 0) {
    std::string digits = std::to_string(unit + rest).substr(1);
    digits.erase(digits.find_last_not_of('0') + 1);
    text += '.' + digits;
  }
  return text;
}

std::optional<char> simple_escape(char c) {
  switch (c) {
    case 'n': return '\n';
    case 't': return '\t';
    case 'r': return '\r';
    case 'a': return '\a';
    case 'b': return '\b';
    case 'f': return '\f';
    case 'v': return '\v';
    case '\\': return '\\';
    case '"': return '"';
    default: return std::nullopt;
  }
}

void append_utf8(std::string& out, uint32_t point) {
  if (point < 0x80) {
    out += static_cast<char>(point);
  } else if (point < 0x800) {
    out += static_cast<char>(0xC0 | point >> 6);
    out += static_cast<char>(0x80 | (point & 0x3F));
  } else if (point < 0x10000) {
    out += static_cast<char>(0xE0 | point >> 12);
    out += static_cast<char>(0x80 | (point >> 6 & 0x3F));
    out += static_cast<char>(0x80 | (point & 0x3F));
  } else {
    out += static_cast<char>(0xF0 | point >> 18);
    out += static_cast<char>(0x80 | (point >> 12 & 0x3F));
    out += static_cast<char>(0x80 | (point >> 6 & 0x3F));
    out += static_cast<char>(0x80 | (point & 0x3F));
  }
}

/// After a backslash; moves `rest` behind it. False = no escape of Go's.
bool take_escape(std::string_view& rest, std::string& out) {
  if (rest.empty()) return false;
  const char kind = rest[0];
  if (const auto simple = simple_escape(kind)) {
    out += *simple;
    rest.remove_prefix(1);
    return true;
  }
  const bool octal = kind >= '0' && kind <= '7';
  const size_t digits = kind == 'x' ? 2 : kind == 'u' ? 4 : kind == 'U' ? 8 : octal ? 3 : 0;
  const size_t from = octal ? 0 : 1;
  if (digits == 0 || rest.size() < from + digits) return false;
  const auto number = to_number<uint32_t>(rest.substr(from, digits), octal ? 8 : 16);
  if (!number || *number > (digits <= 3 ? 0xFFu : 0x10FFFFu) || (*number >= 0xD800 && *number <= 0xDFFF)) return false;
  if (kind == 'u' || kind == 'U') append_utf8(out, *number);
  else out += static_cast<char>(*number);
  rest.remove_prefix(from + digits);
  return true;
}

}  // namespace

std::optional<int64_t> to_int64(std::string_view text) { return to_number<int64_t>(text, 10); }
std::optional<uint64_t> to_uint64(std::string_view text, int base) { return to_number<uint64_t>(text, base); }
std::optional<int64_t> to_lease_id(std::string_view text) {
  if (text.starts_with("0x")) text.remove_prefix(2);
  // lease_id() writes a negative id without a sign.
  if (const auto bits = to_number<uint64_t>(text, 16)) return static_cast<int64_t>(*bits);
  return to_number<int64_t>(text, 16);
}
std::string lease_id(int64_t id) { return fmt::format("{:016x}", static_cast<uint64_t>(id)); }
std::string member_id(uint64_t id) { return fmt::format("{:x}", id); }

std::string with_hex_member_id(std::string text) {
  constexpr std::string_view kLabel = "memberID:";
  if (!text.starts_with(kLabel)) return text;
  const size_t digits = std::min(text.find(' '), text.size()) - kLabel.size();
  if (const auto id = to_uint64(std::string_view(text).substr(kLabel.size(), digits))) text.replace(kLabel.size(), digits, member_id(*id));
  return text;
}

std::optional<Duration> to_duration(std::string_view text) {
  const auto time = quantity::parse_time(text);
  return time && time->us >= 0 ? time : std::nullopt;
}

std::string duration_text(int64_t ns) {
  if (ns == 0) return "0s";
  if (ns < 1000) return std::to_string(ns) + "ns";
  if (ns < 1'000'000) return fraction(ns, 1000) + "µs";
  if (ns < 1'000'000'000) return fraction(ns, 1'000'000) + "ms";
  std::string text;
  const int64_t minute = 60'000'000'000, hour = 60 * minute;
  if (ns >= hour) text += std::to_string(ns / hour) + "h";
  if (ns >= minute) text += std::to_string(ns % hour / minute) + "m";
  return text + fraction(ns % minute, 1'000'000'000) + "s";
}

std::string rough_time(int64_t us) {
  const double seconds = static_cast<double>(us) / 1e6;
  if (seconds < 99.95) return fmt::format("{:.1f} s", seconds);
  if (seconds < 100 * 60) return fmt::format("{:.0f} min", seconds / 60);
  if (seconds < 72 * 3600) return fmt::format("{:.0f} h", seconds / 3600);
  return fmt::format("{:.0f} d", seconds / 86400);
}

bool is_utf8(std::string_view bytes) {
  for (size_t length = 0; !bytes.empty(); bytes.remove_prefix(length))
    if ((length = utf8_length(bytes)) == 0) return false;
  return true;
}

std::string go_quoted(std::string_view bytes) {
  std::string out = "\"";
  while (!bytes.empty()) {
    const size_t length = utf8_length(bytes);
    const char c = bytes[0];
    if (const char32_t point = first_character(bytes).point; length > 1 && is_hidden_character(point)) {
      out += point > 0xFFFF ? fmt::format("\\U{:08x}", uint32_t{point}) : fmt::format("\\u{:04x}", uint32_t{point});
    } else if (length > 1) {
      out += bytes.substr(0, length);
    } else if (length == 0) {
      out += fmt::format("\\x{:02x}", static_cast<unsigned char>(c));
    } else if (c == '"' || c == '\\') {
      out += '\\';
      out += c;
    } else if (c >= ' ' && c != 0x7F) {
      out += c;
    } else {
      static constexpr std::string_view kCodes = "\a\b\f\n\r\t\v", kNames = "abfnrtv";
      const size_t at = kCodes.find(c);
      if (c != '\0' && at != std::string_view::npos) out += fmt::format("\\{}", kNames[at]);
      else out += fmt::format("\\x{:02x}", static_cast<unsigned char>(c));
    }
    bytes.remove_prefix(std::max<size_t>(length, 1));
  }
  return out + '"';
}

std::string hex_escaped(std::string_view bytes) {
  std::string out;
  for (const char c : bytes) out += fmt::format("\\x{:02x}", static_cast<unsigned char>(c));
  return out;
}

std::string shown(std::string_view bytes, size_t width, Compat compat) {
  std::string text = go_quoted(bytes);
  text = text.substr(1, text.size() - 2);
  // No quotes surround the text, so those in it need no escape. Each one follows its own backslash.
  size_t kept = 0;
  for (const char letter : text) text[letter == '"' && compat > Compat::k0_2 ? kept - 1 : kept++] = letter;
  text.resize(kept);
  if (width_of(text) <= width) return text;
  size_t end = 0;
  for (size_t columns = 0; columns + 1 < width; ++columns) end += std::max<size_t>(utf8_length(std::string_view(text).substr(end)), 1);
  return text.substr(0, end) + "…";
}

std::string printable(std::string text) {
  for (char& c : text)
    if ((static_cast<unsigned char>(c) < ' ' && c != '\n') || c == 0x7F) c = '?';
  return text;
}

std::string size_text(uint64_t bytes) {
  if (bytes < 10) return fmt::format("{} B", bytes);
  static constexpr std::array<const char*, 7> kUnits = {"B", "kB", "MB", "GB", "TB", "PB", "EB"};
  double value = static_cast<double>(bytes);
  size_t unit = 0;
  for (; value >= 1000 && unit + 1 < kUnits.size(); ++unit) value /= 1000;
  value = std::floor(value * 10 + 0.5) / 10;
  return value < 10 ? fmt::format("{:.1f} {}", value, kUnits[unit]) : fmt::format("{:.0f} {}", value, kUnits[unit]);
}

std::optional<std::string> unquoted(std::string_view literal) {
  if (literal.size() < 2 || literal.front() != literal.back()) return std::nullopt;
  const char quote = literal.front();
  std::string_view rest = literal.substr(1, literal.size() - 2);
  if (quote == '`') return rest.find('`') == std::string_view::npos ? std::optional(std::string(rest)) : std::nullopt;
  if (quote != '"') return std::nullopt;
  std::string out;
  while (!rest.empty()) {
    const char c = rest[0];
    rest.remove_prefix(1);
    if (c == quote) return std::nullopt;
    if (c != '\\') out += c;
    else if (!take_escape(rest, out)) return std::nullopt;
  }
  return out;
}

std::optional<std::vector<std::string>> split_words(std::string_view line) {
  std::vector<std::string> words;
  std::string word;
  bool in_word = false;
  while (!line.empty()) {
    const char c = line[0];
    if (c == ' ' || c == '\t' || c == '\r' || c == '\n') {
      if (in_word) words.push_back(std::move(word));
      word.clear();
      in_word = false;
      line.remove_prefix(1);
      continue;
    }
    in_word = true;
    if (c == '"') {
      size_t end = 1;
      while (end < line.size() && line[end] != '"') end += line[end] == '\\' ? 2 : 1;
      if (end >= line.size()) return std::nullopt;
      const auto inner = unquoted(line.substr(0, end + 1));
      if (!inner) return std::nullopt;
      word += *inner;
      line.remove_prefix(end + 1);
    } else if (c == '\'') {
      const size_t end = line.find('\'', 1);
      if (end == std::string_view::npos) return std::nullopt;
      word += line.substr(1, end - 1);
      line.remove_prefix(end + 1);
    } else {
      word += c;
      line.remove_prefix(1);
    }
  }
  if (in_word) words.push_back(std::move(word));
  return words;
}

std::string nearest(std::string_view word, const std::vector<std::string>& known) {
  std::string best;
  size_t best_distance = 1 + word.size() / 3;
  for (const std::string& candidate : known) {
    const size_t d = word.size() >= 3 && candidate.starts_with(word) ? 1 : spelling::edit_distance(word, candidate);
    if (d > best_distance || (d == best_distance && !best.empty())) continue;
    best = candidate;
    best_distance = d;
  }
  return best;
}

std::string upper(std::string text) {
  for (char& c : text) c = static_cast<char>(std::toupper(static_cast<unsigned char>(c)));
  return text;
}

bool split_user(std::string& user, std::string& password) {
  const size_t colon = user.find(':');
  if (colon == std::string::npos) return false;
  password = user.substr(colon + 1);
  user.resize(colon);
  return true;
}

size_t width_of(std::string_view text) {
  return static_cast<size_t>(std::count_if(text.begin(), text.end(), starts_character));
}

std::string_view truncated(std::string_view line, size_t width) {
  size_t used = 0;
  for (size_t i = 0; width != 0 && i < line.size(); ++i)
    if (starts_character(line[i]) && ++used > width) return line.substr(0, i);
  return line;
}

Words wrap_lines(std::string_view text, size_t width) {
  Words lines;
  while (!text.empty()) {
    const std::string_view paragraph = text.substr(0, text.find('\n'));
    size_t end = truncated(paragraph, width).size();
    if (const size_t blank = paragraph.rfind(' ', end); end < paragraph.size() && blank != 0) end = std::min(end, blank);
    lines.emplace_back(text.substr(0, end));
    text.remove_prefix(end);
    if (text.starts_with(' ') || text.starts_with('\n')) text.remove_prefix(1);
  }
  return lines;
}

}  // namespace rallypoint::client::cli
