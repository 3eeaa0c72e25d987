// The commands `store list` and `store clear`.
#include <algorithm>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/cli/table.h"
#include "client/cli/text.h"
#include "client/rally_methods.h"

namespace rallypoint::client::cli {
namespace {

/// Reads all pages.
Result<v1::ListStoresResponse> read_store_list(Session& session) {
  v1::ListStoresResponse all;
  v1::ListStoresRequest request;
  while (true) {
    const auto page = session.call(kListStores, request);
    if (!page.is_ok()) return page.status();
    all.mutable_stores()->MergeFrom(page->stores());
    if (!page->more() || page->stores().empty()) return all;
    request.set_after(page->stores().rbegin()->run());
  }
}

Words store_row(const v1::StoreInfo& store, int64_t now_us) {
  v1::JobState state = v1::JOB_STATE_UNSPECIFIED;
  const bool has_job = v1::JobState_Parse("JOB_" + store.job_state(), &state);
  const int64_t age_us = std::max<int64_t>(now_us - store.created_wall_us(), 0);
  // `store clear` needs the whole name. A byte that is not printable takes four columns.
  return {shown(store.run(), 4 * store.run().size()),
          std::to_string(store.attempt()),
          std::to_string(store.keys()),
          std::to_string(store.queue_items()),
          std::to_string(store.kept()),
          size_text(store.bytes()),
          store.created_wall_us() == 0 ? "unknown" : rough_time(age_us),
          has_job ? state_name(state) : "-"};
}

Outcome list_worker_stores(Context& context) {
  if (!context.arguments.empty())
    return Outcome::bad_arguments("store list takes no argument", "It shows the stores of all runs.");
  const auto list = read_store_list(context.session());
  if (!list.is_ok()) {
    Outcome outcome = context.failed(list.status());
    if (list.status().code() == Code::kUnimplemented)
      outcome.hint = "This member runs a release that cannot list its stores. Upgrade it.";
    return outcome;
  }
  if (context.printer.is_json()) {
    context.out << rally_json(*list) << '\n';
    return {};
  }
  Table table{{"RUN", "ATTEMPT", "KEYS", "QUEUED", "KEPT", "SIZE", "AGE", "JOB"}, {}};
  const int64_t now_us = wall_now_us();
  for (const v1::StoreInfo& store : list->stores()) table.rows.push_back(store_row(store, now_us));
  context.out << (table.rows.empty() ? "no stores\n" : columns(table, context.printer.width));
  return {};
}

Outcome clear_worker_store(Context& context) {
  if (context.arguments.size() != 1 || context.arguments[0].empty())
    return Outcome::bad_arguments("store clear takes one argument, the name of the run",
                                  "`rallypoint store list` shows the names.");
  v1::StoreRequest request;
  request.set_run(context.arguments[0]);
  request.set_operation(v1::STORE_CLEAR);
  const auto response = context.session().call(kStoreCall, request);
  if (!response.is_ok()) return context.failed(response.status());
  if (context.printer.is_json())
    context.out << rally_json(*response) << '\n';
  else
    context.out << "run " << request.run() << ": " << response->number()
                << (response->number() == 1 ? " key" : " keys") << " removed\n";
  return {};
}

}  // namespace

std::vector<Command> store_commands() {
  return {{"store list", "", "Lists the worker stores with their size and age.",
           "The keys that a job leaves in its store of attempt 0 end when it is launched again or forgotten. "
           "Kept keys, and stores without a job, stay until they are cleared.",
           "rallypoint store list\nrallypoint store list -w json",
           [](CLI::App&) -> Run { return list_worker_stores; }, "Jobs"},
          {"store clear", "<run>", "Empties the worker store of attempt 0 of a run.",
           "Kept keys are removed too. The keys of a torchrun round are not affected.",
           "rallypoint store clear train-7", [](CLI::App&) -> Run { return clear_worker_store; }, "Jobs"}};
}

}  // namespace rallypoint::client::cli
