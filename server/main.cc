// rallypoint: one binary, one process per node.
#include <pthread.h>
#include <signal.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <iostream>
#include <optional>
#include <random>
#include <string>
#include <vector>

#include "client/cli/cli.h"
#include "client/net/resolver.h"
#include "raft/base/check.h"
#include "raft/base/keyed_hash.h"
#include "server/common/config/cluster_options.h"
#include "server/common/config/embedded.h"
#include "server/common/config/image_defaults.h"
#include "server/common/config/image_volumes.h"
#include "server/common/config/invocation.h"
#include "server/common/config/log_options.h"
#include "server/common/config/options.h"
#include "server/common/config/options_table.h"
#include "server/clients/console/files.h"
#include "server/clients/console/report_page.h"
#include "server/common/layer.h"
#include "server/lifecycle/directory/directory_owner.h"
#include "server/lifecycle/member/node.h"
#include "server/lifecycle/member/room_wait.h"
#include "server/lifecycle/member/shared_loop.h"
#include "server/lifecycle/member/supervisor.h"
#include "server/common/obs/logging.h"
#include "server/clients/rpc/early_listen.h"
#include "server/clients/client_port/http_server.h"
#include "server/clients/client_port/reserved_ports.h"
#include "server/lifecycle/rollout/rollout_command.h"
#include "server/lifecycle/startup/config_check.h"
#include "server/lifecycle/startup/waiting_state.h"
#include "server/lifecycle/recovery/etcdutl_import.h"
#include "server/lifecycle/recovery/leave_out_command.h"
#include "server/lifecycle/passwords/password_files.h"
#include "server/lifecycle/recovery/marker_commands.h"
#include "server/lifecycle/recovery/recover_command.h"
#include "server/lifecycle/recovery/replacement.h"
#include "server/lifecycle/recovery/restore_check.h"
#include "server/lifecycle/recovery/restore_command.h"
#include "server/lifecycle/recovery/retire_command.h"
#include "server/lifecycle/passwords/root_password_reset.h"
#include "server/common/system/build_info.h"
#include "server/common/system/cores.h"
#include "server/common/system/descriptors.h"
#include "server/common/system/parent.h"
#include "server/common/system/private_files.h"
#include "server/common/system/systemd.h"
#include "server/common/tls/certificate_checks.h"
#include "server/common/tls/certs_command.h"
#include "server/common/tls/member_tls.h"
#include "server/common/tls/revocation_watcher.h"
#include "storage/fs/posix_file_system.h"

namespace {

using namespace rallypoint;
using namespace rallypoint::server;

int fail(const Status& status) {
  log_error("can't start", {{"error", status}});
  shutdown_logging();
  return 1;
}

std::string joined(const std::vector<Url>& urls) {
  std::string text;
  for (const Url& url : urls) text += (text.empty() ? "" : ",") + url.to_string();
  return text;
}

bool is_any_address(const Url& url) { return url.host == "0.0.0.0" || url.host == "::"; }

/// Prefers the URL that clients are told to use. Browsers open neither 0.0.0.0 nor a Unix socket.
void log_console_address(const Options& options) {
  if (console_files().empty()) return;
  if (!options.serves_gateway) return log_info("the web console is off, because it needs the gateway that --enable-grpc-gateway=false closes");
  std::vector<Url> urls = options.advertise_client_urls;
  for (const auto* more : {&options.listen_client_http_urls, &options.listen_client_urls}) urls.insert(urls.end(), more->begin(), more->end());
  const auto found = std::ranges::find_if(urls, [](const Url& url) { return url.port != 0; });
  if (found == urls.end()) {
    if (!urls.empty() && urls[0].is_unix())
      log_info("the web console is at /console/ of a Unix socket; for a browser, add a TCP address with --listen-client-http-urls", {{"url", urls[0].to_string()}});
    return;
  }
  const auto at = [&](const std::string& host) { return Url{found->scheme, host, found->port}.to_string() + "/console/"; };
  if (!is_any_address(*found)) return log_info("open the web console in a browser", {{"url", at(found->host)}});
  char host_name[256] = {};
  ::gethostname(host_name, sizeof host_name - 1);
  log_info("open the web console in a browser", {{"url", at(found->host == "::" ? "::1" : "127.0.0.1")}, {"from_other_machines", at(host_name)}});
}

/// The options do not know whether this build has the console.
void add_console_to_help(std::string& output) {
  if (output.starts_with(help_intro()) && !console_files().empty())
    output.insert(help_intro().size(), "\nThe web console is at /console/ of each client URL, by default http://127.0.0.1:2379/console/");
}

/// True for `--limit 1 get key`, which etcdctl accepts, and false for `--name get`.
bool begins_with_command_option(const std::vector<std::string>& arguments) {
  const std::vector<std::string> rest = client::cli::without_global_options(arguments);
  if (rest.empty()) return false;
  std::string name = rest[0].substr(0, rest[0].find('='));
  name.erase(0, name.find_first_not_of('-'));
  const bool is_for_server = find_option(name) != nullptr || name.starts_with("experimental-") || name == "check-config" || name == "version" || name == "help" || name == "h";
  return !is_for_server && client::cli::contains_command(arguments);
}

client::cli::ProgramInfo program_info(const std::string& name) {
  client::cli::ProgramInfo info{kRallypointVersion, reported_etcd_version(process_environment()), {}, build_commit(), linked_openssl_version(), linked_rocksdb_version()};
  info.check_backup = check_restorable;
  info.name = name;
  info.report_page = report_page;
  for (const OptionRow& row : option_table())
    if (row.kind == OptionRow::Kind::kTaken) info.server_options.emplace_back(row.name);
  return info;
}

/// Of the global options of the client commands, only --compat concerns a restore.
std::vector<std::string> arguments_of_restore(const std::vector<std::string>& arguments) {
  std::vector<std::string> rest = client::cli::without_global_options(arguments);
  for (auto word = arguments.rbegin(); word != arguments.rend(); ++word) {
    if (word->starts_with("--compat=")) rest.insert(rest.begin(), *word);
    if (*word == "--compat" && word != arguments.rbegin()) rest.insert(rest.begin(), "--compat=" + word[-1]);
  }
  return rest;
}

/// Returns nothing if the arguments are those of a server.
std::optional<int> run_any_command(const Invocation& invocation) {
  const std::vector<std::string>& arguments = invocation.arguments;
  if (invocation.program != "etcdutl")
    for (const auto command : {run_certs_command, run_leave_out_command, run_marker_command, run_recover_command, run_retire_or_revive_command, run_rollout_command})
      if (const auto exit_code = command(arguments)) return exit_code;
  // Up to etcd 3.5, etcdctl restores too.
  if (const auto exit_code = run_restore_command(arguments_of_restore(arguments), invocation.program != "rallypoint")) return exit_code;
  if (invocation.program == "rallypoint" && !client::cli::is_command(arguments) && !begins_with_command_option(arguments)) return std::nullopt;
  close_early_listeners();
  return client::cli::run(arguments, program_info(invocation.program));
}

/// A failed check would print to stderr itself, and never reach its abort if that is a full pipe.
[[noreturn]] void log_and_abort(const std::string& message) {
  log_error(message);
  shutdown_logging();
  std::abort();
}

/// All threads are done and everything acknowledged is on disk; tearing the engine down would only take time.
[[noreturn]] void exit_at_once(int exit_code) {
  shutdown_logging();
  ::_exit(exit_code);
}

[[noreturn]] void stop_member(const Status& error) {
  log_error("this member stops", {{"error", error}});
  exit_at_once(1);
}

/// Returns when the data directory should be opened again. The client port answers meanwhile.
Status wait_for_room(const Options& options, const MemberTls& tls, Supervisor& supervisor, RoomWait& wait) {
  const SystemClock clock;
  if (wait.is_over(clock.monotonic())) return Status::ok();
  HttpServer http(options, wait);
  RALLY_RETURN_IF_ERROR(http.listen(tls));
  close_early_listeners();
  http.start();
  notify_systemd("READY=1");
  while (!wait.is_over(clock.monotonic()))
    if (supervisor.sleep(Duration::millis(100))) exit_at_once(0);
  http.stop();
  return Status::ok();
}

/// Runs one node with its ports. It returns OK if the data directory has changed its identity, so that another node follows.
/// Otherwise the node could not start, or its disk had no room.
Status run_node(const Options& options, storage::FileSystem& file_system, const MemberTls& tls, const std::vector<UserFromFile>& users,
                Supervisor& supervisor, RoomWait& room_wait) {
  auto bootstrapped = supervisor.prepare_node();
  if (supervisor.signal_number() != 0) exit_at_once(0);
  if (!bootstrapped.is_ok()) return bootstrapped.status();
  const unsigned threads = planned_threads(options);
  std::optional<SharedLoop> shared;
  if (SharedLoop::pays_off(threads)) shared.emplace();
  log_info("starting", {{"member", id_text(bootstrapped->identity.member)},
                        {"cluster", id_text(bootstrapped->identity.cluster_id)},
                        {"data_dir", options.data_dir},
                        {"fresh", bootstrapped->fresh},
                        {"applied", bootstrapped->restored.applied.value()},
                        {"version", kRallypointVersion},
                        {"threads", threads},
                        {"loops", shared ? "shared" : "separate"},
                        {"cores", usable_cores()}});
  const NodeSurroundings surroundings = supervisor.surroundings();
  const bool founds_alone = is_about_to_found_alone(surroundings.description, surroundings.advice);
  Node node(options, file_system, std::move(*bootstrapped), shared ? &*shared : nullptr, surroundings);
  // A cluster of one can do without its peer port. The next node warns of that.
  if (Status status = node.listen(); !status.is_ok() && !(founds_alone && options.is_single_node())) return status;
  HttpServer http(options, node, shared ? &shared->executor() : nullptr);
  if (founds_alone) http.hold_connections(kHoldClientsMax);
  RALLY_RETURN_IF_ERROR(http.listen(tls));
  RALLY_RETURN_IF_ERROR(layer().listen(http, options));
  RootPasswordReset root_password;
  RALLY_RETURN_IF_ERROR(node.cluster_id() == 0 ? Status::ok() : root_password.submit_if_requested(options, node, http.audit_log()));
  close_early_listeners();
  node.doctor().set_client_port(http.counters(), http.rpcs());
  log_info("the ports are open", {{"urls", joined(options.listen_client_urls)}, {"peer_urls", joined(options.listen_peer_urls)}});
  log_console_address(options);
  if (options.compat <= Compat::k0_2)
    log_info("--compat=0.2 is set, so the keys of a worker store end with their job unless they are kept");
  http.start();
  node.start();
  PasswordFiles password_files(users, static_cast<int>(options.bcrypt_cost), node, http.audit_log(), stop_member);
  password_files.start();
  // This does not wait for a leader: members that are started one after the other would wait for each other.
  notify_systemd("READY=1");

  using Kind = Lifecycle::Verdict::Kind;
  const Lifecycle::Verdict verdict = supervisor.watch(node);
  if (verdict.kind == Kind::kFail && !storage::is_lack_of_room(verdict.error)) stop_member(verdict.error);
  if (verdict.kind == Kind::kLeave) {
    log_info("stopping", {{"signal", supervisor.signal_number()}});
    notify_systemd("STOPPING=1");
    http.finish_requests();
  }
  password_files.stop();
  node.stop();
  http.stop();
  if (supervisor.signal_number() != 0 && verdict.kind == Kind::kLeave) supervisor.take_last_news(node);
  if (verdict.kind == Kind::kLeave) exit_at_once(0);
  if (shared) shared->executor().discard_work();
  if (verdict.kind == Kind::kFail) room_wait.remember(node, node.unflushed_bytes());
  return verdict.error;
}

void draw_hash_secret() {
  std::random_device device;
  std::uniform_int_distribution<uint64_t> any;
  set_hash_secret({any(device), any(device)});
}

}  // namespace

int main(int argc, char** argv) {
  open_standard_descriptors();
  draw_hash_secret();
  net::use_only_hosts_file_and_dns();
  net::ignore_system_openssl_config();
  const Result<Invocation> invocation = resolve_invocation({argv, argv + argc}, process_environment());
  if (!invocation.is_ok()) {
    std::fprintf(stderr, "rallypoint: %s\n", invocation.status().message().c_str());
    return 2;
  }
  for (const std::string& entry : invocation->variables)
    ::setenv(entry.substr(0, entry.find('=')).c_str(), entry.c_str() + entry.find('=') + 1, 1);
  if (const auto exit_code = run_any_command(*invocation)) return *exit_code;
  const std::vector<std::string> environment = process_environment();
  ParsedOptions parsed = parse_options(invocation->arguments, environment);
  add_console_to_help(parsed.out);
  std::fputs(parsed.out.c_str(), stdout);
  use_json_log(parsed.options ? parsed.options->logs_json : !parsed.error.empty() && asks_for_json_log(invocation->arguments, environment));
  if (is_log_json() && !parsed.error.empty()) log_error("can't start", {{"error", parsed.error.substr(0, parsed.error.rfind("\nTry"))}});
  else std::fputs(parsed.error.c_str(), stderr);
  if (!parsed.options) return parsed.exit_code;
  const Options& options = *parsed.options;
  const bool is_in_image = runs_in_image(environment);
  const Status volumes = is_in_image ? check_volumes(options, parsed.warnings) : Status::ok();
  if (parsed.only_checks && !volumes.is_ok()) {
    std::cout << "error: " << volumes.message() << '\n';
    return 1;
  }
  if (parsed.only_checks) return run_config_check(options, parsed.warnings, std::cout);
  raise_descriptor_limit();
  // A later change of the user would cancel the signal for the parent's end.
  const Status owner = act_as_owner_of(directories_of_etcd(options), RootRights::kAll);

  // Signals are waited for below; every thread started from here on inherits the mask. A peer or client that hangs up
  // must not end the process.
  sigset_t stop_signals;
  sigemptyset(&stop_signals);
  sigaddset(&stop_signals, SIGTERM);
  sigaddset(&stop_signals, SIGINT);
  pthread_sigmask(SIG_BLOCK, &stop_signals, nullptr);
  signal(SIGPIPE, SIG_IGN);
  // Tools send it to ask for a reload or a new log file. The member notices changed files by itself.
  signal(SIGHUP, SIG_IGN);
  if (is_embedded(options)) {
    sigemptyset(&stop_signals);
    if (Status status = live_as_long_as_parent(embedded_folder(options)); !status.is_ok()) return fail(status);
  } else if (options.exit_with_parent) {
    if (Status status = end_with_parent(); !status.is_ok()) return fail(status);
  }
  if (Status status = init_logging(options.log_level, options.log_outputs, options.name); !status.is_ok()) return fail(status);
  set_check_failure_hook(log_and_abort);
  for (const std::string& warning : parsed.warnings) log_warning(warning);

  if (!volumes.is_ok()) return fail(volumes);
  if (!owner.is_ok()) return fail(owner);
  const auto fail_to_read = [&](const Status& status) { return fail(is_in_image ? with_remedy_for_files(options, status) : status); };
  if (options.group_access) grant_group_access();
  const Result<MemberTls> tls = load_member_tls(options);
  if (!tls.is_ok()) return fail_to_read(tls.status());
  if (const auto warning = open_peer_port_warning(*tls)) log_warning(*warning);
  for (const CertificateValidity& certificate : certificates_in_use(*tls))
    if (const auto warning = renewal_warning(certificate)) log_warning(*warning);
  const RevocationWatcher revocations(*tls);
  std::vector<std::string> secret_warnings;
  const Result<std::string> join_secret = read_join_secret(options, secret_warnings);
  for (const std::string& warning : secret_warnings) log_warning(warning);
  if (!join_secret.is_ok()) return fail_to_read(join_secret.status());
  const auto users = read_users_from_files(options);
  if (!users.is_ok()) return fail_to_read(users.status());
  storage::PosixFileSystem file_system(/*syncs=*/!is_embedded(options));
  const auto lock = DirectoryLock::create(file_system, options.data_dir);
  if (!lock.is_ok()) return fail(lock.status());
  if (Status status = finish_replacement(options, file_system); !status.is_ok()) return fail(status);
  if (Status status = import_from_etcdutl(options, file_system, *tls); !status.is_ok()) return fail(status);
  if (Status status = may_have_cluster(options) ? Status::ok() : reserve_client_ports(options); !status.is_ok()) return fail(status);
  Supervisor supervisor(options, file_system, *tls, stop_signals, *join_secret);
  RoomWait room_wait(file_system, options.data_dir);
  for (;;) {
    Status status = run_node(options, file_system, *tls, *users, supervisor, room_wait);
    if (room_wait.begin(status, SystemClock().monotonic())) status = wait_for_room(options, *tls, supervisor, room_wait);
    if (!status.is_ok()) return fail(status);
  }
}
