#include "client/cli/command_table.h"

#include <algorithm>

#include "client/cli/options.h"

namespace rallypoint::client::cli {
namespace {

/// Returns the command or group that `name` and `word` form together, or an empty text.
std::string extend_name(const std::string& name, const std::string& word) {
  if (name.empty() && word == "compaction") return "compact";  // etcdctl's name.
  const std::string longer = name.empty() ? word : name + ' ' + word;
  return find_command(longer) != nullptr || !next_words(longer).empty() ? longer : "";
}

}  // namespace

const std::vector<Command>& commands() {
  static const std::vector<Command> all = [] {
    std::vector<Command> rows;
    for (const auto& some :
         {kv_commands(),         txn_commands(),      watch_commands(),   mirror_commands(),
          lease_commands(),      lock_commands(),     inspect_commands(), member_commands(),
          status_commands(),     endpoint_commands(), doctor_commands(),  check_commands(),
          downgrade_commands(),  snapshot_commands(), job_commands(),     report_commands(),
          save_commands(),       drain_commands(),    node_commands(),    store_commands(),
          lighthouse_commands(), top_commands(),      auth_commands(),    help_commands(),
          completion_commands(), quota_commands(),    undo_commands()})
      rows.insert(rows.end(), some.begin(), some.end());
    return rows;
  }();
  return all;
}

const Command* find_command(const std::string& name) {
  const auto found =
      std::find_if(commands().begin(), commands().end(), [&](const Command& c) { return c.name == name; });
  return found == commands().end() ? nullptr : &*found;
}

Words next_words(const std::string& group) {
  const std::string prefix = group.empty() ? "" : group + ' ';
  Words words;
  for (const Command& command : commands()) {
    if (!command.name.starts_with(prefix)) continue;
    const std::string_view rest = command.name.substr(prefix.size());
    const std::string_view word = rest.substr(0, rest.find(' '));
    if (std::find(words.begin(), words.end(), word) == words.end()) words.emplace_back(word);
  }
  return words;
}

CommandLine take_command(const Words& arguments) {
  CommandLine parsed;
  size_t i = 0;
  for (; i < arguments.size(); ++i) {
    const std::string& argument = arguments[i];
    bool takes_value = false;
    if (is_global_option(argument, takes_value)) {
      parsed.rest.push_back(argument);
      if (takes_value && i + 1 < arguments.size()) parsed.rest.push_back(arguments[++i]);
    } else if (argument.starts_with('-') && argument != "--" && find_command(parsed.name) == nullptr) {
      parsed.rest.push_back(argument);  // endpoint --cluster status
      const bool has_value = argument.find('=') == std::string::npos && i + 2 < arguments.size() &&
                             !arguments[i + 1].starts_with('-') &&
                             extend_name(parsed.name, arguments[i + 1]).empty();
      if (has_value) parsed.rest.push_back(arguments[++i]);  // member --peer-urls URL add
    } else {
      const std::string longer = extend_name(parsed.name, argument);
      if (longer.empty()) break;
      parsed.name = longer;
    }
  }
  parsed.rest.insert(parsed.rest.end(), arguments.begin() + static_cast<std::ptrdiff_t>(i), arguments.end());
  return parsed;
}

Run declare_all_options(const Command& command, CLI::App& app, GlobalOptions& global) {
  app.set_help_flag();
  app.allow_extras();
  app.add_flag("-h,--help", global.help, "Print this help.");
  Run run = command.declare != nullptr ? command.declare(app) : Run();
  add_global_options(app, global);
  return run;
}

}  // namespace rallypoint::client::cli
