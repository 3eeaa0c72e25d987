#include "client/cli/completion.h"

#include <algorithm>
#include <map>
#include <sstream>

#include "client/cli/command_table.h"

namespace rallypoint::client::cli {
namespace {

constexpr std::string_view kBashScript = R"sh(_rallypoint() {
  local candidate rest
  COMPREPLY=()
  while read -r candidate rest; do
    # Bash replaces only the text after "=".
    [[ $COMP_WORDBREAKS == *=* ]] && candidate=${candidate#*=}
    COMPREPLY+=("$candidate")
  done < <("${1/#\~/$HOME}" __complete "${COMP_LINE:0:COMP_POINT}" 2>/dev/null)
}
complete -o default -F _rallypoint rallypoint
)sh";

constexpr std::string_view kZshScript = R"sh(#compdef rallypoint
_rallypoint() {
  local -a candidates
  candidates=(${(f)"$(${~words[1]} __complete "${words[1,CURRENT-1]} $PREFIX" 2>/dev/null)"})
  if (( $#candidates )); then
    candidates=(${${candidates%$'\t'}/$'\t'/:})
    _describe rallypoint candidates
  else
    compset -P '--*='
    _files
  fi
}
if [[ $funcstack[1] == _rallypoint ]]; then
  _rallypoint "$@"
else
  (( $+functions[compdef] )) || { autoload -U compinit && compinit }
  compdef _rallypoint rallypoint
fi
)sh";

constexpr std::string_view kFishScript = R"sh(function __rallypoint_complete
    set -l words (commandline -opc)
    set -l program (string replace -r '^~' $HOME -- $words[1])
    set -g __rallypoint_candidates ($program __complete (commandline -pc | string collect) 2>/dev/null)
    set -q __rallypoint_candidates[1]
end
complete -c rallypoint -f -n __rallypoint_complete -a '$__rallypoint_candidates'
)sh";

/// Maps a word to its description.
using Candidates = std::map<std::string, std::string>;

/// Returns the alternatives of "a|b|c", each after `prefix`. Other texts, such as "FILE", have none.
Candidates alternatives(const std::string& text, const std::string& prefix = {}) {
  Candidates found;
  if (text.find('|') == std::string::npos) return found;
  std::istringstream parts(text);
  for (std::string part; std::getline(parts, part, '|');) found.emplace(prefix + part, "");
  return found;
}

const CLI::Option* option_with_value(const CLI::App& app, const std::string& word) {
  const CLI::Option* option = word.starts_with('-') ? app.get_option_no_throw(word) : nullptr;
  return option != nullptr && option->get_items_expected_min() > 0 ? option : nullptr;
}

Candidates option_candidates(const CLI::App& app, const std::string& current) {
  if (const size_t equals = current.find('='); equals != std::string::npos) {
    const CLI::Option* option = option_with_value(app, current.substr(0, equals));
    return option == nullptr ? Candidates()
                             : alternatives(option->get_type_name(), current.substr(0, equals + 1));
  }
  Candidates found;
  for (const CLI::Option* option : app.get_options())
    if (!option->get_group().empty()) found["--" + option->get_lnames().front()] = option->get_description();
  return found;
}

Candidates command_candidates(const std::string& group) {
  Candidates found;
  if (group.empty()) found["help"] = "Lists the commands.";
  for (const std::string& word : next_words(group)) {
    const Command* command = find_command(group.empty() ? word : group + ' ' + word);
    found[word] = command != nullptr ? command->summary : "";
  }
  return found;
}

/// Completes an argument that the synopsis describes as <a|b|c>.
Candidates argument_candidates(const Command& command, const CLI::App& app, const Words& typed) {
  size_t position = 0;
  for (size_t i = 0; i < typed.size(); ++i) {
    if (option_with_value(app, typed[i]) != nullptr)
      ++i;
    else if (!typed[i].starts_with('-'))
      ++position;
  }
  const Words names = split_words(command.arguments).value_or(Words());
  return position < names.size() ? alternatives(names[position].substr(1, names[position].size() - 2))
                                 : Candidates();
}

Candidates find_candidates(const Words& typed, const std::string& current, const ProgramInfo& program) {
  const CommandLine line = take_command(typed);
  const Command* command = find_command(line.name);
  CLI::App app;
  GlobalOptions unused;
  declare_all_options(command != nullptr ? *command : Command{}, app, unused);
  if (const CLI::Option* option = typed.empty() ? nullptr : option_with_value(app, typed.back()))
    return alternatives(option->get_type_name());
  if (current.starts_with('-')) {
    Candidates found = option_candidates(app, current);
    const bool asks_member = line.name == "recover" || line.name == "retire" || line.name == "revive" ||
                             line.name == "undo-import";
    if (line.name.empty() || line.name == "snapshot restore" || line.name == "leave-out" ||
        line.name == "mark-directory" || asks_member)
      for (const std::string& name : program.server_options) found.emplace("--" + name, "");
    if (asks_member) found.emplace("--yes", "Do not ask.");
    if (line.name == "recover")
      found.insert({{"--drill", "Use a copy."}, {"--from", "Restore this backup."}});
    if (line.name == "mark-directory") found.emplace("--undo", "Remove the marker.");
    if (line.name == "retire") found.emplace("--cluster", "Only a member of this cluster.");
    return found;
  }
  if (command != nullptr) return argument_candidates(*command, app, line.rest);
  return without_global_options(line.rest).empty() ? command_candidates(line.name) : Candidates();
}

Outcome print_completion_script(Context& c) {
  const std::map<std::string, std::string_view> scripts = {
      {"bash", kBashScript}, {"zsh", kZshScript}, {"fish", kFishScript}};
  if (c.arguments.size() != 1 || !scripts.contains(c.arguments[0]))
    return Outcome::bad_arguments("completion takes one argument: bash, zsh or fish");
  c.out << scripts.at(c.arguments[0]);
  return {};
}

}  // namespace

void print_completions(const std::string& line, const ProgramInfo& program, std::ostream& out) {
  Words words = split_words(line).value_or(Words());
  if (line.ends_with(' ')) words.emplace_back();
  if (words.size() < 2) return;
  const Words typed(words.begin() + (words.size() > 2 && words[1] == "help" ? 2 : 1), words.end() - 1);
  if (std::find(typed.begin(), typed.end(), "--") != typed.end()) return;
  for (const auto& [word, description] : find_candidates(typed, words.back(), program))
    if (word.starts_with(words.back())) out << word << '\t' << description << '\n';
}

std::vector<Command> completion_commands() {
  return {{"completion", "<bash|zsh|fish>", "Prints a completion script for a shell.",
           "Add the line for your shell to its startup file.",
           "source <(rallypoint completion bash)   # ~/.bashrc\n"
           "source <(rallypoint completion zsh)    # ~/.zshrc\n"
           "rallypoint completion fish | source    # ~/.config/fish/config.fish",
           without_options<print_completion_script>, "Other", Reach::kLocal}};
}

}  // namespace rallypoint::client::cli
