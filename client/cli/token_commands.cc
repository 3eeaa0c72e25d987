#include "client/cli/token_commands.h"

#include "client/cli/job_calls.h"
#include "client/cli/options.h"
#include "client/cli/table.h"
#include "rendezvous/tokens.pb.h"

namespace rallypoint::client::cli {
namespace {

constexpr Method<v1::ListTokensRequest, v1::ListTokensResponse> kListTokens{"/rallypoint.v1.Tokens/List"};
constexpr Method<v1::RevokeTokensRequest, v1::RevokeTokensResponse> kRevokeTokens{
    "/rallypoint.v1.Tokens/Revoke"};

struct TokenOptions {
  std::string owner;
  int64_t id = 0;
};

/// An empty word, as from an unset variable, must not select the tokens of all jobs.
bool has_at_most_one_job(const Context& c) {
  return c.arguments.empty() || (c.arguments.size() == 1 && !c.arguments[0].empty());
}

Words token_row(const v1::RunToken& token) {
  const bool is_active = token.state() == v1::RunToken::ACTIVE;
  const char* state = is_active ? "active" : token.state() == v1::RunToken::PENDING ? "pending" : "ending";
  return {std::to_string(token.id()), token.run(), token.user(), state,
          is_active ? "with the job" : "in " + rough_time(token.expires_in_s() * 1'000'000)};
}

Outcome list_tokens(Context& c, const TokenOptions& options) {
  if (!has_at_most_one_job(c))
    return Outcome::bad_arguments("token list takes at most one argument, a job's id");
  v1::ListTokensRequest request;
  request.set_user(options.owner);
  if (!c.arguments.empty()) request.set_run(c.arguments[0]);
  v1::ListTokensResponse all;
  do {
    const auto page = c.session().call(kListTokens, request);
    if (!page.is_ok()) return c.failed(page.status());
    all.mutable_tokens()->MergeFrom(page->tokens());
    request.set_from(page->next());
  } while (request.from() != 0);
  if (c.printer.is_json()) {
    c.out << rally_json(all) << '\n';
    return {};
  }
  Table table{{"ID", "JOB", "OWNER", "STATE", "EXPIRES"}, {}};
  for (const v1::RunToken& token : all.tokens()) table.rows.push_back(token_row(token));
  c.out << (table.rows.empty() ? "no tokens\n" : columns(table, c.printer.width));
  return {};
}

Outcome revoke_tokens(Context& c, const TokenOptions& options) {
  if (!has_at_most_one_job(c) || (c.arguments.empty() && options.owner.empty() && options.id == 0))
    return Outcome::bad_arguments("token revoke takes one job's id, --owner or --id");
  v1::RevokeTokensRequest request;
  request.set_user(options.owner);
  request.set_id(static_cast<uint64_t>(options.id));
  if (!c.arguments.empty()) request.set_run(c.arguments[0]);
  const auto response = c.session().call(kRevokeTokens, request);
  if (!response.is_ok()) return c.failed(response.status());
  c.out << (c.printer.is_json() ? rally_json(*response) : "Tokens revoked") << '\n';
  return {};
}

std::shared_ptr<TokenOptions> declare_token_owner(CLI::App& app) {
  auto options = std::make_shared<TokenOptions>();
  add_text(app, "--owner", options->owner, "Only the tokens that this user has asked for.");
  return options;
}

Run declare_token_list(CLI::App& app) {
  return [options = declare_token_owner(app)](Context& c) { return list_tokens(c, *options); };
}

Run declare_token_revoke(CLI::App& app) {
  const auto options = declare_token_owner(app);
  add_number(app, "--id", options->id, "Only the token with this id of `token list`.", 1);
  return [options](Context& c) { return revoke_tokens(c, *options); };
}

}  // namespace

std::vector<Command> token_commands() {
  return {
      {"token list", "[job]", "Lists the tokens of jobs.",
       "It needs the role root. A token is pending until its job starts, and ending for a minute after it.",
       "rallypoint token list\nrallypoint token list --owner=trainer -w json", declare_token_list},
      {"token revoke", "[job]", "Ends tokens of jobs at once.",
       "It needs the role root. Workers that use such a token fail. Its owner can ask for a new one, unless "
       "you also change that user's password or roles.",
       "rallypoint token revoke train-7\nrallypoint token revoke --owner=trainer\nrallypoint token revoke "
       "--id=42",
       declare_token_revoke}};
}

}  // namespace rallypoint::client::cli
