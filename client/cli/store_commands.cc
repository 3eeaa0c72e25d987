// The command `store clear`.
#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/rally_methods.h"

namespace rallypoint::client::cli {
namespace {

Outcome clear_worker_store(Context& context) {
  if (context.arguments.size() != 1 || context.arguments[0].empty())
    return Outcome::bad_arguments("store clear takes one argument, the name of the run",
                                  "It is the name before '=' in --listen-tcpstore-urls.");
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
  return {{"store clear", "<run>", "Empties the worker store of a run without rounds.",
           "Such a run uses a port of --listen-tcpstore-urls. The keys of a torchrun round are not affected.",
           "rallypoint store clear train-7", [](CLI::App&) -> Run { return clear_worker_store; }, "Jobs"}};
}

}  // namespace rallypoint::client::cli
