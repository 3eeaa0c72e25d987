// Makes the texts of other people safe to show. Names of nodes, jobs, users and keys may contain any bytes,
// and a terminal executes some of them: escape sequences change its screen, a line feed forges a line, and a
// direction mark reorders the text around it.
//
// Hidden are Unicode's categories Cc, Cf, Zl and Zp, as in the web console and the Python package. They
// become \n, \x1b or \u202e, and a byte that is not UTF-8 becomes \xNN. Backslashes stay, so a second pass
// changes nothing. Pure.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace rallypoint {

struct Utf8Character {
  char32_t point = 0;
  size_t length = 0;  ///< In bytes; 0 if the text does not begin with a valid character.
};

/// Requires a text that is not empty.
Utf8Character first_character(std::string_view bytes);
bool is_hidden_character(char32_t point);

/// For a name or a message. The result is one line.
std::string visible(std::string_view text);
/// For whole output. Line feeds, tabs and zero bytes stay, and valid JSON keeps its meaning.
std::string visible_lines(std::string_view text);

}  // namespace rallypoint
