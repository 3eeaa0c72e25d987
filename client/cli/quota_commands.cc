// The commands `quota set`, `quota list` and `quota remove`.
#include <array>
#include <memory>
#include <optional>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/cli/table.h"
#include "client/cli/text.h"
#include "raft/base/quantity.h"
#include "rendezvous/quota.pb.h"

namespace rallypoint::client::cli {
namespace {

constexpr Method<v1::SetQuotaRequest, v1::QuotasResponse> kSetQuota{"/rallypoint.v1.Quotas/Set", true};
constexpr Method<v1::ListQuotasRequest, v1::QuotasResponse> kListQuotas{"/rallypoint.v1.Quotas/List"};

using QuotaUse = v1::QuotasResponse::Use;

struct QuotaOption {
  const char* name;
  const char* type;
  const char* help;
  void (v1::SetQuotaRequest::*set)(int64_t);
};
constexpr std::array<QuotaOption, 4> kQuotaOptions{{
    {"--bytes", "SIZE", "The most bytes, with old revisions: 500MB, 2GiB.", &v1::SetQuotaRequest::set_bytes},
    {"--keys", "N", "The most v3 keys, v2 keys and keys of worker stores.", &v1::SetQuotaRequest::set_keys},
    {"--jobs", "N", "The most jobs that have not ended.", &v1::SetQuotaRequest::set_jobs},
    {"--stores", "N", "The most worker stores of attempt 0.", &v1::SetQuotaRequest::set_stores},
}};
using TypedLimits = std::array<std::optional<std::string>, kQuotaOptions.size()>;

constexpr uint64_t kQuotaLimitMax = uint64_t{1} << 62;
/// A smaller quota was probably meant in MB or GB.
constexpr int64_t kPlausibleQuotaBytesMin = 1000;

/// Returns -1 for no limit.
std::optional<int64_t> parse_quota_limit(const std::string& text) {
  if (upper(text) == "NONE" || upper(text) == "UNLIMITED" || text == "-1") return -1;
  const std::optional<uint64_t> limit = quantity::parse_size(text);
  if (!limit || *limit > kQuotaLimitMax) return std::nullopt;
  return static_cast<int64_t>(*limit);
}

std::string quota_amount_text(const QuotaUse& use, int64_t amount) {
  return use.resource().ends_with("bytes") ? size_text(static_cast<uint64_t>(amount))
                                           : std::to_string(amount);
}

Words quota_use_row(std::string owner, const QuotaUse& use) {
  std::string note;
  if (use.old_bytes() != 0) note = quota_amount_text(use, use.old_bytes()) + " in old revisions";
  if (use.drops_oldest()) note = "the oldest go first";
  std::string share = "-";
  if (use.has_limit()) share = std::to_string(use.limit() == 0 ? 100 : use.used() * 100 / use.limit()) + "%";
  return {std::move(owner),
          use.resource(),
          quota_amount_text(use, use.used()),
          use.has_limit() ? quota_amount_text(use, use.limit()) : "none",
          share,
          note};
}

std::string quota_table(const v1::QuotasResponse& response, size_t width) {
  Table table{{"PREFIX", "RESOURCE", "USED", "LIMIT", "FULL", "NOTE"}, {}};
  for (const v1::QuotasResponse::Quota& quota : response.quotas()) {
    // `quota remove` needs the whole prefix. A byte that is not printable takes four columns.
    const std::string prefix =
        quota.prefix().empty() ? "''" : shown(quota.prefix(), 4 * quota.prefix().size());
    for (const QuotaUse& use : quota.uses())
      if (use.has_limit() || use.used() != 0 || use.resource() == "bytes")
        table.rows.push_back(quota_use_row(prefix, use));
  }
  for (const QuotaUse& use : response.cluster()) table.rows.push_back(quota_use_row("(cluster)", use));
  return table.rows.empty() ? "no quotas\n" : columns(table, width);
}

/// `text` replaces the table, unless it is empty.
Outcome print_quotas(Context& context, const Result<v1::QuotasResponse>& response,
                     const std::string& text = {}) {
  if (!response.is_ok()) {
    Outcome outcome = context.failed(response.status());
    if (response.status().code() == Code::kUnimplemented)
      outcome.hint = "This member runs a release without quotas. Upgrade all members.";
    if (response.status().code() == Code::kPermissionDenied)
      outcome.hint = "Only root changes quotas, and listing them needs a user.";
    return outcome;
  }
  if (context.printer.is_json())
    context.out << rally_json(*response) << '\n';
  else
    context.out << (text.empty() ? quota_table(*response, context.printer.width) : text);
  return {};
}

Outcome take_quota_prefix(const Context& context, const std::string& command, v1::SetQuotaRequest& request) {
  if (context.arguments.size() != 1)
    return Outcome::bad_arguments(command + " takes one argument, the prefix",
                                  "Examples are /vision/ and /rallypoint/jobs/vision-. A limit is an option "
                                  "with one word: --bytes 500MB.");
  if (!is_utf8(context.arguments[0])) return Outcome::bad_arguments("the prefix of a quota must be UTF-8");
  request.set_prefix(context.arguments[0]);
  return {};
}

/// Says why a valid quota probably does not cover what was meant. Otherwise the text is empty.
std::string doubt_about_quota(const v1::SetQuotaRequest& request) {
  constexpr std::string_view kJobs = "/rallypoint/jobs/";
  const std::string& prefix = request.prefix();
  if (prefix.empty()) return "the empty prefix covers the data of all teams together.";
  if (prefix.ends_with('*'))
    return "a prefix is no pattern, so this quota covers only names that have the * in them.";
  const bool limits_jobs =
      (request.has_jobs() && request.jobs() >= 0) || (request.has_stores() && request.stores() >= 0);
  if (limits_jobs && !prefix.starts_with(kJobs) && !kJobs.starts_with(prefix))
    return "--jobs and --stores have no effect here. The jobs and stores named vision-* have the prefix "
           "/rallypoint/jobs/vision-.";
  if (const std::string bytes = std::to_string(request.bytes());
      request.bytes() > 0 && request.bytes() < kPlausibleQuotaBytesMin)
    return "this quota allows only " + bytes + " bytes. You probably meant " + bytes + "MB or " + bytes +
           "GB.";
  return {};
}

Outcome set_quota(Context& context, const TypedLimits& typed) {
  v1::SetQuotaRequest request;
  if (Outcome wrong = take_quota_prefix(context, "quota set", request); wrong.code != kExitOk) return wrong;
  if (typed == TypedLimits())
    return Outcome::bad_arguments("quota set needs a limit", "Give --bytes, --keys, --jobs or --stores.");
  for (size_t i = 0; i < typed.size(); ++i) {
    if (!typed[i]) continue;
    const std::optional<int64_t> limit = parse_quota_limit(*typed[i]);
    if (!limit)
      return Outcome::bad_arguments(
          std::string(kQuotaOptions[i].name) + " is " + go_quoted(*typed[i]) +
              ", which is not a size or number",
          "Write it like 1000, 10k, 500MB or 1.5GiB. The word none removes the limit.");
    (request.*kQuotaOptions[i].set)(*limit);
  }
  const auto response = context.session().call(kSetQuota, request);
  if (const std::string doubt = doubt_about_quota(request); response.is_ok() && !doubt.empty())
    context.err << "Warning: " << doubt << '\n';
  return print_quotas(context, response);
}

Run declare_quota_set(CLI::App& app) {
  auto typed = std::make_shared<TypedLimits>();
  for (size_t i = 0; i < kQuotaOptions.size(); ++i)
    app.add_option_function<std::string>(
           kQuotaOptions[i].name, [typed, i](const std::string& text) { (*typed)[i] = text; },
           kQuotaOptions[i].help)
        ->type_name(kQuotaOptions[i].type);
  return [typed](Context& context) { return set_quota(context, *typed); };
}

Outcome list_all_quotas(Context& context) {
  if (!context.arguments.empty())
    return Outcome::bad_arguments("quota list takes no argument", "It shows all quotas that apply to you.");
  return print_quotas(context, context.session().call(kListQuotas, v1::ListQuotasRequest()));
}

Outcome remove_quota(Context& context) {
  v1::SetQuotaRequest request;
  if (Outcome wrong = take_quota_prefix(context, "quota remove", request); wrong.code != kExitOk)
    return wrong;
  request.set_remove(true);
  return print_quotas(context, context.session().call(kSetQuota, request),
                      "The quota of " + go_quoted(request.prefix()) + " was removed.\n");
}

}  // namespace

std::vector<Command> quota_commands() {
  return {
      {"quota set", "<prefix>", "Limits the keys, jobs and stores under a prefix.",
       "It covers what a permission for the same prefix covers. A limit that is not given stays as it "
       "is, and the word none removes one. Data above a new limit stays readable. Only root may call it.",
       "rallypoint quota set /vision/ --bytes 500MB --keys 100k\n"
       "rallypoint quota set /rallypoint/jobs/vision- --bytes 1GiB --jobs 50",
       declare_quota_set, "Cluster"},
      {"quota list", "", "Shows the quotas and limits with their use.",
       "A user sees the quotas under which the user may read. Root also sees the limits of the cluster.",
       "rallypoint quota list\nrallypoint quota list -w json", without_options<list_all_quotas>, "Cluster"},
      {"quota remove", "<prefix>", "Removes the quota of a prefix.", "The data stays. Only root may call it.",
       "rallypoint quota remove /vision/", without_options<remove_quota>, "Cluster"}};
}

}  // namespace rallypoint::client::cli
