// Implements Context of command.h: credentials, sessions and the descriptions of failed calls.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fstream>

#include "client/cli/command.h"
#include "client/cli/outage.h"
#include "client/cli/terminal.h"
#include "raft/base/known_texts.h"
#include "raft/base/reason.h"
#include "raft/base/saved_text.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

ChannelOptions channel_options(const GlobalOptions& global, std::vector<std::string> endpoints, std::string address = {}) {
  ChannelOptions options;
  options.address = std::move(address);
  options.endpoints = std::move(endpoints);
  const bool has_tls_options = !(global.cacert + global.cert + global.key + global.server_name).empty();
  for (std::string& endpoint : options.endpoints) {
    if (endpoint.find("://") != std::string::npos || endpoint.starts_with("unix")) continue;
    if (!global.insecure_transport) {
      endpoint.insert(0, "https://");
    } else if (global.insecure_skip_tls_verify && !has_tls_options) {
      endpoint.insert(0, "http://");  // As in etcdctl, that option alone does not switch TLS on.
    }
  }
  options.dial_timeout = global.dial_timeout.us > 0 ? global.dial_timeout : global.command_timeout;
  options.call_timeout = global.command_timeout;
  options.message_bytes_max = 1u << 30;
  options.tls = {.ca_file = global.cacert,
                 .cert_file = global.cert,
                 .key_file = global.key,
                 .server_name = global.server_name,
                 .insecure_skip_verify = global.insecure_skip_tls_verify};
  options.credentials = {.user = global.user, .password = global.password, .token = global.token};
  return options;
}

/// The remedy for each reason. {0} is "--" or "--dest-".
constexpr std::pair<Reason, std::string_view> kRemedies[] = {
    {Reason::kNoClusterData, "Name a member that has it in {0}endpoints, or wait."},
    {Reason::kNotCurrent, "`rallypoint status` shows which members can serve."},
    {Reason::kTooManyConnections, "Close other clients, or name another member in {0}endpoints."},
    {Reason::kUserEmpty,
     "Authentication is enabled. Log in with {0}user=NAME, or use a client certificate."},
    {Reason::kAuthFailed,
     "Check {0}user and the password. root can set a new one with `rallypoint user passwd`. If root "
     "cannot log in, write a password into DATA_DIR/new-root-password and restart that member."},
    {Reason::kInvalidAuthToken, "The token has expired or belongs to another cluster. Log in with {0}user=NAME."},
    {Reason::kJobTokenNeeded,
     "Each launch has a new one, which its agents print at their start; pass all of it in {0}token. The job's user needs none on a node of the job."},
    {Reason::kPermissionDenied,
     "No role of this user allows it. See `rallypoint user get NAME --detail`."},
    {Reason::kNoRootUser, "Create it first: rallypoint user add root"},
    {Reason::kUserNotFound, "`rallypoint user list` shows the users."},
    {Reason::kUserExists, "`rallypoint user passwd` changes the password of an existing user."},
    {Reason::kRoleNotFound, "`rallypoint role list` shows the roles, and `rallypoint role add` creates one."},
    {Reason::kRoleNotGranted, "`rallypoint user get NAME` shows the roles of a user."},
    {Reason::kPermissionNotGranted,
     "Name the range exactly as it was granted. See `rallypoint role get NAME`."},
    {Reason::kInvalidAuthManagement,
     "The user root must keep the role root while authentication is enabled, and a range must not be empty."},
    {Reason::kBadCertificate,
     "{0}cacert must name the CA of the members. If they require a client certificate, add {0}cert and "
     "{0}key."},
    {Reason::kNoSpace,
     "The quota is full, or the disks that `rallypoint status` names. "
     "Delete unneeded keys, then run `rallypoint compact <revision>`. The alarm clears itself; "
     "see docs/operations/full-disk.md."},
    {Reason::kCompacted, "A compaction has discarded that revision, or a restore has skipped it. `rallypoint history KEY` shows what is left."},
    {Reason::kFutureRevision, "`rallypoint get anything -w json` shows the current revision."},
    {Reason::kLeaseNotFound, "The lease has expired or was revoked. `rallypoint lease list` shows the leases."},
    {Reason::kMemberNotFound, "`rallypoint member list` shows the names and ids."},
    {Reason::kRequestTooLarge, "Send less data, or start the members with a larger --max-request-bytes. It is 1.5MiB by default and 32MiB at most."},
    {Reason::kTooManyOperations, "Split the transaction, or start the members with a larger --max-txn-ops. It is 128 by default and 100000 at most."},
};

bool is_wrong_password(const GlobalOptions& global, const std::string& password) {
  constexpr Method<etcdserverpb::AuthenticateRequest, etcdserverpb::AuthenticateResponse> kLogin{"/etcdserverpb.Auth/Authenticate"};
  ChannelOptions options = channel_options(global, global.endpoints);
  options.credentials = {};
  etcdserverpb::AuthenticateRequest request;
  request.set_name(global.user);
  request.set_password(password);
  return Session(std::move(options)).call(kLogin, request).status().reason() == Reason::kAuthFailed;
}

/// Reads the file as a member does. Earlier releases took its first line as it is, so a user may have that password.
Result<std::string> read_password_file(const GlobalOptions& global) {
  const std::string& path = global.password_file;
  std::ifstream file(path, std::ios::binary);
  if (!file)
    return Status::invalid_argument(
        fmt::format("can't read the password file {}: {}", path, std::strerror(errno)));
  const Result<std::string> read = read_to_end(file, kPasswordInputBytesMax, path);
  if (!read.is_ok()) return read.status();
  const std::string& content = *read;
  const Result<std::string> meant = saved_text::find_password(content);
  const std::string literal = saved_text::literal_first_line(content);
  const bool may_be_literal = !literal.empty() && literal.find('\0') == std::string::npos;
  if (meant.is_ok()) return may_be_literal && *meant != literal && is_wrong_password(global, *meant) ? literal : *meant;
  if (may_be_literal) return literal;
  return Status::invalid_argument(path + ": " + meant.status().message());
}

}  // namespace

Outcome printed(const Status& status) {
  return status.is_ok() ? Outcome{}
                        : Outcome{kExitBadFeature, status.message(),
                                  "The request was executed. Use -w simple or -w json to see its response."};
}

Outcome Context::prepare_credentials() {
  if (global.cert.empty() != global.key.empty())
    return Outcome::bad_arguments(fmt::format("{0}cert and {0}key must be given together", option_prefix));
  const auto plain =
      std::find_if(global.endpoints.begin(), global.endpoints.end(),
                   [](const std::string& endpoint) { return endpoint.starts_with("http://"); });
  if (plain != global.endpoints.end() && !(global.cacert.empty() && global.cert.empty()))
    return Outcome::bad_arguments(
        fmt::format("the connection to {} would not be encrypted, although certificates are given", *plain),
        fmt::format("Write https://, or remove {0}cacert, {0}cert and their variables.", option_prefix));

  const bool has_password = !global.password.empty() || !global.password_file.empty();
  if (has_password && global.user.empty() && global.token.empty() && global.cert.empty())
    return Outcome::bad_arguments("a password is given, but no user", fmt::format("Add {0}user, or remove {0}password, {0}password-file and their variables.", option_prefix));
  if (global.user.empty()) global.password.clear();
  if (global.user.empty() || !global.password.empty() || split_user(global.user, global.password)) return {};
  auto password =
      global.password_file.empty()
          ? read_password(option_prefix == "--" ? "Password: " : "Destination password: ", in, err)
          : read_password_file(global);
  if (!password.is_ok())
    return {kExitError, password.status().message(),
            fmt::format("User {} needs a password. The command's --help shows the ways to give it.",
                        global.user)};
  global.password = std::move(*password);
  return {};
}

std::string Context::variable(std::string_view name) const {
  for (const std::string& entry : environment)
    if (entry.starts_with(name) && entry.size() > name.size() && entry[name.size()] == '=')
      return entry.substr(name.size() + 1);
  return {};
}

Session& Context::session() {
  if (!session_) session_ = std::make_unique<Session>(channel_options(global, global.endpoints));
  return *session_;
}

std::unique_ptr<Session> Context::session_to(const std::string& endpoint, const std::string& address) {
  return std::make_unique<Session>(channel_options(global, {endpoint}, address));
}

std::unique_ptr<Session> Context::session_after_failed_login(const Status& error, const Words& endpoints, const std::string& address) const {
  if (error.reason() != Reason::kLoginUnavailable && error.reason() != Reason::kNoClusterData) return nullptr;
  ChannelOptions options = channel_options(global, endpoints, address);
  options.credentials = {};
  return std::make_unique<Session>(std::move(options));
}

Result<std::vector<std::string>> Context::members(bool all) {
  if (!all) return global.endpoints;
  auto list = ask_status(session(), global.endpoints, kMemberList);
  if (list.is_ok() && list->header().cluster_id() == 0) {
    // This server has no identity and knows no client URLs. A linearizable call moves on to another one.
    etcdserverpb::MemberListRequest request;
    request.set_linearizable(true);
    list = session().call(kMemberList, request);
  }
  if (!list.is_ok()) return list.status();
  std::vector<std::string> urls;
  for (const etcdserverpb::Member& member : list->members())
    urls.insert(urls.end(), member.clienturls().begin(), member.clienturls().end());
  return urls;
}

Outcome Context::failed(const Status& status, std::string_view before) const {
  Outcome outcome{kExitError, visible(status.message()), {}};
  const Reason reason = is_about_certificate(status.reason()) ? Reason::kBadCertificate : status.reason();
  const std::string where = fmt::format("{}", fmt::join(global.endpoints, ", "));
  switch (status.code()) {
    case Code::kUnavailable:
    case Code::kDeadlineExceeded:
      if (reason == Reason::kOverloaded) {
        outcome.hint = "The cluster is overloaded, and has not executed this write. Raise --command-timeout, or see `rallypoint doctor`.";
        break;
      }
      if (known_texts::names_server(status)) {
        outcome.hint = "The cluster may be too busy, or has just lost its leader. See `rallypoint doctor`.";
        break;
      }
      if (reason == Reason::kTooManyConnections) break;
      outcome.error = fmt::format("no answer from {}: {}", where, outcome.error);
      outcome.hint = "Check that a member runs there, and whether it uses http:// or https://.";
      if (option_prefix == "--") outcome.hint += " --endpoints=host:port,... selects other members.";
      break;
    case Code::kUnimplemented:
      outcome.hint =
          "The server at " + where + " does not support this command. It may be etcd or an older release.";
      break;
    case Code::kCancelled:
      outcome.code = kExitInterrupted;
      break;
    default:
      break;
  }
  const auto* remedy = std::find_if(std::begin(kRemedies), std::end(kRemedies), [&](const auto& row) {
    return row.first == reason;
  });
  if (remedy != std::end(kRemedies)) outcome.hint = fmt::format(fmt::runtime(remedy->second), option_prefix);
  const bool is_unanswered = status.code() == Code::kUnavailable || status.code() == Code::kDeadlineExceeded ||
                             status.code() == Code::kOutcomeUnknown;
  if (remedy == std::end(kRemedies) ? is_unanswered : reason == Reason::kBadCertificate)
    if (std::string cause = explain_outage(*this); !cause.empty())
      outcome = {outcome.code, visible(status.message()), std::move(cause)};
  if (status.reason() == Reason::kAuthFailed) outcome.code = kExitBadConnection;
  if (!before.empty()) outcome.error = fmt::format("{} ({})", before, outcome.error);
  return outcome;
}

}  // namespace rallypoint::client::cli
