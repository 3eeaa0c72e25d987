// The table of all commands, and how the words of a command line select one.
#pragma once

#include <string>
#include <vector>

#include "client/cli/command.h"

namespace rallypoint::client::cli {

const std::vector<Command>& commands();
/// Returns nullptr if no command has this full name, such as "lease grant".
const Command* find_command(const std::string& name);
/// Returns the words that may follow the name of a group such as "lease", or all first words for "".
Words next_words(const std::string& group);

struct CommandLine {
  std::string name;  ///< A command, a group or empty.
  Words rest;        ///< All other arguments, in their order.
};
/// Separates the name of the command from the other arguments. Options may stand between its words.
CommandLine take_command(const Words& arguments);

/// Adds --help, the command's own options and the global options to `app`. Returns the command's function.
Run declare_all_options(const Command& command, CLI::App& app, GlobalOptions& global);

}  // namespace rallypoint::client::cli
