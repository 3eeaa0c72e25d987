// The command `status`: the cluster at a glance.
#include <fmt/format.h>
#include <fmt/ostream.h>

#include "client/cli/command.h"
#include "client/cli/status_report.h"

namespace rallypoint::client::cli {
namespace {

void print_status_page(Context& c, const StatusReport& report) {
  c.out << columns(report.table, c.printer.width);
  Words notes = report.member_errors;
  notes.insert(notes.end(), report.findings.begin(), report.findings.end());
  if (!notes.empty()) c.out << '\n';
  for (const std::string& note : notes)
    for (const std::string& line : wrap_lines(note, c.printer.width)) c.out << line << '\n';
  if (!notes.empty()) c.out << '\n';
  c.out << report.summary << '\n';
}

/// Returns an answer from this URL, preferably the member's. Without one it returns a failure, or null.
const Probe* find_probe_at(const std::vector<Probe>& probes, const std::string& url, uint64_t member) {
  const Probe* found = nullptr;
  for (const Probe& probe : probes) {
    if (probe.url != url) continue;
    if (probe.has_answered() && probe.member() == member) return &probe;
    if (found == nullptr || !found->has_answered()) found = &probe;
  }
  return found;
}

/// Prints what `endpoint status --cluster` prints, and then the servers that are not listed.
Outcome print_status_of_each(Context& c, const std::vector<Probe>& probes, const StatusReport& report) {
  std::vector<const Probe*> shown;
  if (const Probe* reference = find_reference(probes))
    for (const etcdserverpb::Member& member : reference->list.members())
      for (const std::string& url : member.clienturls())
        if (const Probe* probe = find_probe_at(probes, url, member.id())) shown.push_back(probe);
  for (const Probe* server : report.unlisted) {
    const auto is_it = [&](const Probe* other) {
      return other->cluster() == server->cluster() && other->member() == server->member();
    };
    if (std::none_of(shown.begin(), shown.end(), is_it)) shown.push_back(server);
  }
  std::vector<EndpointStatus> all;
  for (const Probe* probe : shown) {
    if (probe->has_answered())
      all.push_back({probe->url, probe->status});
    else
      fmt::print(c.err, "Failed to get the status of endpoint {} ({})\n", probe->url, probe->error.message());
  }
  for (EndpointStatus& one : all) one.status.clear_condition();  // etcdctl has no such field.
  for (const std::string& finding : report.findings) c.err << finding << '\n';
  Outcome outcome = printed(c.printer.status(all));
  if (outcome.code != kExitOk || all.size() == shown.size()) return outcome;
  return {kExitError,
          {},
          "Some members failed; the reasons are above. `rallypoint status` without -w shows all members."};
}

Outcome show_cluster_status(Context& c) {
  // The survey dials each address once. This call waits until some member has started.
  const auto list = c.ask_status(c.session(), c.global.endpoints, kMemberList);
  if (!list.is_ok()) return c.failed(list.status());
  const bool with_views = c.printer.is_simple() && c.global.compat > Compat::k0_2;
  const std::vector<Probe> probes = survey_members(c, with_views);
  if (std::none_of(probes.begin(), probes.end(), [](const Probe& probe) { return probe.has_answered(); }))
    return c.failed(probes.front().error);
  const StatusReport report = judge_status(probes, c.global.compat);
  Outcome outcome;
  if (c.printer.is_simple())
    print_status_page(c, report);
  else
    outcome = print_status_of_each(c, probes, report);
  return report.error.empty() ? outcome : Outcome{kExitError, report.error, report.advice};
}

}  // namespace

std::vector<Command> status_commands() {
  return {{"status", "", "Shows the role and progress of every member.",
           "LIVE is the size of the newest revisions of the keys. WITH HISTORY adds the older ones, and is "
           "what the quota counts. "
           "It asks all addresses of all endpoints, and all members that they list. The exit code is 1 "
           "without a majority or a leader, and if it or a member sees two "
           "clusters or two leaders. With -w, it prints the same as `endpoint status --cluster`.",
           "rallypoint status", without_options<show_cluster_status>, "Cluster"}};
}

}  // namespace rallypoint::client::cli
