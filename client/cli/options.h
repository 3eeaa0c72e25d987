// Options that say what is wrong with their value, and those which every command has.
#pragma once

#include <CLI/CLI.hpp>
#include <cstdint>
#include <string>
#include <vector>

#include "client/cli/command.h"
#include "raft/base/quantity.h"

namespace rallypoint::client::cli {

/// Sets the options of `app` from the words. Throws CLI::ParseError.
void parse_words(CLI::App& app, const Words& words);

/// --name=N, a whole number of at least `least`.
void add_number(CLI::App& app, const std::string& name, int64_t& value, const std::string& help, int64_t least = INT64_MIN);
/// --name=5s
void add_duration(CLI::App& app, const std::string& name, Duration& value, const std::string& help);
/// --name=10 or --name=10s, for a value that counts whole `unit`s. It is rounded up, and at least `least`.
void add_time_in(CLI::App& app, const std::string& name, int64_t& value, Duration unit, const std::string& help, int64_t least);
/// A lease's id, in hexadecimal.
void add_lease(CLI::App& app, const std::string& name, int64_t& value, const std::string& help);
void add_text(CLI::App& app, const std::string& name, std::string& value, const std::string& help, const std::string& type = "TEXT");

/// The environment's first (ETCDCTL_*, then RALLYPOINT_*, which wins), so that the command line's wins.
Status read_environment(const std::vector<std::string>& environment, GlobalOptions& options);
/// Refuses a variable that a command for a cluster would not obey: one that asks for discovery or the v2 API, and a
/// wrong name of an option that is not given otherwise. `app` has parsed the command line.
Status check_environment(const std::vector<std::string>& environment, const CLI::App& app);
void add_global_options(CLI::App& app, GlobalOptions& options);
/// Whether it is one of those (with or without =value); `takes_value`: its value is the next word.
bool is_global_option(const std::string& argument, bool& takes_value);

}  // namespace rallypoint::client::cli
