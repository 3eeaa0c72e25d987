#include "server/common/config/options.h"

#include <sys/prctl.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cerrno>
#include <csignal>
#include <map>

#include "raft/base/option_text.h"
#include "server/common/config/doubtful_texts.h"
#include "server/common/config/embedded.h"
#include "server/common/config/file_options.h"
#include "server/common/config/image_defaults.h"
#include "server/common/config/option_parsers.h"
#include "server/common/config/option_rules.h"
#include "server/common/config/options_table.h"
#include "server/common/config/security_options.h"
#include "server/common/config/variables.h"
#include "server/common/system/cores.h"
#include "server/common/system/memory.h"

namespace rallypoint::server {
namespace {

/// Items of a list are compared with each other, so a longer one is refused.
constexpr ptrdiff_t kListItemsMax = 1000;

/// Go accepts one dash or two; CLI11 takes one for short names.
std::vector<std::string> double_dashes(const std::vector<std::string>& args) {
  std::vector<std::string> out;
  for (const std::string& arg : args) {
    const bool single = arg.size() > 2 && arg[0] == '-' && arg[1] != '-' && std::isalpha(static_cast<unsigned char>(arg[1]));
    out.push_back(single ? '-' + arg : arg);
    // CLI11 misses the value of "--cert-file=", which asks for nothing.
    if (arg.starts_with('-') && arg.find('=') == arg.size() - 1) out.back().pop_back(), out.emplace_back();
  }
  return out;
}

/// `name` is the row's name or its alias.
void read_option_row(const OptionRow& row, std::string_view name, const OptionReading& reading) {
  const auto found = reading.values.find(name);
  if (found == reading.values.end()) return;
  const GivenOption given{reading, row, found->first, found->second};
  if (std::ranges::count(given.text, ',') >= kListItemsMax) return given.fail("the list has more than 1000 items");
  if (name == row.alias && reading.values.contains(row.name) && !is_same_value(row.name, given.text, reading.values.find(row.name)->second))
    given.fail("it is an older name of --" + std::string(row.name) + ", which has another value; remove one of them");
  if (row.kind == OptionRow::Kind::kIgnored)
    reading.warnings.push_back("--" + given.name + " is known from etcd but has no effect here" + (row.help.empty() ? "" : "; ") + row.help);
  // Such an option ends the start, unless it asks for nothing.
  if (row.kind == OptionRow::Kind::kRefused && !given.untrimmed.empty() && option_text::parse_bool(given.untrimmed).value_or(true))
    given.fail(row.help + "; remove the option");
  if (row.read != nullptr && !(given.text.empty() && row.has(OptionRow::kMayBeEmpty))) row.read(given);
}

void interpret(const OptionReading& reading) {
  // A refused option comes first, because it often explains why others are wrong.
  for (const auto kind : {OptionRow::Kind::kRefused, OptionRow::Kind::kIgnored, OptionRow::Kind::kTaken})
    for (const OptionRow& row : option_table())
      if (row.kind == kind)
        for (const std::string_view name : {row.alias, row.name}) read_option_row(row, name, reading);
  if (!reading.values.contains("etcd-version")) reading.options.etcd_version = *parse_etcd_version("", reading.options.compat);
  if (reading.mistake.text.empty()) apply_option_rules(reading);
}

/// CLI11 converts the value of a flag later. If it cannot, Debian's version lets an exception escape, and newer ones set
/// errno and count the flag as false.
std::string check_flag_value(const std::string& text) {
  errno = 0;
  try {
    CLI::detail::to_flag_value(text);
  } catch (const std::logic_error&) {
    errno = EINVAL;
  }
  return errno == 0 ? "" : "\"" + text + "\" is not one of true, false";
}

/// CLI11's errors would not name an option that is hidden, so this group is hidden only when the help is printed.
constexpr const char* kHiddenGroup = "hidden";

void add_table_options(CLI::App& app, OptionValues& values) {
  for (const OptionRow& row : option_table()) {
    const std::string name = "--" + std::string(row.name);
    const bool hidden = row.kind == OptionRow::Kind::kIgnored || row.kind == OptionRow::Kind::kRefused;
    const std::string help = row.help + (row.preset.text.empty() ? "" : " [" + row.preset.text + "]");
    CLI::Option* option = nullptr;
    if (row.is_flag) {
      option = app.add_flag_function(
          name, [&values, &row](int64_t count) { values[std::string(row.name)] = count > 0 ? "true" : "false"; },
          help);
      option->check(check_flag_value)->multi_option_policy(CLI::MultiOptionPolicy::TakeLast);
    } else {
      option = app.add_option_function<std::string>(
          name, [&values, &row](const std::string& text) { values[std::string(row.name)] = text; }, help);
      option->type_name(std::string(row.value_name))->multi_option_policy(CLI::MultiOptionPolicy::TakeLast);
    }
    option->group(hidden ? kHiddenGroup : std::string(row.group));
  }
}

ParsedOptions fail(std::string message) {
  ParsedOptions parsed;
  parsed.exit_code = 2;
  parsed.error = "rallypoint: " + std::move(message) + "\nTry --help.\n";
  return parsed;
}

}  // namespace

Options::Options() {
  for (const OptionRow& row : option_table()) row.set_default(*this);
}

std::string reported_etcd_version(const std::vector<std::string>& environment, OptionValues values) {
  OptionFindings ignored;
  read_variables(environment, OptionUse::kCommand, values, ignored);
  const Result<Compat> compat = parse_compat(values["compat"]);
  const Result<std::string> version = parse_etcd_version(values["etcd-version"], compat.is_ok() ? *compat : Compat::kNone);
  return version.is_ok() ? *version : kEtcdVersion;
}

ParsedOptions parse_options(const std::vector<std::string>& args, const std::vector<std::string>& environment, OptionUse use) {
  CLI::App app{help_intro(), "rallypoint"};
#if CLI11_VERSION_MAJOR > 2 || CLI11_VERSION_MINOR >= 6
  app.get_formatter()->enable_description_formatting(false);  // It would break the lines a second time.
#endif
  app.set_help_flag();  // ours below, so that nothing is printed from inside
  app.allow_extras();
  app.footer(std::string(help_examples()));
  app.get_formatter()->column_width(44);
  bool help = false, manual = false, version = false, only_checks = false, has_image_defaults = false, embedded = false;
  app.add_flag("-h,--help", help, "Print this and exit.")->group("About");
  app.add_flag("--help-markdown", manual, "Print the manual of all options and exit.")->group("About");
  app.add_flag("--check-config", only_checks, "Check the options, files and certificates, and exit without a start.")->group("About");
  app.add_flag("--image-defaults", has_image_defaults,
               "The container image's argument: unless a flag, a variable or --config-file is given for it, listen on 0.0.0.0:2379 "
               "and keep 1h of history.")->group("About");
  app.add_flag("--embedded", embedded,
               "The argument of torchrun's backend rallypoint-embedded: ignore signals and ordinary members, and end with the parent "
               "process. All data is then removed.")->group("About");
  app.add_flag("--version", version, "Print the version and exit.")->group("About");

  OptionValues values;
  add_table_options(app, values);

  try {
    std::vector<std::string> reversed = double_dashes(args);
    std::reverse(reversed.begin(), reversed.end());  // how CLI11 takes them
    app.parse(reversed);
  } catch (const CLI::ParseError& error) {
    return fail(error.what());
  }
  ParsedOptions parsed;
  if (help || manual) {
    for (CLI::Option* option : app.get_options())
      if (option->get_group() == kHiddenGroup) option->group("");
    parsed.out = help ? app.help() : options_manual();
    return parsed;
  }
  if (version) {
    parsed.out = "etcd Version: " + reported_etcd_version(environment, values) + "\nrallypoint Version: " + kRallypointVersion + "\n";
    return parsed;
  }
  OptionFindings findings;
  const std::vector<std::string> extras = app.remaining();
  for (size_t i = 0; i < extras.size(); ++i) {
    const std::string& extra = extras[i];
    if (extra == "--") continue;
    if (!extra.starts_with('-') || extra.find_first_not_of('-') == std::string::npos)
      return fail("\"" + extra + "\" is not an option; values are given as --option=value");
    const std::string name = extra.substr(extra.find_first_not_of('-'), extra.find('=') - extra.find_first_not_of('-'));
    if (!is_experiment_of_etcd(name)) return fail("unknown option --" + name + suggest_options(name));
    findings.warnings.push_back("--" + name + " has no effect here");
    const bool has_value = extra.find('=') == std::string::npos && i + 1 < extras.size() && !extras[i + 1].starts_with('-');
    if (has_value) ++i;
  }

  Options options;
  options.memory_bytes = usable_memory_bytes();
  OptionError mistake;
  const ImageOptions image(environment, values, has_image_defaults);
  const OptionVariables variables = read_variables(image.environment(), use, values, findings);
  options.exit_with_parent = read_exit_with_parent(environment, findings);
  std::string source;
  if (const std::string path = values["config-file"]; !path.empty() && path != "false") {
    source = "--config-file " + path + ": ";
    if (Status status = apply_config_file(path, variables, values, findings); !status.is_ok()) {
      const std::string doubt = doubt_about_option("config-file", path);
      return fail(source + status.message() + (doubt.empty() ? "" : "\n" + doubt));
    }
  } else if (has_image_defaults) {
    add_image_defaults(values, findings.dropped);
  }
  image.complete(values, findings);
  check_unknown_variables(image.environment(), values, findings);
  for (const std::string& entry : environment)
    if (embedded && entry.starts_with(kEmbeddedKeyVariable)) options.job_key = entry.substr(kEmbeddedKeyVariable.size());
  interpret({values, options, mistake, findings.warnings});
  check_empty_data_dir(environment, values, options.data_dir, findings);
  read_root_password(environment, options, findings);
  if (embedded) options.initial_cluster_token = kEmbeddedToken;
  if (is_embedded(options) && embedded_folder(options).empty())
    return fail("--embedded removes its data at the end, so it takes only a temporary --data-dir; let torchrun start this member, with --rdzv_backend=rallypoint-embedded");
  options.given = values;
  image.check(options, findings);
  const auto with_variables = [&](const std::string& error) { return error + name_variables_in(error, variables); };
  std::vector<std::string> doubts;
  check_doubtful_texts(values, variables, doubts, findings.dropped);
  if (!mistake.text.empty()) {
    std::string error = source + with_variables(mistake.text);
    if (!findings.refused.text.empty()) doubts.push_back(findings.refused.text);
    for (const std::string& doubt : doubts) error += "\n" + doubt;  // One of them is often the cause.
    return fail(error);
  }
  if (!findings.refused.text.empty()) return fail(findings.refused.text);
  findings.warnings.insert(findings.warnings.end(), doubts.begin(), doubts.end());
  check_security_has_effect(values, options, findings.dropped);
  if (use == OptionUse::kStart && !findings.dropped.text.empty()) return fail(with_variables(findings.dropped.text));
  parsed.warnings = std::move(findings.warnings);
  parsed.only_checks = only_checks;
  parsed.options = std::move(options);
  return parsed;
}

std::vector<std::string> process_environment() {
  std::vector<std::string> environment;
  for (char** entry = ::environ; entry != nullptr && *entry != nullptr; ++entry) environment.emplace_back(*entry);
  return environment;
}

unsigned planned_threads(const Options& options) {
  return options.threads != 0 ? static_cast<unsigned>(options.threads) : usable_cores();
}

Status end_with_parent() {
  const pid_t parent = ::getppid();
  if (::prctl(PR_SET_PDEATHSIG, SIGTERM) != 0)
    return Status::internal("RALLYPOINT_EXIT_WITH_PARENT: the kernel refuses to watch the parent process");
  // It may have ended between our start and the call; then somebody else has adopted us.
  // In a container PID 1 is often the real parent. Its own children are in its session or lead a new one.
  const pid_t session = ::getsid(0);
  const bool is_adopted = parent == 1 && session != ::getpid() && session != ::getsid(1);
  if (is_adopted || ::getppid() != parent)
    return Status::failed_precondition("RALLYPOINT_EXIT_WITH_PARENT: the parent process has ended already");
  return Status::ok();
}

}  // namespace rallypoint::server
