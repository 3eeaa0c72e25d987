// The commands `space`, `locks` and `clients`, which print lists of the service Inspect.
#include <fmt/format.h>

#include <algorithm>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/cli/options.h"
#include "client/cli/table.h"
#include "rendezvous/inspect.pb.h"

namespace rallypoint::client::cli {
namespace {

constexpr Method<v1::InspectSpaceRequest, v1::InspectSpaceResponse> kInspectSpace{
    "/rallypoint.v1.Inspect/Space"};
constexpr Method<v1::InspectLocksRequest, v1::InspectLocksResponse> kInspectLocks{
    "/rallypoint.v1.Inspect/Locks"};
constexpr Method<v1::InspectClientsRequest, v1::InspectClientsResponse> kInspectClients{
    "/rallypoint.v1.Inspect/Clients"};

using SpaceUsage = v1::InspectSpaceResponse::Usage;

struct InspectOptions {
  int64_t limit = 20;
  bool v2 = false;
  bool by_bytes = false;
};

Outcome inspection_failed(const Context& context, const Status& status) {
  Outcome outcome = context.failed(status);
  if (status.code() == Code::kUnimplemented)
    outcome.hint = "This member runs a release that does not have this command. Upgrade it.";
  return outcome;
}

/// The next command may need all of it. A byte that is not printable takes four columns.
std::string whole_name(const std::string& name) {
  return name.empty() ? "-" : shown(name, 4 * name.size());
}

void add_usage(SpaceUsage& sum, const SpaceUsage& part) {
  sum.set_keys(sum.keys() + part.keys());
  sum.set_live_bytes(sum.live_bytes() + part.live_bytes());
  sum.set_old_revisions(sum.old_revisions() + part.old_revisions());
  sum.set_old_bytes(sum.old_bytes() + part.old_bytes());
}

uint64_t all_bytes_of(const SpaceUsage& usage) {
  return usage.live_bytes() + usage.old_bytes();
}

/// Joins all scans, and keeps the `limit` largest children.
Result<v1::InspectSpaceResponse> read_space(Session& session, v1::InspectSpaceRequest request,
                                            int64_t limit) {
  v1::InspectSpaceResponse all;
  do {
    const auto scan = session.call(kInspectSpace, request);
    if (!scan.is_ok()) return scan.status();
    for (const SpaceUsage& child : scan->children()) {
      auto& known = *all.mutable_children();
      const auto same = std::ranges::find(known, child.key(), &SpaceUsage::key);
      same == known.end() ? known.Add()->CopyFrom(child) : add_usage(*same, child);
    }
    add_usage(*all.mutable_total(), scan->total());
    all.set_children_left_out(all.children_left_out() + scan->children_left_out());
    *all.mutable_now() = scan->now();
    all.set_prefix(scan->prefix());
    all.set_keys_in_store(scan->keys_in_store());
    request.set_from(scan->next());
  } while (!request.from().empty());
  auto& children = *all.mutable_children();
  std::stable_sort(children.begin(), children.end(), [](const SpaceUsage& a, const SpaceUsage& b) {
    return all_bytes_of(a) > all_bytes_of(b);
  });
  for (; children.size() > limit; children.RemoveLast())
    all.set_children_left_out(all.children_left_out() + 1);
  return all;
}

Words space_row(const std::string& name, const SpaceUsage& usage, const SpaceUsage& total) {
  const double share = static_cast<double>(all_bytes_of(usage)) / static_cast<double>(all_bytes_of(total));
  return {name,
          std::to_string(usage.keys()),
          size_text(usage.live_bytes()),
          std::to_string(usage.old_revisions()),
          size_text(usage.old_bytes()),
          fmt::format("{:.0f} %", 100 * share)};
}

Outcome print_space(Context& context, const InspectOptions& options) {
  if (context.arguments.size() > 1)
    return Outcome::bad_arguments("space takes at most one argument, a prefix");
  v1::InspectSpaceRequest request;
  if (!context.arguments.empty()) request.set_prefix(context.arguments[0]);
  request.set_v2(options.v2);
  const auto space = read_space(context.session(), request, options.limit);
  if (!space.is_ok()) return inspection_failed(context, space.status());
  if (context.printer.is_json()) return context.out << rally_json(*space) << '\n', Outcome();
  if (all_bytes_of(space->total()) == 0) return context.out << "no keys\n", Outcome();
  Table table{{"PREFIX OR KEY", "KEYS", "LIVE", "OLD REVISIONS", "OLD", "SHARE"}, {}};
  for (const SpaceUsage& child : space->children())
    table.rows.push_back(space_row(whole_name(child.key()), child, space->total()));
  const uint64_t more = space->children_left_out();
  table.rows.push_back(space_row(more == 0 ? "total" : fmt::format("total, with {} more", more),
                                 space->total(), space->total()));
  context.out << columns(table, context.printer.width);
  return {};
}

Words lock_row(const v1::InspectLocksResponse::Lock& lock, int64_t now_us) {
  const v1::InspectedLease& lease = lock.holder().lease();
  const bool is_foreign = !lock.holder().has_lease();
  return {
      whole_name(lock.name()),
      whole_name(lease.user()),
      whole_name(lease.address()),
      is_foreign ? "none: blocked by the key " + whole_name(lock.holder().key()) : lease_id(lease.id()),
      lease.granted_unix_us() == 0 ? "-" : rough_time(std::max<int64_t>(now_us - lease.granted_unix_us(), 0)),
      is_foreign ? "-" : std::to_string(lease.ttl_s()) + " s",
      std::to_string(lock.waiting())};
}

Outcome print_locks(Context& context) {
  if (context.arguments.size() > 1)
    return Outcome::bad_arguments("locks takes at most one argument, a prefix");
  v1::InspectLocksRequest request;
  if (!context.arguments.empty()) request.set_prefix(context.arguments[0]);
  v1::InspectLocksResponse all;
  do {
    const auto page = context.session().call(kInspectLocks, request);
    if (!page.is_ok()) return inspection_failed(context, page.status());
    all.MergeFrom(*page);
    request.set_from(page->next());
  } while (!request.from().empty());
  all.clear_next();
  if (context.printer.is_json()) return context.out << rally_json(all) << '\n', Outcome();
  Table table{{"LOCK", "USER", "ADDRESS", "LEASE", "LEASE AGE", "TTL", "WAITING"}, {}};
  for (const auto& lock : all.locks()) table.rows.push_back(lock_row(lock, all.now().unix_us()));
  context.out << (table.rows.empty() ? "no locks\n" : columns(table, context.printer.width));
  return {};
}

Outcome print_clients(Context& context, const InspectOptions& options) {
  if (!context.arguments.empty())
    return Outcome::bad_arguments("clients takes no argument", "Choose the member with --endpoints.");
  v1::InspectClientsRequest request;
  request.set_limit(static_cast<uint32_t>(std::min<int64_t>(options.limit, UINT32_MAX)));
  request.set_by_bytes(options.by_bytes);
  const auto busiest = context.session().call(kInspectClients, request);
  if (!busiest.is_ok()) return inspection_failed(context, busiest.status());
  if (context.printer.is_json()) return context.out << rally_json(*busiest) << '\n', Outcome();
  Table table{{"USER", "ADDRESS", "METHOD", "CALLS", "RECEIVED", "SENT"}, {}};
  for (const auto& client : busiest->clients())
    table.rows.push_back({whole_name(client.user()), whole_name(client.address()),
                          whole_name(client.method()), std::to_string(client.calls()),
                          size_text(client.request_bytes()), size_text(client.response_bytes())});
  context.out << fmt::format("member {}: {} calls in the last {}\n", member_id(busiest->member_id()),
                             busiest->total().calls(), rough_time(busiest->window_us()));
  if (!table.rows.empty()) context.out << columns(table, context.printer.width);
  return {};
}

std::shared_ptr<InspectOptions> declare_row_limit(CLI::App& app) {
  auto options = std::make_shared<InspectOptions>();
  add_number(app, "--limit", options->limit,
             "Print at most this many rows (default 20). A member sends up to 200.", 1);
  return options;
}

Run declare_space(CLI::App& app) {
  const auto options = declare_row_limit(app);
  app.add_flag("--v2", options->v2, "Measure the v2 tree, which has a limit of its own.");
  return [options](Context& context) { return print_space(context, *options); };
}

Run declare_clients(CLI::App& app) {
  const auto options = declare_row_limit(app);
  app.add_flag("--by-bytes", options->by_bytes, "Sort by bytes, and not by calls.");
  return [options](Context& context) { return print_clients(context, *options); };
}

}  // namespace

std::vector<Command> inspect_commands() {
  return {
      {"locks", "[<prefix>]", "Lists locks and elections with their holders.",
       "The user, the address and the age are those of the holder's lease. `lease revoke` frees a lock. "
       "With -w json, the first five waiters are listed too.",
       "rallypoint locks\nrallypoint locks deploy -w json", without_options<print_locks>, "Locks"},
      {"space", "[<prefix>]", "Shows which prefixes fill the quota.",
       "Keys are grouped up to the next slash after the prefix. LIVE is the newest revision of each key. OLD "
       "is what `compact` frees. With authentication on, it needs the role root.",
       "rallypoint space\nrallypoint space /registry/ --limit 50", declare_space, "Cluster"},
      {"clients", "", "Lists the busiest clients of one member in the last minute.",
       "Each row is a user, an address and a method. With authentication on, it needs the role root.",
       "rallypoint clients\nrallypoint clients --by-bytes --endpoints 10.0.0.2:2379", declare_clients,
       "Cluster"}};
}

}  // namespace rallypoint::client::cli
