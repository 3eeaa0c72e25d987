// The commands `user`, `role` and `auth`. Their arguments and output are etcdctl's.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include "client/auth_methods.h"
#include "client/cli/command.h"
#include "client/cli/kv_requests.h"
#include "client/cli/options.h"
#include "client/cli/terminal.h"
#include "client/cli/token_commands.h"
#include "client/kv.h"
#include "raft/base/reason.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

constexpr const char* kRootName = "root";
constexpr std::string_view kOpenEnd("\0", 1);

/// Sends a change and prints its response, which is `line` in the simple format.
template <class M>
Outcome change_auth(Context& c, const M& method, const typename M::Request& request,
                    const std::string& line) {
  auto response = c.session().call(method, request);
  return response.is_ok() ? printed(c.printer.auth(*response, line + '\n')) : c.failed(response.status());
}

std::string one_per_line(const google::protobuf::RepeatedPtrField<std::string>& names) {
  std::string text;
  for (const std::string& name : names) text += visible(name) + '\n';
  return text;
}

// ---- roles ----

/// etcdctl prints the lowest key as a zero byte, which a terminal ignores.
std::string visible_key(const std::string& key) {
  return key == kOpenEnd ? key : visible(key);
}

std::string range_text(const std::string& key, const std::string& end) {
  return end == kOpenEnd ? fmt::format("[{}, <open ended>", visible_key(key))
                         : fmt::format("[{}, {})", visible_key(key), visible(end));
}

std::string permission_lines(const pb::AuthRoleGetResponse& role, authpb::Permission::Type type) {
  std::string text;
  for (const authpb::Permission& permission : role.perm()) {
    if (permission.permtype() != type && permission.permtype() != authpb::Permission::READWRITE) continue;
    const std::string& key = permission.key();
    const std::string& end = permission.range_end();
    const bool is_prefix = !key.empty() && end == prefix_end(key);
    text += fmt::format("\t{}{}\n", end.empty() ? visible_key(key) : range_text(key, end),
                        is_prefix ? " (prefix " + visible_key(key) + ")" : "");
  }
  return text;
}

Outcome print_role(Context& c, const std::string& name) {
  pb::AuthRoleGetRequest request;
  request.set_role(name);
  auto role = c.session().call(kRoleGet, request);
  if (!role.is_ok()) return c.failed(role.status());
  const auto lines = [&](authpb::Permission::Type type) {
    return name == kRootName && role->perm().empty() ? "\t[, <open ended>\n" : permission_lines(*role, type);
  };
  return printed(
      c.printer.auth(*role, fmt::format("Role {}\nKV Read:\n{}KV Write:\n{}", visible(name),
                                        lines(authpb::Permission::READ), lines(authpb::Permission::WRITE))));
}

Outcome add_role(Context& c) {
  if (c.arguments.size() != 1) return Outcome::bad_arguments("role add takes the name of a role");
  pb::AuthRoleAddRequest request;
  request.set_name(c.arguments[0]);
  return change_auth(c, kRoleAdd, request, "Role " + request.name() + " created");
}

Outcome delete_role(Context& c) {
  if (c.arguments.size() != 1) return Outcome::bad_arguments("role delete takes the name of a role");
  pb::AuthRoleDeleteRequest request;
  request.set_role(c.arguments[0]);
  return change_auth(c, kRoleDelete, request, "Role " + request.role() + " deleted");
}

Outcome get_role(Context& c) {
  if (c.arguments.size() != 1) return Outcome::bad_arguments("role get takes the name of a role");
  return print_role(c, c.arguments[0]);
}

Outcome list_roles(Context& c) {
  if (!c.arguments.empty()) return Outcome::bad_arguments("role list takes no arguments");
  auto list = c.session().call(kRoleList, {});
  return list.is_ok() ? printed(c.printer.auth(*list, one_per_line(list->roles()))) : c.failed(list.status());
}

Outcome grant_permission(Context& c, const KeyRange& range) {
  authpb::Permission::Type type{};
  if (!authpb::Permission::Type_Parse(upper(c.arguments[1]), &type))
    return Outcome::bad_arguments("invalid permission type: " + c.arguments[1],
                                  "Use read, write or readwrite.");
  pb::AuthRoleGrantPermissionRequest request;
  request.set_name(c.arguments[0]);
  request.mutable_perm()->set_permtype(type);
  request.mutable_perm()->set_key(range.key);
  request.mutable_perm()->set_range_end(range.end);
  return change_auth(c, kRoleGrantPermission, request, "Role " + request.name() + " updated");
}

Outcome revoke_permission(Context& c, const KeyRange& range) {
  pb::AuthRoleRevokePermissionRequest request;
  request.set_role(c.arguments[0]);
  request.set_key(range.key);
  request.set_range_end(range.end);
  const std::string keys =
      range.end.empty() ? "key " + c.arguments[1] : "range " + range_text(c.arguments[1], range.end);
  return change_auth(c, kRoleRevokePermission, request,
                     "Permission of " + keys + " is revoked from role " + request.role());
}

/// Declares a command whose arguments from `key_position` on are a range of keys.
template <Outcome (*function)(Context&, const KeyRange&), int key_position>
Run with_key_range(CLI::App& app) {
  const auto prefix = std::make_shared<bool>(false);
  const auto from_key = std::make_shared<bool>(false);
  add_range_flags(app, *prefix, *from_key);
  return [prefix, from_key](Context& c) -> Outcome {
    if (std::ssize(c.arguments) <= key_position)
      return Outcome::bad_arguments(
          fmt::format("expected at least {} arguments, got {}", key_position + 1, c.arguments.size()));
    auto range =
        key_range({c.arguments.begin() + key_position, c.arguments.end()}, *prefix, *from_key, "role");
    if (!range.is_ok()) return Outcome::bad_arguments(range.status().message());
    if (range->key.empty()) range->key.assign(1, '\0');  // The smallest valid key.
    return function(c, *range);
  };
}

// ---- users ----

std::shared_ptr<bool> add_interactive_flag(CLI::App& app) {
  auto interactive = std::make_shared<bool>(true);
  app.add_flag("--interactive", *interactive,
               "With =false, read the password once from the standard input. [true]");
  return interactive;
}

Outcome ask_new_password(Context& c, const std::string& user, bool confirm, std::string& password) {
  auto first = read_password("Password of " + user + ": ", c.in, c.err);
  if (!first.is_ok()) return Outcome::bad_arguments(first.status().message());
  password = std::move(*first);
  if (!confirm) return {};
  auto second = read_password("Type password of " + user + " again for confirmation: ", c.in, c.err);
  if (second.is_ok() && *second == password) return {};
  return Outcome::bad_arguments("given passwords are different",
                                "Enter the same password twice, or once with --interactive=false.");
}

Run declare_user_add(CLI::App& app) {
  const auto interactive = add_interactive_flag(app);
  const auto given = std::make_shared<std::string>();
  const auto no_password = std::make_shared<bool>(false);
  add_text(app, "--new-user-password", *given, "The password. The name may then contain a colon.");
  app.add_flag("--no-password", *no_password, "The user can only use a client certificate.");
  return [=](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return Outcome::bad_arguments("user add takes the name of a user");
    std::string name = c.arguments[0];
    std::string password = *no_password ? "" : *given;
    if (!*no_password && password.empty() && !split_user(name, password))
      if (Outcome asked = ask_new_password(c, name, *interactive, password); asked.code != kExitOk)
        return asked;
    if (name.empty()) return Outcome::bad_arguments("empty user name is not allowed");
    pb::AuthUserAddRequest request;
    request.set_name(name);
    request.set_password(password);
    request.mutable_options()->set_no_password(*no_password);
    return change_auth(c, kUserAdd, request, "User " + name + " created");
  };
}

Run declare_user_passwd(CLI::App& app) {
  return [interactive = add_interactive_flag(app)](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return Outcome::bad_arguments("user passwd takes the name of a user");
    pb::AuthUserChangePasswordRequest request;
    request.set_name(c.arguments[0]);
    const Outcome asked = ask_new_password(c, request.name(), *interactive, *request.mutable_password());
    return asked.code == kExitOk ? change_auth(c, kUserChangePassword, request, "Password updated") : asked;
  };
}

Run declare_user_get(CLI::App& app) {
  const auto detail = std::make_shared<bool>(false);
  app.add_flag("--detail", *detail, "Also print the permissions of each role.");
  return [detail](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return Outcome::bad_arguments("user get takes the name of a user");
    pb::AuthUserGetRequest request;
    request.set_name(c.arguments[0]);
    auto user = c.session().call(kUserGet, request);
    if (!user.is_ok()) return c.failed(user.status());
    const std::string title = "User: " + request.name() + '\n';
    if (!*detail)
      return printed(
          c.printer.auth(*user, fmt::format("{}Roles:{}{}\n", title, user->roles().empty() ? "" : " ",
                                            visible(fmt::format("{}", fmt::join(user->roles(), " "))))));
    c.out << title;
    for (const std::string& role : user->roles()) {
      c.out << '\n';
      if (Outcome outcome = print_role(c, role); outcome.code != kExitOk) return outcome;
    }
    return {};
  };
}

Outcome delete_user(Context& c) {
  if (c.arguments.size() != 1) return Outcome::bad_arguments("user delete takes the name of a user");
  pb::AuthUserDeleteRequest request;
  request.set_name(c.arguments[0]);
  return change_auth(c, kUserDelete, request, "User " + request.name() + " deleted");
}

Outcome list_users(Context& c) {
  if (!c.arguments.empty()) return Outcome::bad_arguments("user list takes no arguments");
  auto list = c.session().call(kUserList, {});
  return list.is_ok() ? printed(c.printer.auth(*list, one_per_line(list->users()))) : c.failed(list.status());
}

Outcome grant_role(Context& c) {
  if (c.arguments.size() != 2) return Outcome::bad_arguments("user grant-role takes a user and a role");
  pb::AuthUserGrantRoleRequest request;
  request.set_user(c.arguments[0]);
  request.set_role(c.arguments[1]);
  return change_auth(c, kUserGrantRole, request,
                     "Role " + request.role() + " is granted to user " + request.user());
}

Outcome revoke_role(Context& c) {
  if (c.arguments.size() != 2) return Outcome::bad_arguments("user revoke-role takes a user and a role");
  pb::AuthUserRevokeRoleRequest request;
  request.set_name(c.arguments[0]);
  request.set_role(c.arguments[1]);
  return change_auth(c, kUserRevokeRole, request,
                     "Role " + request.role() + " is revoked from user " + request.name());
}

// ---- auth ----

Status grant_root_role(Session& session) {
  pb::AuthRoleAddRequest role;
  role.set_name(kRootName);
  const Status added = session.call(kRoleAdd, role).status();
  if (!added.is_ok() && added.reason() != Reason::kRoleExists) return added;
  pb::AuthUserGrantRoleRequest grant;
  grant.set_user(kRootName);
  grant.set_role(kRootName);
  return session.call(kUserGrantRole, grant).status();
}

Outcome enable_auth(Context& c) {
  if (!c.arguments.empty()) return Outcome::bad_arguments("auth enable takes no arguments");
  Status status = c.session().call(kAuthEnable, {}).status();
  if (status.reason() == Reason::kNoRootRole) {
    status = grant_root_role(c.session());
    if (status.is_ok()) status = c.session().call(kAuthEnable, {}).status();
  }
  if (!status.is_ok()) return c.failed(status);
  c.out << "Authentication Enabled\n";
  return {};
}

Outcome disable_auth(Context& c) {
  if (!c.arguments.empty()) return Outcome::bad_arguments("auth disable takes no arguments");
  if (const auto response = c.session().call(kAuthDisable, {}); !response.is_ok())
    return c.failed(response.status());
  c.out << "Authentication Disabled\n";
  return {};
}

Outcome print_auth_status(Context& c) {
  if (!c.arguments.empty()) return Outcome::bad_arguments("auth status takes no arguments");
  auto state = c.session().call(kAuthStatus, {});
  if (!state.is_ok()) return c.failed(state.status());
  return printed(c.printer.auth(*state, fmt::format("Authentication Status: {}\nAuthRevision: {}\n",
                                                    state->enabled(), state->authrevision())));
}

}  // namespace

std::vector<Command> auth_commands() {
  std::vector<Command> rows = {
      {"certs", "<create|renew|revoke>", "Creates, renews and revokes TLS certificates.", "",
       "rallypoint certs --help", nullptr},
      {"auth enable", "", "Requires all clients to authenticate.",
       "The user root must exist. It is granted the role root if necessary.",
       "rallypoint user add root\nrallypoint auth enable", without_options<enable_auth>},
      {"auth disable", "", "Gives every client full access.", "Users and roles are kept.",
       "rallypoint auth disable --user=root", without_options<disable_auth>},
      {"auth status", "", "Shows whether authentication is enabled.", "", "rallypoint auth status",
       without_options<print_auth_status>},
      {"user add", "<name[:password]>", "Creates a user.", "Asks for the password if none is given.",
       "rallypoint user add trainer\nrallypoint user add trainer --interactive=false < password.txt",
       declare_user_add},
      {"user delete", "<name>", "Deletes a user.", "", "rallypoint user delete trainer",
       without_options<delete_user>},
      {"user get", "<name>", "Shows the roles of a user.", "", "rallypoint user get trainer --detail",
       declare_user_get},
      {"user list", "", "Lists the users.", "", "rallypoint user list", without_options<list_users>},
      {"user passwd", "<name>", "Changes the password of a user.", "", "rallypoint user passwd trainer",
       declare_user_passwd},
      {"user grant-role", "<user> <role>", "Grants a role to a user.", "",
       "rallypoint user grant-role trainer vision", without_options<grant_role>},
      {"user revoke-role", "<user> <role>", "Revokes a role from a user.", "",
       "rallypoint user revoke-role trainer vision", without_options<revoke_role>},
      {"role add", "<name>", "Creates a role without permissions.", "", "rallypoint role add vision",
       without_options<add_role>},
      {"role delete", "<name>", "Deletes a role and revokes it from all users.", "",
       "rallypoint role delete vision", without_options<delete_role>},
      {"role get", "<name>", "Shows the permissions of a role.", "", "rallypoint role get vision",
       without_options<get_role>},
      {"role list", "", "Lists the roles.", "", "rallypoint role list", without_options<list_roles>},
      {"role grant-permission", "<role> <read|write|readwrite> <key> [range_end]",
       "Lets a role read or write a range of keys.", "",
       "rallypoint role grant-permission vision readwrite vision/ --prefix",
       with_key_range<grant_permission, 2>},
      {"role revoke-permission", "<role> <key> [range_end]", "Removes a permission from a role.",
       "Name the range exactly as it was granted.",
       "rallypoint role revoke-permission vision vision/ --prefix", with_key_range<revoke_permission, 1>},
  };
  for (const Command& row : token_commands()) rows.push_back(row);
  for (Command& row : rows) row.group = "Security";
  return rows;
}

}  // namespace rallypoint::client::cli
