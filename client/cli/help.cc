#include "client/cli/help.h"

#include <fmt/format.h>
#include <fmt/ostream.h>

#include <utility>

#include "client/cli/command_table.h"

namespace rallypoint::client::cli {
namespace {

constexpr size_t kHelpWidth = 80;
constexpr size_t kHelpIndent = 30;  ///< The column at which descriptions start.

void print_paragraphs(std::ostream& out, std::string_view text) {
  for (const std::string& line : wrap_lines(text, kHelpWidth)) out << line << '\n';
}

void print_entry(std::ostream& out, const std::string& term, std::string_view description) {
  std::string left = "  " + term;
  if (left.size() + 2 > kHelpIndent) out << std::exchange(left, "") << '\n';
  for (const std::string& line : wrap_lines(description, kHelpWidth - kHelpIndent))
    fmt::print(out, "{:<{}}{}\n", std::exchange(left, ""), kHelpIndent, line);
}

std::string synopsis(const Command& command) {
  return fmt::format("{}{}{}", command.name, command.arguments.empty() ? "" : " ", command.arguments);
}

void print_general_help(std::ostream& out) {
  out << "Usage: rallypoint <command> [options]\n"
         "Without a command, rallypoint starts a server. See `rallypoint --help`.\n";
  for (const std::string_view group : {"Keys", "Leases", "Locks", "Jobs", "Cluster", "Security", "Other"}) {
    fmt::print(out, "\n{}:\n", group);
    for (const Command& command : commands())
      if (command.group == group) print_entry(out, std::string(command.name), command.summary);
  }
  out << "\n`rallypoint <command> --help` shows arguments, options and examples.\n"
         "Commands that etcdctl also has use its options, output and exit codes.\n"
         "--endpoints=host:port,... selects the members. The default is 127.0.0.1:2379.\n";
}

void print_group_help(std::ostream& out, const std::string& name) {
  fmt::print(out, "rallypoint {} <command>:\n", name);
  for (const Command& command : commands())
    if (command.name.starts_with(name + ' ')) print_entry(out, synopsis(command), command.summary);
  fmt::print(out, "\n`rallypoint {} <command> --help` shows options and examples.\n", name);
}

void print_options(std::ostream& out, const Command& command) {
  CLI::App app;
  GlobalOptions unused;
  declare_all_options(command, app, unused);
  std::string group;
  for (const CLI::Option* option : app.get_options()) {
    if (option->get_group().empty()) continue;
    if (std::exchange(group, option->get_group()) != option->get_group()) fmt::print(out, "\n{}:\n", group);
    std::string term = "--" + option->get_lnames().front();
    if (!option->get_snames().empty()) term = fmt::format("-{}, {}", option->get_snames().front(), term);
    if (option->get_items_expected_min() > 0) term += ' ' + option->get_type_name();
    print_entry(out, term, option->get_description());
  }
}

void print_command_help(std::ostream& out, const Command& command) {
  print_paragraphs(out,
                   fmt::format("{}\n\nUsage: rallypoint {} [options]", command.summary, synopsis(command)));
  if (!command.details.empty()) print_paragraphs(out << '\n', command.details);
  out << "\nExamples:\n";
  for (const std::string& line : wrap_lines(command.examples, 0)) out << "  " << line << '\n';
  if (command.declare != nullptr) print_options(out, command);
}

Outcome print_version(Context& c) {
  if (!c.arguments.empty()) return Outcome::bad_arguments("version takes no arguments");
  const std::string api = c.program.etcd_version.substr(0, c.program.etcd_version.rfind('.'));
  if (c.printer.is_json())
    fmt::print(
        c.out,
        R"({{"version":"{}","api_version":"{}","commit":"{}","openssl_version":"{}","rocksdb_version":"{}"}})"
        "\n",
        c.program.version, api, c.program.commit, c.program.openssl_version, c.program.rocksdb_version);
  else if (c.program.name != "rallypoint")  // Scripts read the first two lines.
    fmt::print(c.out, "{} version: {}\nAPI version: {}\nRallypoint: {}\n", c.program.name,
               c.program.etcd_version, api, c.program.version);
  else
    fmt::print(c.out, "rallypoint version: {}\nAPI version: {}\nCommit: {}\nOpenSSL: {}\nRocksDB: {}\n",
               c.program.version, api, c.program.commit, c.program.openssl_version,
               c.program.rocksdb_version);
  return {};
}

Outcome print_global_options(Context& c) {
  if (!c.arguments.empty()) return Outcome::bad_arguments("options takes no arguments");
  print_options(c.out, *find_command("options"));
  return {};
}

}  // namespace

void print_help(std::ostream& out, const std::string& name) {
  if (const Command* command = find_command(name))
    print_command_help(out, *command);
  else if (name.empty())
    print_general_help(out);
  else
    print_group_help(out, name);
}

std::vector<Command> help_commands() {
  return {{"version", "", "Prints the versions of this program and its libraries.",
           "The API version is the version of etcd's API that it implements.", "rallypoint version",
           without_options<print_version>, "Other", Reach::kLocal},
          {"options", "", "Lists the options of all commands.", "", "rallypoint options",
           without_options<print_global_options>, "Other", Reach::kLocal}};
}

}  // namespace rallypoint::client::cli
