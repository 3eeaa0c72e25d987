// Cuts a text that becomes part of a row. The result is replicated, so it must never change. Pure.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace rallypoint::service {

/// At most `bytes_max` bytes of valid UTF-8. A text that was cut ends with "...".
[[nodiscard]] inline std::string shortened(std::string_view text, size_t bytes_max) {
  if (text.size() <= bytes_max) return std::string(text);
  size_t end = bytes_max - 3;
  while (end > 0 && (static_cast<unsigned char>(text[end]) & 0xC0) == 0x80) --end;
  return std::string(text.substr(0, end)) + "...";
}

}  // namespace rallypoint::service
