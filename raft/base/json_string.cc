#include "raft/base/json_string.h"

#include <array>
#include <cstdint>
#include <cstring>

#include "raft/base/visible_text.h"

namespace rallypoint {
namespace {

constexpr bool is_plain_json(uint8_t c) {
  return c >= 0x20 && c < 0x80 && c != '"' && c != '\\' && c != '<' && c != '>' && c != '&';
}

constexpr auto kPlain = [] {
  std::array<bool, 256> table{};
  for (size_t c = 0; c < table.size(); ++c) table[c] = is_plain_json(static_cast<uint8_t>(c));
  return table;
}();

/// How many bytes at the front stand for themselves. Eight at a time: for each byte of `word`, the top bit of
/// `special` says that it is below 0x20, above 0x7f, or one of the five that are escaped (a byte above a
/// special one may be flagged too, which only ends the run of eight).
size_t plain_run(std::string_view text) {
  constexpr uint64_t kOnes = 0x0101010101010101;
  constexpr uint64_t kTops = 0x8080808080808080;
  const auto has_zero = [](uint64_t word) { return (word - kOnes) & ~word; };
  size_t run = 0;
  for (; run + 8 <= text.size(); run += 8) {
    uint64_t word;
    std::memcpy(&word, text.data() + run, sizeof word);
    uint64_t special = word | ((word - kOnes * 0x20) & ~word);
    for (const char c : {'"', '\\', '<', '>', '&'})
      special |= has_zero(word ^ (kOnes * static_cast<uint64_t>(c)));
    if (special & kTops) break;
  }
  while (run < text.size() && kPlain[static_cast<uint8_t>(text[run])]) ++run;
  return run;
}

void append_json_escape(std::string& out, uint8_t c) {
  switch (c) {
    case '"':
      out += "\\\"";
      return;
    case '\\':
      out += "\\\\";
      return;
    case '\n':
      out += "\\n";
      return;
    case '\r':
      out += "\\r";
      return;
    case '\t':
      out += "\\t";
      return;
    default:
      break;
  }
  constexpr char kHex[] = "0123456789abcdef";
  out += "\\u00";
  out += kHex[c >> 4];
  out += kHex[c & 15];
}

}  // namespace

void append_json_string(std::string& out, std::string_view text) {
  out += '"';
  while (!text.empty()) {
    const size_t run = plain_run(text);
    out.append(text.substr(0, run));
    text.remove_prefix(run);
    if (text.empty()) break;

    const auto c = static_cast<uint8_t>(text[0]);
    const size_t length = first_character(text).length;
    if (length == 1) {
      append_json_escape(out, c);
    } else if (length == 0) {
      out += "\\ufffd";
    } else if (text.starts_with("\xe2\x80\xa8")) {
      out += "\\u2028";
    } else if (text.starts_with("\xe2\x80\xa9")) {
      out += "\\u2029";
    } else {
      out.append(text.substr(0, length));
    }
    text.remove_prefix(length == 0 ? 1 : length);
  }
  out += '"';
}

std::string json_quoted(std::string_view text) {
  std::string out;
  append_json_string(out, text);
  return out;
}

}  // namespace rallypoint
