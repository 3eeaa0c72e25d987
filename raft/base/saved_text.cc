#include "raft/base/saved_text.h"

#include <algorithm>
#include <boost/locale/encoding_utf.hpp>
#include <cstdint>
#include <vector>

namespace rallypoint::saved_text {
namespace {

constexpr std::string_view kUtf8Mark = "\xEF\xBB\xBF";

std::string_view without_spaces(std::string_view line) {
  constexpr std::string_view kSpaces[] = {" ", "\t", "\u00a0", "\u200b", kUtf8Mark};
  for (size_t before = 0; before != line.size();) {
    before = line.size();
    for (const std::string_view space : kSpaces) {
      if (line.starts_with(space)) line.remove_prefix(space.size());
      if (line.ends_with(space)) line.remove_suffix(space.size());
    }
  }
  return line;
}

bool has_comment_mark(std::string_view line) {
  return line.starts_with('#') || line.starts_with("//") || line.starts_with(';');
}

/// A generated password may begin with a comment mark, but it is one word.
bool is_comment(std::string_view line) {
  return has_comment_mark(line) && (line.find_first_of(" \t") != std::string_view::npos ||
                                    line.find_first_not_of("#/;-=") == std::string_view::npos);
}

struct ContentLine {
  size_t number = 0;
  std::string text;
};

std::vector<ContentLine> content_lines(std::string_view content) {
  const std::string text = to_utf8(content);
  std::vector<ContentLine> lines;
  for (size_t at = 0, number = 1; at < text.size(); ++number) {
    const size_t end = std::min(text.find_first_of("\r\n", at), text.size());
    const std::string_view line = without_spaces(std::string_view(text).substr(at, end - at));
    if (!line.empty() && !is_comment(line)) lines.push_back({number, std::string(line)});
    at = end + (text.compare(end, 2, "\r\n") == 0 ? 2 : 1);
  }
  return lines;
}

}  // namespace

std::string to_utf8(std::string_view text) {
  if (!text.starts_with("\xff\xfe") && !text.starts_with("\xfe\xff")) return std::string(text);
  const size_t high = text[0] == '\xff' ? 1 : 0;
  std::u16string units;
  for (size_t at = 0; at + 1 < text.size(); at += 2)
    units += static_cast<char16_t>(static_cast<uint8_t>(text[at + high]) << 8 |
                                   static_cast<uint8_t>(text[at + 1 - high]));
  return boost::locale::conv::utf_to_utf<char>(units);
}

Result<std::string> find_password(std::string_view content) {
  const std::vector<ContentLine> lines = content_lines(content);
  if (lines.empty())
    return Status::invalid_argument(
        "the file has no password, only blank lines or comments; write one into it");
  const auto& [number, text] = lines.front();
  const auto unclear = [line = std::to_string(number)](const std::string& why) {
    return Status::invalid_argument("line " + line + " " + why);
  };
  if (text.find('\0') != std::string::npos)
    return unclear("contains a NUL byte; save the file as UTF-8 text");
  if (has_comment_mark(text) && lines.size() > 1)
    return unclear("may be a comment or the password; leave only the password in the file");
  if (text.find(" # ") != std::string::npos || text.find("\t# ") != std::string::npos)
    return unclear("may end with a comment; leave only the password in the file");
  return text;
}

std::string literal_first_line(std::string_view content) {
  content = content.substr(0, content.find('\n'));
  if (content.starts_with(kUtf8Mark)) content.remove_prefix(kUtf8Mark.size());
  if (content.ends_with('\r')) content.remove_suffix(1);
  return std::string(content);
}

bool has_only_comments(std::string_view content) {
  const auto is_text = [](char c) { return (c >= ' ' && c <= '~') || c == '\t' || c == '\r' || c == '\n'; };
  return content.find_first_of("#/;") != std::string_view::npos && std::ranges::all_of(content, is_text) &&
         content_lines(content).empty();
}

}  // namespace rallypoint::saved_text
