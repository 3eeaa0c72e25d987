// Writes the text of --help-markdown from the option table.
#include <algorithm>
#include <map>
#include <string>

#include "server/config/options_table.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kManualIntro = R"(# Server options

The options have etcd's names. Write `--name value` or `--name=value`, and separate the items of a list with commas.
Each option is also an environment variable: `--data-dir` is `RALLYPOINT_DATA_DIR` or `ETCD_DATA_DIR`. The command line
takes precedence, then `RALLYPOINT_*`. With `RALLYPOINT_EXIT_WITH_PARENT=1`, the member ends when its parent process does.
`RALLYPOINT_ROOT_PASSWORD` or `ETCD_ROOT_PASSWORD` founds a cluster with authentication.
A SIZE is written like `8GiB`, `512Mi`, `1.5GB` or `4096`, and a TIME like `100ms`, `10m` or `1d12h`.
)";

std::string table_cell(std::string_view text) {
  std::string cell = " ";
  for (const char c : text) cell += c == '|' ? std::string("\\|") : std::string(1, c);
  return cell + " |";
}

std::string supported_option_tables() {
  std::string text;
  std::string_view group;
  for (const OptionRow& row : option_table()) {
    if (row.group.empty()) continue;
    if (row.group != group)
      text += "\n## " + std::string(row.group) + "\n\n| option | default | meaning |\n|---|---|---|\n";
    group = row.group;
    const size_t bracket = std::min(row.help.rfind(" ["), row.help.size());
    const std::string_view preset = row.help.substr(bracket);
    text += "|" + table_cell("`--" + std::string(row.name) + (row.is_flag ? "" : " ") +
                             std::string(row.value_name) + "`");
    text += table_cell(preset.empty() ? "" : preset.substr(2, preset.size() - 3));
    text += table_cell(row.help.substr(0, bracket)) + "\n";
  }
  return text;
}

/// Lists the options that --help does not show. Those with the same note share a row.
std::string hidden_option_table(OptionRow::Kind kind, const std::string& heading) {
  std::map<std::string_view, std::string> names_by_note;
  for (const OptionRow& row : option_table()) {
    if (row.kind != kind || !row.group.empty()) continue;
    std::string& names = names_by_note[row.help];
    names += (names.empty() ? "`--" : ", `--") + std::string(row.name) + "`";
  }
  std::string text = "\n## " + heading + "\n\n| options | note |\n|---|---|\n";
  for (const auto& [note, names] : names_by_note) text += "|" + table_cell(names) + table_cell(note) + "\n";
  return text;
}

}  // namespace

std::string options_manual() {
  return std::string(kManualIntro) + supported_option_tables() +
         hidden_option_table(OptionRow::Kind::kTaken, "Older names") +
         hidden_option_table(OptionRow::Kind::kRefused, "Options of etcd that stop the start") +
         hidden_option_table(OptionRow::Kind::kIgnored, "Options of etcd that are ignored with a warning") +
         "\nAll other `--experimental-*` options are ignored too.\n";
}

}  // namespace rallypoint::server
