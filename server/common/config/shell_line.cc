#include "server/common/config/shell_line.h"

#include <algorithm>
#include <cctype>
#include <optional>
#include <utility>

#include "raft/base/option_text.h"
#include "server/common/config/image_defaults.h"

namespace rallypoint::server {
namespace {

/// Returns the length of the variable's name with which `text` begins.
size_t length_of_shell_name(std::string_view text) {
  if (text.empty() || std::isdigit(static_cast<unsigned char>(text[0])) != 0) return 0;
  const auto end = std::ranges::find_if_not(
      text, [](char c) { return c == '_' || std::isalnum(static_cast<unsigned char>(c)) != 0; });
  return static_cast<size_t>(end - text.begin());
}

/// True if `rest` has nothing but redirections to /dev/null, `|| exit 1`, `|| false` and a semicolon.
bool is_dropped_ending(std::string_view rest) {
  std::string text(rest);
  std::erase_if(text, [](char c) { return c == ' ' || c == '\t'; });
  if (text.ends_with(';')) text.pop_back();
  if (text.ends_with("||exit1") || text.ends_with("||false")) text.erase(text.rfind("||"));
  for (const std::string_view part : {"&>/dev/null", "2>/dev/null", "1>/dev/null", ">/dev/null", "2>&1"})
    if (const size_t at = text.find(part); at != std::string::npos) text.erase(at, part.size());
  return text.empty();
}

class ShellLineReader {
 public:
  ShellLineReader(std::string_view line, const std::vector<std::string>& environment)
      : rest_(option_text::trim(line)), environment_(environment) {}

  Result<ShellLine> read() {
    while (!rest_.empty()) {
      if (quote_ == 0 && (!word_ || is_one_of(rest_[0], "|>;")) && is_dropped_ending(rest_)) break;
      if (quote_ == 0 && skip_export()) continue;
      if (!word_ && line_.words.empty()) {
        const size_t length = length_of_shell_name(rest_);
        is_assignment_ = length != 0 && rest_.substr(length).starts_with('=');
      }
      RALLY_RETURN_IF_ERROR(read_character());
    }
    if (quote_ != 0) return Status::invalid_argument("it has an open quote");
    if (is_exporting_) return Status::invalid_argument("it has no command after `export`");
    end_word();
    if (!line_.words.empty() && line_.words[0] == "exec") line_.words.erase(line_.words.begin());
    if (line_.words.empty()) return Status::invalid_argument("it has no command");
    return line_;
  }

 private:
  /// `export A=1 && command` has the effect of `A=1 command`, and the command's words can use $A.
  bool skip_export() {
    if (!line_.words.empty()) return false;
    if (!word_ && rest_.starts_with("export ")) {
      rest_.remove_prefix(std::string_view("export ").size());
      return is_exporting_ = true;
    }
    const size_t separator = rest_.starts_with("&&") ? 2 : rest_.starts_with(';') ? 1 : 0;
    if (!is_exporting_ || separator == 0 || (word_ && !is_assignment_)) return false;
    end_word();
    environment_.insert(environment_.begin(), line_.assignments.rbegin(), line_.assignments.rend());
    rest_.remove_prefix(separator);
    is_exporting_ = false;
    return true;
  }

  Status read_character() {
    const char c = take();
    if (c == quote_) {
      quote_ = 0;
    } else if (quote_ == '\'') {
      append(c);
    } else if (c == '\\' && !rest_.empty() && (quote_ == 0 || is_one_of(rest_[0], "$`\"\\\n"))) {
      if (const char escaped = take(); escaped != '\n') append(escaped);
    } else if (c == '$') {
      return expand_variable();
    } else if (c == '`' || (quote_ == 0 && (is_one_of(c, "|&;<>()\n") || (c == '#' && !word_)))) {
      return Status::invalid_argument(c == '\n' ? "it has several lines" : std::string("it uses ") + c);
    } else if (quote_ == 0 && is_one_of(c, "\"'")) {
      quote_ = c;
      if (!word_) word_.emplace();
    } else if (quote_ == 0 && is_one_of(c, " \t")) {
      end_word();
    } else {
      append(c);
    }
    return Status::ok();
  }

  Status expand_variable() {
    const size_t braces = rest_.starts_with('{') ? 1 : 0;
    const size_t length = length_of_shell_name(rest_.substr(braces));
    if (length == 0 || (braces != 0 && !rest_.substr(1 + length).starts_with('}')))
      return Status::invalid_argument("it uses $ in another form than $NAME or ${NAME}");
    for (const char c : value_of_variable(environment_, rest_.substr(braces, length)))
      if (quote_ == 0 && !is_assignment_ && is_one_of(c, " \t\n"))
        end_word();
      else
        append(c);
    rest_.remove_prefix(length + 2 * braces);
    return Status::ok();
  }

  static bool is_one_of(char c, std::string_view all) { return all.find(c) != std::string_view::npos; }

  char take() {
    const char c = rest_[0];
    rest_.remove_prefix(1);
    return c;
  }

  void append(char c) { (word_ ? *word_ : word_.emplace()) += c; }

  void end_word() {
    if (word_) (is_assignment_ ? line_.assignments : line_.words).push_back(*std::exchange(word_, {}));
  }

  std::string_view rest_;
  std::vector<std::string> environment_;
  ShellLine line_;
  std::optional<std::string> word_;  ///< It is unset between words.
  bool is_assignment_ = false;
  bool is_exporting_ = false;
  char quote_ = 0;  ///< The open quote, or 0.
};

}  // namespace

Result<ShellLine> parse_shell_line(std::string_view line, const std::vector<std::string>& environment) {
  return ShellLineReader(line, environment).read();
}

}  // namespace rallypoint::server
