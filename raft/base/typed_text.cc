#include "raft/base/typed_text.h"

#include <algorithm>

#include "raft/base/option_text.h"

namespace rallypoint {
namespace {

constexpr std::string_view kQuoteMarks[] = {"\"", "'", "\u201c", "\u201d", "\u2018", "\u2019"};
/// Scripts and templates print these for a value that is not set.
constexpr std::string_view kUnsetValues[] = {"null",  "none",       "nil",  "undefined",
                                             "<nil>", "<no value>", "true", "false"};

bool can_begin_variable(char c) {
  return (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || c == '_';
}

/// Finds $HOME, ${HOME}, $(date), `date`, {{ .Values.path }} and %APPDATA%.
bool has_placeholder(std::string_view text) {
  for (size_t at = text.find('$'); at < text.size() - 1; at = text.find('$', at + 1))
    if (can_begin_variable(text[at + 1]) || text[at + 1] == '{' || text[at + 1] == '(') return true;
  const bool is_of_windows = text.starts_with('%') && text.find('%', 2) != std::string_view::npos;
  return is_of_windows || std::ranges::count(text, '`') >= 2 || text.find("{{") != std::string_view::npos;
}

}  // namespace

std::string doubt_about_text(std::string_view text) {
  if (text.empty()) return "";
  for (const std::string_view mark : kQuoteMarks)
    if (text.starts_with(mark) || text.ends_with(mark))
      return "has quotes that no shell has removed, so they are a part of the value; remove them";
  if (has_placeholder(text))
    return "has a variable that nothing has replaced; write the text that it stands for";
  if (text.starts_with("--")) return "looks like the next option, so the value is probably missing";
  return "";
}

std::string doubt_about_path(std::string_view path) {
  if (std::string doubt = doubt_about_text(path); !doubt.empty()) return doubt;
  if (path.starts_with('~'))
    return "begins with a ~ that no shell has replaced, so it is not in the home directory; write the full "
           "path";
  if (std::ranges::count(kUnsetValues, option_text::to_lower(path)) != 0)
    return "is used as a name in the current directory; give a path, or remove the option";
  if (path.find("://") != std::string_view::npos) return "is a URL, but it is used as a path; give a path";
  if (path != option_text::trim(path)) return "begins or ends with a space or a line break; remove that";
  return "";
}

}  // namespace rallypoint
