#include "tests/sim/liveness/fleet.h"

#include <algorithm>
#include <utility>

#include "server/training/state/training_state.h"

namespace rallypoint::sim::live {

Fleet::Fleet(const Options& options) : random(options.seed), wake_times_(options.agents, kForever) {
  std::vector<Port*> endpoints(options.dead_addresses);
  for (size_t i = 0; i < ports.size(); ++i) {
    ports[i].open(*nodes_.nodes[i], random.next());
    endpoints.push_back(&ports[i]);
  }
  run_until([&] { return leader().node->loop->machine().cluster_version() == kNewestClusterVersion; });
  for (size_t i = 0; i < options.agents; ++i) {
    SimAgent::Session::Settings settings;
    settings.run = "job";
    settings.node.set_name(std::to_string(i));
    settings.node.set_incarnation(i + 1);
    settings.node.set_local_world_size(8);
    settings.config = options.config;
    if (!settings.config.has_min_nodes()) settings.config.set_min_nodes(options.agents);
    settings.config.set_max_nodes(options.agents);
    settings.resumable = true;
    // Agents start at different times, so that their PINGs are spread.
    agents.emplace_back(settings, endpoints, nodes_.clock.now, wake_times_[i], random.next()).stopped_until =
        now() + up_to(liveness::kPingInterval);
  }
  run_until([&] {
    return std::all_of(agents.begin(), agents.end(),
                       [](const SimAgent& agent) { return agent.round() != 0; });
  });
  run(Duration::seconds(1));
}

void Fleet::step() {
  nodes_.clock.now = now() + kStep - Duration::millis(1);  // the nodes add that millisecond
  nodes_.step();
  for (Port& port : ports) {
    port.deliver_answers();
    check_fence(port);
  }
  const int64_t now_us = now().us;
  for (const Instant& wake_at : wake_times_)
    if (wake_at.us <= now_us) agents[&wake_at - wake_times_.data()].step();
  for (Port& port : ports)
    if (!port.requests.empty()) port.node->post(std::exchange(port.requests, {}));
}

/// Looks at all agents only when a round begins.
void Fleet::check_older_rounds(const rendezvous::Run& run) {
  if (run.row().last_round() <= checked_round_) return;
  checked_round_ = run.row().last_round();
  for (const SimAgent& agent : agents)
    EXPECT_FALSE(agent.workers == SimAgent::Workers::kRunning && now() - kStep >= agent.stopped_until)
        << "the workers of node " << agent.name() << " run at " << now() << ", when round " << checked_round_
        << " begins";
}

void Fleet::check_fence(const Port& port) {
  const rendezvous::Run* run = rally_of(port.node->loop->machine()).runs().find("job");
  // A member that is behind may lack the news that an interrupted round goes on.
  if (run == nullptr || run->row().serial() < newest_serial_) return;
  newest_serial_ = run->row().serial();
  check_older_rounds(*run);
  if (has_violation_ || !run->row().broken() || run->row().culprit().empty()) return;
  const SimAgent& lost = agents.at(std::stoul(run->row().culprit()));
  const bool has_run_since_stop = now() - kStep >= lost.stopped_until;
  has_violation_ = lost.round() == run->row().last_round() && lost.workers == SimAgent::Workers::kRunning &&
                   has_run_since_stop;
  EXPECT_FALSE(has_violation_) << "workers run at " << now() << " although " << run->row().cause();
}

void Fleet::run(Duration time) {
  for (const Instant end = now() + time; now() < end;) step();
}

Duration Fleet::run_until(const std::function<bool()>& condition) {
  const Instant began = now();
  while (!condition() && now() - began < Duration::seconds(180)) step();
  EXPECT_TRUE(condition()) << "after three minutes";
  return now() - began;
}

Fleet::Costs Fleet::take_costs() {
  Costs costs;
  for (SimAgent& agent : agents) {
    costs.stops += std::exchange(agent.stops, 0);
    costs.freezes += std::exchange(agent.freezes, 0);
    costs.longest_freeze = std::max(costs.longest_freeze, std::exchange(agent.longest_freeze, {}));
  }
  return costs;
}

Port& Fleet::leader() {
  run_until([&] { return nodes_.leader() != nullptr; });
  RALLY_CHECK(nodes_.leader() != nullptr);
  return ports.at(nodes_.leader()->id.value() - 1);
}

void Fleet::crash(Port& port) {
  port.crash(now());
  for (Port& other : ports)
    if (!other.is_down) other.node->post(server::PeerLost{port.node->id});
}

void Fleet::shut_down(Port& port) {
  port.node->post(server::Shutdown{});
  run(Duration::millis(100));
  for (const auto& [token, agent] : port.callers)
    agent->answer(port, token, Status::unavailable("etcdserver: server stopped"), {});
  crash(port);
}

void Fleet::downgrade() {
  etcdserverpb::DowngradeRequest request;
  request.set_action(etcdserverpb::DowngradeRequest::ENABLE);
  request.set_version("2.0");
  server::V3Write write;
  write.kind = server::V3WriteKind::kDowngrade;
  write.message = Bytes(request.SerializeAsString());
  write.timeout = Duration::seconds(5);
  leader().node->ask(std::move(write));
  run_until([&] { return leader().node->loop->machine().cluster_version() == ClusterVersion::k2; });
  run(Duration::seconds(1));
}

}  // namespace rallypoint::sim::live
