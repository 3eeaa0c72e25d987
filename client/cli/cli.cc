#include "client/cli/cli.h"

#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <iostream>

#include "client/cli/command_table.h"
#include "client/cli/completion.h"
#include "client/cli/etcdutl.h"
#include "client/cli/help.h"
#include "client/cli/options.h"
#include "client/cli/terminal.h"
#include "client/cli/visible_stream.h"

namespace rallypoint::client::cli {
namespace {

std::string help_hint(const Command& command) {
  return fmt::format("`rallypoint {} --help` shows its arguments and options.", command.name);
}

int report(const Outcome& outcome, std::ostream& err) {
  if (!outcome.error.empty()) err << "Error: " << outcome.error << '\n';
  if (!outcome.hint.empty()) err << outcome.hint << '\n';
  return outcome.code;
}

Outcome unknown_option(const std::string& given, const CLI::App& app, const Command& command) {
  const std::string name = given.substr(0, given.find('='));
  std::vector<std::string> known;
  for (const CLI::Option* option : app.get_options())
    for (const std::string& other : option->get_lnames()) known.push_back("--" + other);
  const std::string near = nearest(name, known);
  std::string hint = near.empty() ? "" : "Did you mean " + near + "? ";
  if (name.size() > 1 && std::isdigit(static_cast<unsigned char>(name[1])))
    hint = "A value that begins with a dash must follow --, as in: rallypoint put -- key -5\n";
  return {kExitError, "unknown flag: " + name, hint + help_hint(command)};
}

Outcome parse_options(const Command& command, const Words& words, CLI::App& app) {
  try {
    parse_words(app, words);
  } catch (const CLI::ParseError& error) {
    if (error.get_name() == "ArgumentMismatch")
      return {kExitError, "flag needs an argument: " + words.back(), help_hint(command)};
    return {error.get_exit_code() == kExitBadArguments ? kExitBadArguments : kExitError, error.what(),
            help_hint(command)};
  }
  return {};
}

Outcome run_command(const Command& command, const Words& words, const Process& process) {
  GlobalOptions global;
  if (Status status = read_environment(process.environment, global); !status.is_ok())
    return Outcome::bad_arguments(status.message(), "Correct the variable or unset it.");
  CLI::App app;
  const Run run = declare_all_options(command, app, global);
  const auto dashes = std::find(words.begin(), words.end(), "--");
  if (Outcome parsed = parse_options(command, {words.begin(), dashes}, app); parsed.code != kExitOk)
    return parsed;
  if (global.help) {
    print_help(process.out, std::string(command.name));
    return {};
  }
  if (!run) return Outcome::bad_arguments(fmt::format("write the options after \"{}\"", command.name));
  if (command.reach == Reach::kCluster)
    if (Status status = check_environment(process.environment, app); !status.is_ok())
      return Outcome::bad_arguments(status.message(), "Correct the variable or unset it.");
  // Plain endpoints on the command line replace the certificates of the environment, as any flag does.
  const auto is_plain = [](const std::string& endpoint) { return endpoint.starts_with("http://"); };
  if (app.count("--endpoints") != 0 && app.count("--cacert") + app.count("--cert") == 0 && std::ranges::all_of(global.endpoints, is_plain))
    global.cacert = global.cert = global.key = "";
  Words arguments = app.remaining();
  for (const std::string& argument : arguments)
    if (argument.size() > 1 && argument[0] == '-') return unknown_option(argument, app, command);
  const Words after(dashes == words.end() ? dashes : dashes + 1, words.end());
  arguments.insert(arguments.end(), after.begin(), after.end());

  auto printer = make_printer(global.write_out, global.hex, global.write_out == "protobuf" ? raw(process.out) : process.out);
  if (!printer.is_ok()) return {kExitBadFeature, printer.status().message(), {}};
  (*printer)->width = terminal_size(process.out).width;
  Context context(process, std::move(global), std::move(arguments), after, **printer);
  if (command.reach == Reach::kCluster)
    if (Outcome prepared = context.prepare_credentials(); prepared.code != kExitOk) return prepared;
  return run(context);
}

/// What people type who know other tools, and what they mean.
constexpr std::pair<std::string_view, std::string_view> kGuessedCommands[] = {
    {"set", "put"}, {"write", "put"}, {"read", "get"}, {"cat", "get"}, {"delete", "del"}, {"rm", "del"}, {"remove", "del"},
    {"ls", "get --prefix --keys-only PREFIX"}, {"list", "get --prefix --keys-only PREFIX, or job list"}, {"keys", "get --prefix --keys-only PREFIX"},
    {"health", "endpoint health"}, {"ping", "endpoint health"}, {"info", "status"}, {"cluster", "status"}, {"leader", "status"},
    {"backup", "snapshot save"}, {"restore", "snapshot restore"}, {"du", "space"},
    {"jobs", "job list"}, {"ps", "job list"}, {"runs", "job list"}, {"logs", "job history"}, {"cancel", "job cancel"},
    {"members", "member list"}, {"nodes", "node list"}, {"users", "user list"}, {"roles", "role list"}, {"leases", "lease list"},
    {"drain", "node drain"}, {"undrain", "node undrain"},
    {"job status", "job show"}, {"job get", "job show"}, {"job info", "job show"}, {"job describe", "job show"},
    {"job log", "job history"}, {"job logs", "job history"}, {"job events", "job history"}, {"job wait", "job watch"},
    {"job kill", "job cancel"}, {"job stop", "job cancel"}, {"job checkpoint", "job save"}, {"job top", "top"},
    {"member status", "status"}, {"member health", "endpoint health"}, {"node status", "node list"},
    {"node cordon", "node drain"}, {"node uncordon", "node undrain"}, {"snapshot create", "snapshot save"},
};

/// Within a group of commands, one word of a row is taken for any other.
const std::vector<Words>& command_synonyms() {
  static const std::vector<Words> rows = {{"list", "ls"}, {"remove", "delete", "revoke", "cancel", "del", "rm"}, {"add", "grant", "create", "new"}, {"get", "show"}};
  return rows;
}

/// Returns the command that was probably meant, or an empty text.
std::string meant_command(const std::string& group, const std::string& word) {
  const std::string prefix = group.empty() ? "" : group + ' ';
  for (const auto& [typed, meant] : kGuessedCommands)
    if (typed == prefix + word) return std::string(meant);
  for (const Words& synonyms : command_synonyms())
    for (const std::string& other : synonyms)
      if (std::ranges::count(synonyms, word) != 0 && find_command(prefix + other) != nullptr) return prefix + other;
  const std::string near = nearest(word, next_words(group));
  return near.empty() ? near : prefix + near;
}

Outcome unknown_command(const std::string& group, const std::string& word) {
  const std::string blank = group.empty() ? "" : " ";
  const std::string meant = meant_command(group, word);
  std::string suggestion = meant.empty() ? "" : fmt::format("Did you mean {}? ", meant);
  if (group.empty() && (word == "start" || word == "serve" || word == "server" || word == "run"))
    suggestion = "rallypoint without a command starts a server, and torchrun starts jobs. ";
  if (group.empty() && (word == "console" || word == "ui" || word == "dashboard"))
    suggestion = "The web console needs no command: the start log of a member has its address. ";
  return {kExitError, fmt::format(R"(unknown command "{}" for "rallypoint{}{}")", word, blank, group),
          suggestion + "rallypoint help lists the commands."};
}

Outcome dispatch(const Words& arguments, const Process& process) {
  const Words words = without_global_options(arguments);
  const bool wants_help = !words.empty() && words[0] == "help";
  const CommandLine line = take_command(wants_help ? Words(words.begin() + 1, words.end()) : arguments);
  const Command* command = find_command(line.name);
  if (command != nullptr && !wants_help) {
    Outcome outcome = run_command(*command, line.rest, process);
    if (outcome.code == kExitBadArguments && !outcome.error.empty() && outcome.hint.empty())
      outcome.hint = help_hint(*command);
    return outcome;
  }
  for (const std::string& word : without_global_options(line.rest))
    if (command == nullptr && !word.starts_with('-') && word != "help")
      return unknown_command(line.name, word);
  print_help(process.out, line.name);
  return {};
}

/// A probe with a wrong option and no command must fail.
Outcome dispatch_as_etcds_tool(const Words& arguments, const Process& process) {
  const std::string& tool = process.program.name;
  const Words words = without_global_options(arguments);
  const auto is_help = [](const std::string& word) { return word == "--help" || word == "-h"; };
  const bool wants_help = words.empty() || words[0] == "help" || std::ranges::any_of(words, is_help);
  if (words == Words{"--version"}) return dispatch({"version"}, process);
  if (!wants_help && std::ranges::all_of(words, [](const std::string& word) { return word.starts_with('-'); }))
    return {kExitError, "unknown flag: " + words[0].substr(0, words[0].find('=')), "`" + tool + " help` lists the commands."};
  if (tool == "etcdctl") return dispatch(arguments, process);

  if (wants_help || words == Words{"snapshot"}) {
    print_etcdutl_help(process.out);
    return {};
  }
  CommandLine line = take_command(arguments);
  if (line.name.empty()) {
    line.name = words[0];
    line.rest.erase(std::ranges::find(line.rest, line.name));
  } else if (line.name == "snapshot") {
    line.name += " " + words[1];
  }
  const Command* command = find_etcdutl_command(line.name);
  return command != nullptr ? run_command(*command, line.rest, process) : refuse_etcdutl_command(line.name);
}

}  // namespace

Words without_global_options(const Words& arguments) {
  Words rest;
  bool options_ended = false;
  for (size_t i = 0; i < arguments.size(); ++i) {
    options_ended |= arguments[i] == "--";
    bool takes_value = false;
    if (options_ended || !is_global_option(arguments[i], takes_value)) rest.push_back(arguments[i]);
    i += takes_value;
  }
  return rest;
}

bool contains_command(const Words& arguments) {
  return find_command(take_command(arguments).name) != nullptr;
}

bool is_command(const Words& arguments) {
  const Words rest = without_global_options(arguments);
  return !rest.empty() && !rest[0].empty() && rest[0][0] != '-';
}

int run(const Words& arguments, const Words& environment, std::istream& in, std::ostream& out,
        std::ostream& err, const ProgramInfo& program) {
  VisibleStream visible_out(out);
  VisibleStream visible_err(err);
  Outcome outcome;
  if (arguments.size() == 2 && arguments[0] == "__complete")
    print_completions(arguments[1], program, out);
  else if (program.name != "rallypoint")
    outcome = dispatch_as_etcds_tool(arguments, {program, environment, in, visible_out, visible_err});
  else
    outcome = dispatch(arguments, {program, environment, in, visible_out, visible_err});
  out.flush();
  return report(outcome, visible_err);
}

int run(const Words& arguments, const ProgramInfo& program) {
  Words environment;
  for (char** entry = ::environ; entry != nullptr && *entry != nullptr; ++entry)
    environment.emplace_back(*entry);
  std::ios::sync_with_stdio(false);
  return run(arguments, environment, std::cin, std::cout, std::cerr, program);
}

}  // namespace rallypoint::client::cli
