// Quotes the words of the commands that we print as advice. A path, a name or a URL may hold spaces or a
// shell's operators, and people paste such advice into a shell, often as root. Pure.
#pragma once

#include <string>
#include <string_view>

namespace rallypoint {

/// Returns a text that a POSIX shell reads as exactly this one word. A plain word stays as it is, and only a
/// word with hidden characters needs the $'...' of bash and zsh.
std::string shell_word(std::string_view word);

}  // namespace rallypoint
