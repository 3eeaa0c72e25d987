#include "server/config/options.h"

#include <sys/prctl.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cerrno>
#include <csignal>
#include <map>

#include "raft/base/option_text.h"
#include "raft/base/url_text.h"
#include "server/config/backup_options.h"
#include "server/config/cluster_options.h"
#include "server/config/doubtful_texts.h"
#include "server/config/embedded.h"
#include "server/config/file_options.h"
#include "server/config/image_defaults.h"
#include "server/config/limit_options.h"
#include "server/config/log_options.h"
#include "server/config/options_table.h"
#include "server/config/security_options.h"
#include "server/config/service_options.h"
#include "server/config/variables.h"
#include "server/system/cores.h"

namespace rallypoint::server {
namespace {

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

// ---- texts to values: each message names the option, the value, what is allowed ------------------------------

void take_urls(const OptionValues& values, const char* name, std::vector<Url>& out, OptionError& mistake) {
  const auto found = values.find(name);
  if (found == values.end()) return;
  std::vector<Url> urls;
  for (const std::string& text : option_text::split_list(found->second)) {
    auto url = Url::parse(text);
    if (!url.is_ok()) return mistake.set("--" + std::string(name) + ": " + url.status().message());
    urls.push_back(std::move(url).value());
  }
  if (urls.empty() && !out.empty())  // An empty value is wrong only if it would remove a default.
    return mistake.set("--" + std::string(name) + ": no URL given; write e.g. --" + name + "=http://127.0.0.1:2379");
  out = std::move(urls);
}

void take_tcpstore_urls(const OptionValues& values, std::vector<TcpStoreUrl>& out, OptionError& mistake, std::vector<std::string>& warnings) {
  const auto found = values.find("listen-tcpstore-urls");
  if (found == values.end()) return;
  const std::string example = "; write e.g. --listen-tcpstore-urls=my-run=tcp://127.0.0.1:29500";
  for (const std::string& part : option_text::split_list(found->second)) {
    const auto wrong = [&](const std::string& why) { mistake.set("--listen-tcpstore-urls: \"" + part + "\" " + why + example); };
    const size_t equals = part.find('='), scheme_end = part.find("://");
    if (equals == std::string::npos || equals == 0 || scheme_end == std::string::npos || scheme_end < equals) return wrong("is not run=tcp://host:port");
    TcpStoreUrl entry;
    entry.run = part.substr(0, equals);
    const std::string scheme = option_text::to_lower(part.substr(equals + 1, scheme_end - equals - 1));
    if (scheme == "tcp" || scheme == "tls") entry.dialect = "auto";
    else if (scheme == "tcp+classic" || scheme == "tcp+2.1" || scheme == "tcp+strict") entry.dialect = scheme.substr(4);
    else return wrong("has a scheme other than tcp, tls, tcp+classic, tcp+2.1 and tcp+strict");
    auto url = Url::parse("http" + part.substr(scheme_end));
    if (!url.is_ok()) return wrong("has no host and port that can be listened on");
    entry.url = std::move(*url);
    entry.url.scheme = scheme.substr(0, 3);
    for (const TcpStoreUrl& other : out)
      if (other.run != entry.run && other.url.port != 0 && other.url.port == entry.url.port && other.url.host == entry.url.host)
        warnings.push_back("--listen-tcpstore-urls: the runs " + other.run + " and " + entry.run + " share " + entry.url.to_string() +
                           ", so a worker may reach the store of either; give each run its own port");
    out.push_back(std::move(entry));
  }
}

void take_initial_cluster(const OptionValues& values, const std::string& own_name, std::vector<InitialMember>& out, OptionError& mistake) {
  const auto found = values.find("initial-cluster");
  if (found == values.end()) return;
  const std::string example = "; write e.g. --initial-cluster=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380";
  for (const std::string& part : option_text::split_list(found->second)) {
    const size_t equals = part.find('=');
    if (equals == std::string::npos)
      return mistake.set("--initial-cluster: \"" + part + "\" is not name=URL" + example);
    auto url = Url::parse(std::string_view(part).substr(equals + 1));
    if (!url.is_ok()) return mistake.set("--initial-cluster: member " + part.substr(0, equals) + ": " + url.status().message());
    std::string name = part.substr(0, equals);
    if (name != own_name) name = std::string(option_text::trim(name));  // --name may end with a space too.
    if (name.empty()) name = url->to_string();  // `member add` prints no name for a member that has not started.
    const auto member = std::find_if(out.begin(), out.end(), [&](const InitialMember& m) { return m.name == name; });
    if (member != out.end()) {
      member->peer_urls.push_back(std::move(url).value());  // a member with several URLs stands several times
    } else {
      out.push_back({name, {std::move(url).value()}});
    }
  }
  if (out.empty()) return mistake.set("--initial-cluster: it names no member" + example);
  std::vector<std::string> seen;
  for (const InitialMember& member : out)
    for (const Url& url : member.peer_urls) seen.push_back(url_text::canonical(url.to_string()));
  std::sort(seen.begin(), seen.end());
  if (const auto twice = std::adjacent_find(seen.begin(), seen.end()); twice != seen.end())
    mistake.set("--initial-cluster: the URL " + *twice + " stands there twice; each member needs its own");
}

bool mean_the_same(const std::vector<Url>& some, const std::vector<Url>& others) {
  const auto is_same = [](const Url& a, const Url& b) { return leads_to_same_port(a.to_string(), b.to_string()); };
  const auto covers = [&](const std::vector<Url>& all, const std::vector<Url>& part) {
    return std::ranges::all_of(part, [&](const Url& a) {
      return std::ranges::count(all, a) != 0 || std::ranges::any_of(all, [&](const Url& b) { return is_same(a, b); });
    });
  };
  return covers(some, others) && covers(others, some);
}

std::string join(const std::vector<Url>& urls) {
  std::string out;
  for (const Url& url : urls) out += (out.empty() ? "" : ",") + url.to_string();
  return out;
}

/// What the options say together.
void complete(const OptionValues& values, Options& options, OptionError& mistake, std::vector<std::string>& warnings) {
  if (options.data_dir.empty()) options.data_dir = default_data_dir(options.name);
  if (options.advertise_client_urls.empty()) options.advertise_client_urls = options.listen_client_urls;
  for (const Url& url : options.advertise_client_urls)
    if (url.host == "0.0.0.0" || url.host == "::")
      warnings.push_back("clients are told to use " + url.to_string() +
                         ", which other machines cannot reach; set --advertise-client-urls");

  const auto own = std::find_if(options.initial_cluster.begin(), options.initial_cluster.end(),
                                [&](const InitialMember& member) { return member.name == options.name; });
  if (options.initial_cluster.empty()) {
    if (options.initial_advertise_peer_urls.empty()) options.initial_advertise_peer_urls = options.listen_peer_urls;
    options.initial_cluster.push_back({options.name, options.initial_advertise_peer_urls});
  } else if (own == options.initial_cluster.end() && (has_member_data(options.data_dir) || values.contains("join") || !options.wanted_size_file.empty())) {
    // A renamed member may keep the --initial-cluster of its first start. The start checks that the data is its own.
    if (options.initial_advertise_peer_urls.empty()) options.initial_advertise_peer_urls = options.listen_peer_urls;
  } else if (own == options.initial_cluster.end()) {
    std::vector<Url> proposed = options.initial_advertise_peer_urls.empty() ? options.listen_peer_urls : options.initial_advertise_peer_urls;
    for (Url& url : proposed)
      if (is_wildcard(url)) url.host = "ADDRESS-OF-THIS-MACHINE";
    return mistake.set("--initial-cluster: no member is named \"" + options.name + "\", which is this node's --name; add " +
                       options.name + "=" + join(proposed) + ", or set --name to one of its members");
  } else if (options.initial_advertise_peer_urls.empty()) {
    options.initial_advertise_peer_urls = own->peer_urls;
  } else if (!mean_the_same(options.initial_advertise_peer_urls, own->peer_urls)) {
    return mistake.set("--initial-cluster gives member \"" + options.name + "\" the URLs " + join(own->peer_urls) +
                       ", but --initial-advertise-peer-urls is " + join(options.initial_advertise_peer_urls) +
                       "; make them equal");
  }
  take_join_options(values, options, mistake, warnings);
  const auto is_local = [](const Url& url) { return url.host == "localhost" || url.host == "::1" || url.host.starts_with("127."); };
  if (std::all_of(options.listen_peer_urls.begin(), options.listen_peer_urls.end(), is_local) &&
      std::none_of(options.initial_advertise_peer_urls.begin(), options.initial_advertise_peer_urls.end(), is_local))
    warnings.push_back("other members can't reach " + join(options.listen_peer_urls) + "; set --listen-peer-urls to an address of this machine");
  if (options.election_timeout_ms < 5 * options.heartbeat_interval_ms)
    mistake.set("--election-timeout: " + std::to_string(options.election_timeout_ms) +
                " ms is less than 5 times --heartbeat-interval (" + std::to_string(options.heartbeat_interval_ms) +
                " ms); a plain number counts milliseconds, so raise it or lower the heartbeat interval");
  if (const auto state = values.find("initial-cluster-state"); state != values.end()) {
    if (state->second != "new" && state->second != "existing")
      mistake.set("--initial-cluster-state: \"" + state->second + "\" is not one of new, existing");
    options.initial_cluster_is_new = state->second == "new";
  }
}

void interpret(const OptionValues& values, Options& options, OptionError& mistake, std::vector<std::string>& warnings) {
  const auto take_text = [&](const char* name, std::string& out) {
    const auto found = values.find(name);
    if (found == values.end()) return;
    if (found->second.empty()) return mistake.set("--" + std::string(name) + ": the value is empty");
    out = found->second;
  };
  for (const OptionRow& row : option_table()) {
    const auto found = values.find(row.name);
    if (found == values.end()) continue;
    if (row.kind == OptionRow::Kind::kIgnored)
      warnings.push_back("--" + std::string(row.name) + " is known from etcd but has no effect here" + (row.help.empty() ? "" : "; ") + std::string(row.help));
    // Silence about security would be a lie: such an option ends the start, unless it asks for nothing.
    if (row.kind == OptionRow::Kind::kRefused && !found->second.empty() && option_text::parse_bool(found->second).value_or(true))
      mistake.set("--" + std::string(row.name) + ": " + std::string(row.help) + "; remove the option");
  }
  take_text("name", options.name);
  take_text("data-dir", options.data_dir);
  if (const auto token = values.find("initial-cluster-token"); token != values.end()) {
    options.initial_cluster_token = token->second;
    if (token->second.empty()) warnings.emplace_back("--initial-cluster-token is empty; a variable in the command is probably not set");
  }
  take_log_options(values, options, mistake, warnings);
  take_flag(values, "group-access", options.group_access, mistake);
  take_limit_options(values, options, mistake, warnings);
  if (const auto found = values.find("metrics"); found != values.end()) {
    options.extensive_metrics = found->second == "extensive";
    if (!options.extensive_metrics && found->second != "basic") warnings.push_back("--metrics: \"" + found->second + "\" is not one of basic, extensive, so basic is used");
  }
  take_urls(values, "listen-metrics-urls", options.listen_metrics_urls, mistake);
  take_flag(values, "import-etcd-data", options.import_etcd_data, mistake);
  options.etcd_wal_dir = text_value(values, "wal-dir");
  take_tcpstore_urls(values, options.listen_tcpstore_urls, mistake, warnings);
  take_flag(values, "keep-store-keys", options.keep_store_keys, mistake);
  if (const auto compat = parse_compat(text_value(values, "compat")); compat.is_ok()) options.compat = *compat;
  else mistake.set("--compat: " + compat.status().message());
  take_urls(values, "listen-client-urls", options.listen_client_urls, mistake);
  take_urls(values, "listen-client-http-urls", options.listen_client_http_urls, mistake);
  const auto address = [](const Url& url) { return url.host == "localhost" ? "127.0.0.1" : url.host; };
  std::erase_if(options.listen_client_http_urls, [&](const Url& url) {
    return std::ranges::any_of(options.listen_client_urls, [&](const Url& served) {
      return served.scheme == url.scheme && served.port == url.port && (address(served) == address(url) || is_wildcard(served));
    });
  });
  const bool closes_peer_port = values.contains("listen-peer-urls") && values.at("listen-peer-urls").empty();
  if (!closes_peer_port) take_urls(values, "listen-peer-urls", options.listen_peer_urls, mistake);
  take_urls(values, "advertise-client-urls", options.advertise_client_urls, mistake);
  take_urls(values, "initial-advertise-peer-urls", options.initial_advertise_peer_urls, mistake);
  options.wanted_size_file = text_value(values, "wanted-size-file");
  // As in etcd, a member with data needs no list. Without data, an empty one would found a cluster of one.
  if (!text_value(values, "initial-cluster").empty() || !has_member_data(options.data_dir.empty() ? default_data_dir(options.name) : options.data_dir))
    take_initial_cluster(values, options.name, options.initial_cluster, mistake);
  take_security_options(values, options, mistake, warnings);
  take_backup_options(values, options, mistake, warnings);
  if (mistake.text.empty()) complete(values, options, mistake, warnings);
  take_service_options(values, options, mistake, warnings);
  if (!closes_peer_port) return;
  if (!options.is_single_node()) return mistake.set("--listen-peer-urls: no URL given, but other members must reach this one; write e.g. --listen-peer-urls=http://10.0.0.1:2380");
  options.listen_peer_urls.clear();
  warnings.emplace_back("--listen-peer-urls is empty, so no other member can reach this one");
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
    CLI::Option* option = nullptr;
    if (row.is_flag) {
      option = app.add_flag_function(
          name, [&values, &row](int64_t count) { values[std::string(row.name)] = count > 0 ? "true" : "false"; },
          std::string(row.help));
      option->check(check_flag_value)->multi_option_policy(CLI::MultiOptionPolicy::TakeLast);
    } else {
      option = app.add_option_function<std::string>(
          name, [&values, &row](const std::string& text) { values[std::string(row.name)] = text; }, std::string(row.help));
      option->type_name(std::string(row.value_name))->multi_option_policy(CLI::MultiOptionPolicy::TakeLast);
    }
    option->group(hidden ? kHiddenGroup : std::string(row.group));
  }
}

/// Returns why a member with these options would be more open than it was asked to be, or an empty text.
std::string find_dropped_security(const Options& options, const OptionValues& values, OptionFindings& findings) {
  for (const NearMiss& miss : findings.near_misses)
    if (!miss.is_covered_by(values)) return miss.error;
  check_security_has_effect(values, options, findings.dropped);
  return findings.dropped.text;
}

ParsedOptions fail(std::string message) {
  ParsedOptions parsed;
  parsed.exit_code = 2;
  parsed.error = "rallypoint: " + std::move(message) + "\nTry --help.\n";
  return parsed;
}

}  // namespace

ParsedOptions parse_options(const std::vector<std::string>& args, const std::vector<std::string>& environment, OptionUse use) {
  CLI::App app{std::string(help_intro()), "rallypoint"};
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
               "The container image's argument: unless a flag, a variable or --config-file is given for it, listen on 0.0.0.0:2379, "
               "keep 1h of history and set --cors=none.")->group("About");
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
    parsed.out = "etcd Version: " + std::string(kEtcdVersion) + "\nrallypoint Version: " + kRallypointVersion + "\n";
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
    if (!name.starts_with("experimental-")) return fail("unknown option --" + name + suggest_options(name));
    // These come and go with etcd's versions, and clients see nothing of them.
    findings.warnings.push_back("--" + name + " has no effect here");
    if (const auto option = resembled_security_option(name, NameSource::kShared))
      findings.near_misses.push_back({name, *option, "unknown option --" + name + "; write --" + *option + ", or remove it"});
    const bool has_value = extra.find('=') == std::string::npos && i + 1 < extras.size() && !extras[i + 1].starts_with('-');
    if (has_value) ++i;
  }

  Options options;
  options.listen_client_urls = {{"http", "127.0.0.1", 2379}};
  options.listen_peer_urls = {{"http", "localhost", 2380}};
  OptionError mistake;
  // A command such as `recover` must not change a directory that nobody has named.
  if (use == OptionUse::kStart) remove_empty_flags(values, findings.warnings);
  const ImageOptions image(environment, values, has_image_defaults);
  const OptionVariables variables = read_variables(image.environment(), values, findings);
  options.exit_with_parent = read_exit_with_parent(environment, findings.warnings);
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
  image.complete(values);
  interpret(values, options, mistake, findings.warnings);
  read_root_password(environment, options, findings);
  if (embedded) options.initial_cluster_token = kEmbeddedToken;
  if (is_embedded(options) && embedded_folder(options).empty())
    return fail("--embedded removes its data at the end, so it takes only a temporary --data-dir; let torchrun start this member, with --rdzv_backend=rallypoint-embedded");
  options.given = values;
  image.check(options, findings);
  const auto with_variables = [&](const std::string& error) { return error + (source.empty() ? name_variables_in(error, variables) : ""); };
  std::vector<std::string> doubts;
  warn_of_doubtful_texts(values, source.empty() ? variables : OptionVariables(), doubts);
  if (!mistake.text.empty()) {
    std::string error = source + with_variables(mistake.text);
    for (const std::string& doubt : doubts) error += "\n" + doubt;  // One of them is often the cause.
    return fail(error);
  }
  findings.warnings.insert(findings.warnings.end(), doubts.begin(), doubts.end());
  if (use == OptionUse::kStart)
    if (const std::string error = find_dropped_security(options, values, findings); !error.empty()) return fail(with_variables(error));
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
