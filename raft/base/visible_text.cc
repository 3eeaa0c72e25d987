#include "raft/base/visible_text.h"

#include <algorithm>
#include <utility>

namespace rallypoint {
namespace {

/// The first and the last of each range, by Unicode 15.
constexpr std::pair<char32_t, char32_t> kHiddenCharacters[] = {
    {0x0, 0x1F},        {0x7F, 0x9F},       {0xAD, 0xAD},       {0x600, 0x605},     {0x61C, 0x61C},
    {0x6DD, 0x6DD},     {0x70F, 0x70F},     {0x890, 0x891},     {0x8E2, 0x8E2},     {0x180E, 0x180E},
    {0x200B, 0x200F},   {0x2028, 0x202E},   {0x2060, 0x2064},   {0x2066, 0x206F},   {0xFEFF, 0xFEFF},
    {0xFFF9, 0xFFFB},   {0x110BD, 0x110BD}, {0x110CD, 0x110CD}, {0x13430, 0x1343F}, {0x1BCA0, 0x1BCA3},
    {0x1D173, 0x1D17A}, {0xE0001, 0xE0001}, {0xE0020, 0xE007F}};

void append_hex_escape(std::string& out, char kind, char32_t number) {
  out.append({'\\', kind});
  for (int shift = kind == 'x' ? 4 : 12; shift >= 0; shift -= 4)
    out += "0123456789abcdef"[number >> shift & 15];
}

/// JSON has no \x, but its strings never contain the characters that get one.
void append_hidden_character(std::string& out, char32_t point) {
  if (point == '\n' || point == '\r' || point == '\t') {
    out += point == '\n' ? "\\n" : point == '\r' ? "\\r" : "\\t";
  } else if (point <= 0xFFFF) {
    append_hex_escape(out, point < ' ' ? 'x' : 'u', point);
  } else {
    append_hex_escape(out, 'u', 0xD800 + ((point - 0x10000) >> 10));
    append_hex_escape(out, 'u', 0xDC00 + (point & 0x3FF));
  }
}

std::string escape_hidden_characters(std::string_view text, bool keeps_lines) {
  const auto is_plain = [&](char c) {
    return (c >= ' ' && c <= '~') || (keeps_lines && (c == '\n' || c == '\t' || c == '\0'));
  };
  std::string out;
  out.reserve(text.size());
  while (!text.empty()) {
    const auto plain = static_cast<size_t>(std::ranges::find_if_not(text, is_plain) - text.begin());
    out += text.substr(0, plain);
    text.remove_prefix(plain);
    if (text.empty()) break;
    const Utf8Character character = first_character(text);
    if (character.length == 0)
      append_hex_escape(out, 'x', static_cast<unsigned char>(text[0]));
    else if (is_hidden_character(character.point))
      append_hidden_character(out, character.point);
    else
      out += text.substr(0, character.length);
    text.remove_prefix(std::max<size_t>(character.length, 1));
  }
  return out;
}

}  // namespace

Utf8Character first_character(std::string_view bytes) {
  const auto lead = static_cast<unsigned char>(bytes[0]);
  if (lead < 0x80) return {lead, 1};
  const size_t length = lead >= 0xF0 ? 4 : lead >= 0xE0 ? 3 : 2;
  if (lead < 0xC2 || lead > 0xF4 || length > bytes.size()) return {};
  char32_t point = lead & (0x7FU >> length);
  for (const char byte : bytes.substr(1, length - 1)) {
    if ((byte & 0xC0) != 0x80) return {};
    point = point << 6 | (byte & 0x3F);
  }
  const bool is_overlong = (length == 3 && point < 0x800) || (length == 4 && point < 0x10000);
  if (is_overlong || (point >= 0xD800 && point <= 0xDFFF) || point > 0x10FFFF) return {};
  return {point, length};
}

bool is_hidden_character(char32_t point) {
  return std::ranges::any_of(
      kHiddenCharacters, [&](const auto& range) { return range.first <= point && point <= range.second; });
}

std::string visible(std::string_view text) {
  return escape_hidden_characters(text, false);
}

std::string visible_lines(std::string_view text) {
  return escape_hidden_characters(text, true);
}

}  // namespace rallypoint
