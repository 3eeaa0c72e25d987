// The parts of a command: its row in the command table, its options, the context in which it runs and its
// outcome. Exit codes are etcdctl's.
#pragma once

#include <CLI/CLI.hpp>
#include <functional>
#include <istream>
#include <memory>
#include <ostream>
#include <string>
#include <string_view>
#include <vector>

#include "client/channel.h"
#include "client/cli/cli.h"
#include "client/cli/printer.h"
#include "client/cli/session.h"
#include "client/cli/text.h"
#include "raft/base/compat.h"

namespace rallypoint::client::cli {

enum ExitCode : int {
  kExitOk = 0,
  kExitError = 1,
  kExitBadConnection = 2,
  kExitInvalidInput = 3,
  kExitBadFeature = 4,
  kExitInterrupted = 5,
  kExitIo = 6,
  kExitFoundWarnings = 7,  ///< These two are only of `doctor`.
  kExitFoundErrors = 8,
  kExitBadArguments = 128,
};

/// How a command ended. `error` and `hint` (what to do next) go to stderr; both may be empty.
struct Outcome {
  int code = kExitOk;
  std::string error;
  std::string hint;

  static Outcome bad_arguments(std::string error, std::string hint = {}) {
    return {kExitBadArguments, std::move(error), std::move(hint)};
  }
};

/// Converts the status of a printer, which fails if its format does not support the response.
Outcome printed(const Status& status);

/// The options of all commands.
struct GlobalOptions {
  Words endpoints = {"127.0.0.1:2379"};
  Duration dial_timeout = Duration::seconds(2);  ///< With 0, only `command_timeout` applies.
  Duration command_timeout = Duration::seconds(5);
  std::string write_out = "simple";
  bool hex = false;
  Compat compat = Compat::kNone;
  bool help = false;

  std::string cacert, cert, key, server_name;
  bool insecure_transport = true;
  bool insecure_skip_tls_verify = false;
  std::string user;  ///< May be "name:password" until Context::prepare_credentials() has run.
  std::string password, password_file;
  std::string token;
};

/// The surroundings of a command. Tests replace them.
struct Process {
  const ProgramInfo& program;
  const Words& environment;
  std::istream& in;
  std::ostream& out;
  std::ostream& err;
};

/// The parsed command line and the connection to one cluster.
struct Context : Process {
  Context(const Process& process, GlobalOptions global, Words arguments, Words after_dashes, Printer& printer)
      : Process(process),
        global(std::move(global)),
        arguments(std::move(arguments)),
        after_dashes(std::move(after_dashes)),
        printer(printer) {}

  GlobalOptions global;
  Words arguments;     ///< Without the name of the command and without options.
  Words after_dashes;  ///< The words after "--". They are also the end of `arguments`.
  Printer& printer;
  std::string_view option_prefix = "--";  ///< How messages name the TLS and user options of this cluster.

  /// Checks the TLS and user options and asks for a missing password. Must precede the first session.
  Outcome prepare_credentials();
  /// Returns the value of an environment variable, or an empty text.
  [[nodiscard]] std::string variable(std::string_view name) const;
  /// Returns the session that uses any of the endpoints. It is created on first use.
  Session& session();
  /// Creates a session that uses only this endpoint, and only this IP address of it if one is given.
  std::unique_ptr<Session> session_to(const std::string& endpoint, const std::string& address = {});
  /// For the status and the members. A member that is catching up cannot check a login without a leader, but it
  /// answers these calls without one. `session` uses `endpoints`.
  template <class M>
  Result<typename M::Response> ask_status(Session& session, const Words& endpoints, const M& method) {
    auto answer = session.call(method, typename M::Request());
    const auto anonymous = session_after_failed_login(answer.status(), endpoints);
    if (anonymous == nullptr) return answer;
    auto second = anonymous->call(method, typename M::Request());
    return second.is_ok() ? second : answer;
  }
  /// Returns a session without the user's login, or null if that cannot help against the error.
  [[nodiscard]] std::unique_ptr<Session> session_after_failed_login(const Status& error,
                                                                    const Words& endpoints, const std::string& address = {}) const;
  /// Returns the endpoints, or with `all` the client URLs of all members.
  Result<Words> members(bool all);
  /// Describes a failed call with its cause and a remedy. `before` says what was attempted.
  /// After a timeout or a refused certificate it asks the endpoints for the cause (client/cli/outage.h).
  [[nodiscard]] Outcome failed(const Status& status, std::string_view before = {}) const;

 private:
  std::unique_ptr<Session> session_;
};

using Run = std::function<Outcome(Context&)>;

/// The Command::declare of a command that has no options of its own.
template <Outcome (*function)(Context&)>
Run without_options(CLI::App&) {
  return function;
}

/// A local command contacts no member, so it never asks for a password.
enum class Reach { kCluster, kLocal };

struct Command {
  std::string_view name;       ///< "lease grant"
  std::string_view arguments;  ///< "<ttl>"
  std::string_view summary;
  std::string_view details;   ///< May be empty. The help wraps it.
  std::string_view examples;  ///< Shell lines of at most 78 columns.
  /// Adds the options and returns the function to run. Null if server/main.cc runs the command.
  Run (*declare)(CLI::App& app) = nullptr;
  std::string_view group = "Keys";
  Reach reach = Reach::kCluster;
};

/// Defragments the members one after the other and prints a line for each.
Outcome defragment(Context& c, const Words& endpoints);

// Each file of commands returns its rows.
std::vector<Command> kv_commands();
std::vector<Command> txn_commands();
std::vector<Command> watch_commands();
std::vector<Command> undo_commands();
std::vector<Command> lease_commands();
std::vector<Command> lock_commands();
std::vector<Command> member_commands();
std::vector<Command> status_commands();
std::vector<Command> endpoint_commands();
std::vector<Command> doctor_commands();
std::vector<Command> downgrade_commands();
std::vector<Command> snapshot_commands();
std::vector<Command> job_commands();
std::vector<Command> report_commands();
std::vector<Command> save_commands();
std::vector<Command> node_commands();
std::vector<Command> drain_commands();
std::vector<Command> store_commands();
std::vector<Command> quota_commands();
std::vector<Command> lighthouse_commands();
std::vector<Command> inspect_commands();
std::vector<Command> top_commands();
std::vector<Command> auth_commands();
std::vector<Command> check_commands();
std::vector<Command> mirror_commands();
std::vector<Command> help_commands();
std::vector<Command> completion_commands();

}  // namespace rallypoint::client::cli
