#include "client/cli/size_input.h"

#include <cmath>
#include <cstdlib>
#include <regex>
#include <string>

#include "client/cli/text.h"

namespace rallypoint::client::cli {

std::optional<int64_t> to_size(std::string_view text) {
  constexpr size_t kTextBytesMax = 64;  // std::regex needs stack for each character.
  static const std::regex form(
      R"(\s*((?:\d{1,3}(?:[,_]\d{3})+|\d+)(?:\.\d*)?|\.\d+)(E\+?\d+)?\s*(?:([KMGT])(I?))?(?:B|BYTES?)?\s*)");
  const std::string upper_text = upper(std::string(text));
  std::smatch parts;
  if (text.size() > kTextBytesMax || !std::regex_match(upper_text, parts, form)) return std::nullopt;
  std::string number = parts.str(1) + parts.str(2);
  std::erase_if(number, [](char c) { return c == ',' || c == '_'; });
  const size_t power = parts[3].matched ? std::string_view("KMGT").find(parts.str(3)) + 1 : 0;
  const double size = std::strtod(number.c_str(), nullptr) *
                      std::pow(parts.length(4) == 0 ? 1000.0 : 1024.0, static_cast<double>(power));
  if (size > 0x1p62) return std::nullopt;
  return std::llround(size);
}

}  // namespace rallypoint::client::cli
