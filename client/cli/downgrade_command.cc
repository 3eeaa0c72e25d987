// downgrade validate, enable, cancel: the way back to an older release. What they print first is etcdctl's.
#include <fmt/format.h>
#include <fmt/ostream.h>

#include <array>
#include <chrono>
#include <string>
#include <thread>
#include <utility>

#include "client/cli/command.h"
#include "client/cli/options.h"
#include "raft/base/cluster_version.h"
#include "raft/base/reason.h"

namespace rallypoint::client::cli {
namespace {

using etcdserverpb::DowngradeRequest;

/// A member cuts its log within seconds of the request. The time begins again while it decompresses its data.
constexpr auto kReadyWithin = std::chrono::seconds(30);

std::string versions_text() {
  std::string pairs;
  for (const auto& [release, version] : kReleaseVersions)
    pairs += fmt::format("{}{} has {}", pairs.empty() ? "" : ", ", release, text_of(version));
  return fmt::format(
      "Name the older release, or its cluster version: {}. Commit 88545e8 also calls itself 0.1.0, and has "
      "4.0.",
      pairs);
}

/// What a cluster loses when its version falls below `since`.
struct DowngradeLoss {
  ClusterVersion since;
  const char* text;
};
constexpr std::array<DowngradeLoss, 11> kDowngradeLosses{{
    {since::kSlowRanks, "the slow nodes that were found in the rounds of jobs"},
    {since::kCompatRuns, "the marks that members with --compat=0.2 have set on runs"},
    {since::kPlannedMoves,
     "the drains of nodes, which then get seats again, and planned saves that have begun"},
    {since::kLeftoverKeys, "the keys that ended jobs have left in worker stores"},
    {since::kCountedSteps, "the rounds of jobs with counted steps, and the pauses of other jobs"},
    {since::kRoundRecords, "the records of rounds, the diagnoses of jobs, and the facts and blames of nodes"},
    {since::kLighthouses, "the quorums of Lighthouses, which their groups form again"},
    {since::kStoreLifetimes, "the marks of kept keys in worker stores, and the deadlines of queued jobs"},
    {since::kLeaseOrigins, "when leases and worker stores were made, and the client addresses of leases"},
    {since::kLeaseOwners, "which user owns a lease"},
    {since::kProvisionalCauses,
     "the causes of ended rounds, old barriers, and cache patterns of worker stores"},
}};

/// It goes to stderr, because scripts read etcdctl's output.
void print_downgrade_losses(Context& c, ClusterVersion from, ClusterVersion to) {
  const auto falls_below = [&](ClusterVersion version) { return to < version && version <= from; };
  std::string losses;
  for (const DowngradeLoss& loss : kDowngradeLosses)
    if (falls_below(loss.since)) losses += fmt::format("  - {}\n", loss.text);
  if (falls_below(since::kQuotas) && from < since::kSuspendedQuotas)
    losses += "  - all quotas, which `rallypoint quota list` shows until then\n";
  if (!losses.empty())
    fmt::print(c.err,
               "`downgrade enable {}` deletes these, and `downgrade cancel` does not bring them back:\n{}",
               text_of(to), losses);
  if (falls_below(since::kQuotas) && from >= since::kSuspendedQuotas)
    c.err << "The quotas do not apply meanwhile. They return when the cluster has version 6.0 or later, "
             "after `downgrade cancel` or the next upgrade.\n";
  if (falls_below(since::kCompressedBlobs))
    c.err << "Each member writes its data again without compression. It needs about as much disk space as "
             "the size in use.\n";
  if (falls_below(since::kMarkerFile))
    c.err << "Below version 8.0, member/snap/db is no file. A start script for etcd that tests for it takes "
             "each member for empty, and may restore a backup over its data.\n";
}

Result<etcdserverpb::DowngradeResponse> call_downgrade(Context& c, DowngradeRequest::DowngradeAction action,
                                                       const std::string& version) {
  DowngradeRequest request;
  request.set_action(action);
  request.set_version(version);
  return c.session().call(kDowngrade, request);
}

/// The errors have etcd's texts, which name no version. But the answer for the lowest target does.
Outcome downgrade_failed(Context& c, const Status& status) {
  Outcome outcome = c.failed(status);
  if (status.reason() == Reason::kDowngradeInProgress)
    outcome.hint = "Run `rallypoint downgrade cancel` first.";
  if (status.reason() != Reason::kInvalidDowngradeTarget && status.reason() != Reason::kWrongDowngradeFormat)
    return outcome;
  const auto lowest = call_downgrade(c, DowngradeRequest::VALIDATE, text_of(ClusterVersion::k1));
  if (!lowest.is_ok() && lowest.status().code() != Code::kInvalidArgument) return outcome;
  const std::string current = lowest.is_ok() ? lowest->version() : text_of(ClusterVersion::k1);
  std::string targets;
  for (auto number = static_cast<uint32_t>(cluster_version_of(current).value_or(kNewestClusterVersion));
       --number > 0;)
    targets += (targets.empty() ? "" : ", ") + text_of(static_cast<ClusterVersion>(number));
  outcome.hint = targets.empty() ? "The cluster has version 1.0, which is the lowest."
                                 : fmt::format("The cluster has version {}, so the valid targets are {}. {}",
                                               current, targets, versions_text());
  return outcome;
}

Outcome change(Context& c, DowngradeRequest::DowngradeAction action, const std::string& name) {
  const size_t wanted = action == DowngradeRequest::CANCEL ? 0 : 1;
  if (c.arguments.size() != wanted)
    return Outcome::bad_arguments(wanted == 0 ? "too many arguments" : "TARGET_VERSION not provided",
                                  versions_text());
  std::string target = wanted == 0 ? "" : c.arguments[0];
  // The members know only cluster versions.
  if (const auto version = cluster_version_of_release(target)) {
    fmt::print(c.err, "Release {} has cluster version {}.\n", target, text_of(*version));
    target = text_of(*version);
  }
  auto response = call_downgrade(c, wanted == 0 ? action : DowngradeRequest::VALIDATE, target);
  if (!response.is_ok()) return downgrade_failed(c, response.status());
  const auto from = cluster_version_of(response->version());
  const auto to = cluster_version_of(target);
  if (from && to) print_downgrade_losses(c, *from, *to);
  if (action == DowngradeRequest::ENABLE) response = call_downgrade(c, action, target);
  if (!response.is_ok()) return downgrade_failed(c, response.status());
  fmt::print(c.out, "Downgrade {} success, cluster version {}\n", name, response->version());
  return {};
}

/// Until every member says that its data can be opened by the older release.
Outcome wait_until_ready(Context& c) {
  auto endpoints = c.members(true);
  if (!endpoints.is_ok()) return c.failed(endpoints.status());
  auto deadline = std::chrono::steady_clock::now() + kReadyWithin;
  etcdserverpb::StatusRequest request;
  request.set_with_condition(true);
  etcdserverpb::MemberListRequest barrier;
  barrier.set_linearizable(true);
  for (const std::string& endpoint : *endpoints) {
    const auto session = c.session_to(endpoint);
    bool is_current = false;
    for (uint64_t unread_bytes = 0;;) {
      // A member that is cut off may still tell of an earlier downgrade, which was cancelled since.
      is_current = is_current || session->call(kMemberList, barrier).is_ok();
      const auto status = session->call(kStatus, request);
      if (is_current && status.is_ok() && status->downgradeinfo().enabled()) break;
      const auto condition = status.is_ok() ? status->condition() : etcdserverpb::MemberCondition();
      if (const uint64_t missing_bytes = condition.decompression_missing_bytes(); missing_bytes != 0)
        return {kExitError,
                fmt::format("member {} needs {} MB more on its disk to store the data without compression",
                            endpoint, missing_bytes / 1'000'000 + 1),
                "Do not start the older release yet. Free or add space and repeat this command, or run "
                "`rallypoint downgrade cancel`."};
      if (status.is_ok() && std::exchange(unread_bytes, condition.decompression_unread_bytes()) !=
                                condition.decompression_unread_bytes())
        deadline = std::chrono::steady_clock::now() + kReadyWithin;
      if (std::chrono::steady_clock::now() > deadline)
        return {kExitError, "member " + endpoint + " is not ready for the older release yet",
                "Run it with the current release, let a running backup finish, and repeat this command."};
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
  static const std::string kVersions = versions_text();
  static const std::string kEnable = kVersions +
                                     " The command waits until all members are ready. The newer version "
                                     "comes back when all members run the newer release again.";
  return {
      {"downgrade validate", "<version>", "Checks a downgrade, and lists what it would delete.", kVersions,
       "rallypoint downgrade validate 0.2.0", declare_downgrade_validate, "Cluster"},
      {"downgrade enable", "<version>", "Prepares the members for an older release.", kEnable,
       "rallypoint downgrade enable 0.2.0", declare_downgrade_enable, "Cluster"},
      {"downgrade cancel", "", "Cancels a downgrade.", "", "rallypoint downgrade cancel",
       declare_downgrade_cancel, "Cluster"},
  };
}

}  // namespace rallypoint::client::cli
