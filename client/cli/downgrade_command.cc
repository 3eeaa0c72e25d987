// downgrade validate, enable, cancel: the way back to an older release. What they print first is etcdctl's.
#include <fmt/format.h>
#include <fmt/ostream.h>

#include <chrono>
#include <thread>

#include "client/cli/command.h"
#include "client/cli/options.h"

namespace rallypoint::client::cli {
namespace {

using etcdserverpb::DowngradeRequest;

/// A member cuts its log within seconds of the request.
constexpr auto kReadyWithin = std::chrono::seconds(30);
constexpr const char* kVersions =
    "The version is that of the cluster, as the metric rallypoint_cluster_version shows it: 1.0 for release "
    "0.1.0.";

Outcome change(Context& c, DowngradeRequest::DowngradeAction action, const std::string& name) {
  DowngradeRequest request;
  request.set_action(action);
  const size_t wanted = action == DowngradeRequest::CANCEL ? 0 : 1;
  if (c.arguments.size() != wanted)
    return Outcome::bad_arguments(wanted == 0 ? "too many arguments" : "TARGET_VERSION not provided",
                                  kVersions);
  if (wanted != 0) request.set_version(c.arguments[0]);
  auto response = c.session().call(kDowngrade, request);
  if (!response.is_ok()) return c.failed(response.status());
  fmt::print(c.out, "Downgrade {} success, cluster version {}\n", name, response->version());
  return {};
}

/// Until every member says that its data can be opened by the older release.
Outcome wait_until_ready(Context& c) {
  auto endpoints = c.members(true);
  if (!endpoints.is_ok()) return c.failed(endpoints.status());
  const auto deadline = std::chrono::steady_clock::now() + kReadyWithin;
  for (const std::string& endpoint : *endpoints) {
    const auto session = c.session_to(endpoint);
    for (;;) {
      const auto status = session->call(kStatus, etcdserverpb::StatusRequest());
      if (status.is_ok() && status->downgradeinfo().enabled()) break;
      if (std::chrono::steady_clock::now() > deadline)
        return {kExitError, "member " + endpoint + " is not ready for the older release yet",
                "Start it with the current release until its metric rallypoint_cluster_version is the lower "
                "one."};
      std::this_thread::sleep_for(std::chrono::milliseconds(200));
    }
  }
  fmt::print(c.out, "Every member can be started as the older release now, one after the other\n");
  return {};
}

Run declare_downgrade_validate(CLI::App&) {
  return [](Context& c) { return change(c, DowngradeRequest::VALIDATE, "validate"); };
}
Run declare_downgrade_enable(CLI::App&) {
  return [](Context& c) {
    Outcome outcome = change(c, DowngradeRequest::ENABLE, "enable");
    return outcome.code == kExitOk ? wait_until_ready(c) : outcome;
  };
}
Run declare_downgrade_cancel(CLI::App&) {
  return [](Context& c) { return change(c, DowngradeRequest::CANCEL, "cancel"); };
}

}  // namespace

std::vector<Command> downgrade_commands() {
  return {
      {"downgrade validate", "<version>", "Checks whether a downgrade is possible.", kVersions,
       "rallypoint downgrade validate 1.0", declare_downgrade_validate, "Cluster"},
      {"downgrade enable", "<version>", "Prepares the members for an older release.",
       "Waits until all members are ready. The newer version comes back when all members run the newer "
       "release again.",
       "rallypoint downgrade enable 1.0", declare_downgrade_enable, "Cluster"},
      {"downgrade cancel", "", "Cancels a downgrade.", "", "rallypoint downgrade cancel",
       declare_downgrade_cancel, "Cluster"},
  };
}

}  // namespace rallypoint::client::cli
