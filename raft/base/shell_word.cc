#include "raft/base/shell_word.h"

#include <algorithm>
#include <cctype>

#include "raft/base/visible_text.h"

namespace rallypoint {

std::string shell_word(std::string_view word) {
  const auto is_plain = [](unsigned char c) {
    return std::isalnum(c) != 0 ||
           std::string_view("/_-.,:@").find(static_cast<char>(c)) != std::string::npos;
  };
  if (!word.empty() && std::ranges::all_of(word, is_plain)) return std::string(word);
  std::string text;
  if (visible(word) == word) {
    for (const char c : word) text += c == '\'' ? std::string("'\\''") : std::string(1, c);
    return "'" + text + "'";
  }
  constexpr std::string_view kDigits = "0123456789abcdef";
  for (const char c : word) {
    const auto byte = static_cast<unsigned char>(c);
    text +=
        is_plain(byte) ? std::string{c} : std::string{'\\', 'x', kDigits[byte >> 4U], kDigits[byte & 15U]};
  }
  return "$'" + text + "'";
}

}  // namespace rallypoint
