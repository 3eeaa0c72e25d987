// node list and node undrain.
#include <fmt/format.h>
#include <fmt/ostream.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <map>
#include <optional>
#include <set>

#include "client/cli/drain_calls.h"
#include "client/cli/job_calls.h"
#include "client/cli/job_status_calls.h"
#include "client/cli/table.h"
#include "raft/base/json_string.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

/// The runs that are asked for their nodes at the same time.
constexpr size_t kRunsAtOnceMax = 32;

struct ListedNode {
  std::set<std::string> jobs;  ///< in which it has an agent
  bool has_seat = false;
  uint32_t blamed = 0;
  std::optional<v1::Drain> drain;

  [[nodiscard]] const char* state() const {
    if (drain) return has_seat ? "draining" : "drained";
    return has_seat ? "seated" : jobs.empty() ? "absent" : "waiting";
  }
};
using ListedNodes = std::map<std::string, ListedNode>;

/// Requires that `nodes` has the drains.
void add_agents_of(const v1::RunResponse& run, ListedNodes& nodes) {
  for (const v1::Member& agent : run.members()) {
    if (agent.state() == v1::MEMBER_STATE_UNSPECIFIED) continue;
    const auto add_to = [&](ListedNode& node) {
      node.jobs.insert(run.run().id());
      node.has_seat |= agent.state() == v1::SEATED;
    };
    // An agent counts for its drained host, which is not free before it has left.
    const std::string& name = agent.node().name();
    bool is_further_agent = false;
    for (const std::string& host : {agent.node().address(), agent.traits().host()}) {
      const auto found = nodes.find(host);
      if (!agent.drained() || found == nodes.end() || !found->second.drain) continue;
      add_to(found->second);
      is_further_agent |= name.starts_with(host + '_');
    }
    if (!is_further_agent || nodes.contains(name)) add_to(nodes[name]);
  }
}

Status add_agents(Session& session, ListedNodes& nodes) {
  const auto jobs = list_jobs(session, /*running=*/true);
  if (!jobs.is_ok()) return jobs.status();
  for (size_t first = 0; first < jobs->size(); first += kRunsAtOnceMax) {
    std::vector<v1::DescribeRequest> requests(std::min(kRunsAtOnceMax, jobs->size() - first));
    for (size_t i = 0; i < requests.size(); ++i) requests[i].set_run((*jobs)[first + i].id());
    for (const auto& run : session.call_all(kDescribe, requests)) {
      if (run.is_ok())
        add_agents_of(*run, nodes);
      else if (run.status().code() != Code::kNotFound)  // A queued job has no run.
        return run.status();
    }
  }
  return Status::ok();
}

/// Members of older releases have no drains, and the oldest know no blame.
Result<ListedNodes> collect_nodes(Session& session, bool only_drained) {
  ListedNodes nodes;
  const auto drains = list_drains(session);
  if (!drains.is_ok() && drains.status().code() != Code::kUnimplemented) return drains.status();
  if (drains.is_ok())
    for (const auto& [name, drain] : *drains) nodes[name].drain = drain;
  if (Status status = add_agents(session, nodes); !status.is_ok()) return status;
  const auto blamed = fetch_blamed_nodes(session, {});
  if (!blamed.is_ok() && blamed.status().code() != Code::kUnimplemented) return blamed.status();
  if (blamed.is_ok())
    for (const v1::BlamedNode& node : blamed->nodes())
      if (node.blamed() != 0) nodes[node.name()].blamed = node.blamed();
  if (only_drained) std::erase_if(nodes, [](const auto& named) { return !named.second.drain; });
  return nodes;
}

std::string listed_nodes_json(const ListedNodes& nodes) {
  Words rows;
  for (const auto& [name, node] : nodes) {
    Words jobs;
    for (const std::string& job : node.jobs) jobs.push_back(json_quoted(job));
    rows.push_back(fmt::format(R"({{"name":{},"state":"{}","jobs":[{}],"blamed":{}{}}})", json_quoted(name),
                               node.state(), fmt::join(jobs, ","), node.blamed,
                               node.drain ? R"(,"drain":)" + rally_json(*node.drain) : ""));
  }
  return fmt::format("{{\"nodes\":[{}]}}\n", fmt::join(rows, ","));
}

std::string listed_nodes_text(const ListedNodes& nodes, size_t width) {
  Table table{{"NODE", "STATE", "JOBS", "BLAMED", "DRAINED", "REASON"}, {}};
  for (const auto& [name, node] : nodes)
    table.rows.push_back({shown(name, 256), node.state(),
                          node.jobs.empty() ? "-" : shown(fmt::format("{}", fmt::join(node.jobs, ",")), 60),
                          std::to_string(node.blamed), node.drain ? wall_time(node.drain->wall_us()) : "-",
                          node.drain ? shown(node.drain->reason(), 256) : ""});
  return columns(table, width);
}

Run declare_node_list(CLI::App& app) {
  const auto only_drained = std::make_shared<bool>(false);
  app.add_flag("--drained", *only_drained, "List only the drained nodes.");
  return [only_drained](Context& c) -> Outcome {
    if (!c.arguments.empty()) return Outcome::bad_arguments("node list takes no argument");
    const auto nodes = collect_nodes(c.session(), *only_drained);
    if (!nodes.is_ok()) return c.failed(nodes.status());
    if (c.printer.is_json())
      c.out << listed_nodes_json(*nodes);
    else if (nodes->empty())
      c.out << (*only_drained ? "no drained nodes\n" : "no nodes\n");
    else
      c.out << listed_nodes_text(*nodes, c.printer.width);
    return {};
  };
}

/// A node that is not drained is no error, so a machine can run this at each boot.
Outcome undrain_nodes(Context& c) {
  if (Outcome taken = take_node_names(c, "node undrain"); taken.code != kExitOk) return taken;
  v1::SetDrainRequest request;
  request.mutable_nodes()->Assign(c.arguments.begin(), c.arguments.end());
  const auto response = c.session().call(kSetDrain, request);
  if (!response.is_ok()) return failed_or_too_old(c, response.status(), "node undrain");
  if (c.printer.is_json()) c.out << rally_json(*response) << '\n';
  const std::set<std::string> changed(response->changed().begin(), response->changed().end());
  for (const std::string& node : c.arguments) {
    if (!changed.contains(node))
      fmt::print(c.err, "Warning: no drain has the name {}. See `rallypoint node list --drained`.\n",
                 visible(node));
    else if (!c.printer.is_json())
      fmt::print(c.out, "The node {} is no longer drained.\n", visible(node));
  }
  return {};
}

}  // namespace

std::vector<Command> node_commands() {
  return {{"node list", "", "Lists the nodes of all jobs, and the drained ones.",
           "It lists each node that has an agent, is drained, or was blamed for a round. A node is draining "
           "while it still has a seat. `job incidents` explains the blame.",
           "rallypoint node list\nrallypoint node list --drained -w json", declare_node_list, "Jobs"},
          {"node undrain", "<node>...", "Lets drained nodes get seats again.",
           "An agent that waits there becomes a spare, or joins its job if that has room.",
           "rallypoint node undrain gpu-07", without_options<undrain_nodes>, "Jobs"}};
}

}  // namespace rallypoint::client::cli
