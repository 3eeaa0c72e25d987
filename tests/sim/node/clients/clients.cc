#include "tests/sim/node/clients/clients.h"

#include "tests/sim/node/clients/agent.h"
#include "tests/sim/node/clients/auth_client.h"
#include "tests/sim/node/clients/kv_client.h"
#include "tests/sim/node/clients/launcher.h"
#include "tests/sim/node/clients/lease_client.h"
#include "tests/sim/node/clients/watch_client.h"
#include "tests/sim/node/clients/workload.h"
#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {

struct Clients::All {
  explicit All(World& world) : launcher(world), auth(world) {}
  Gathering gathering;
  Counter counter;
  Launcher launcher;
  AuthClient auth;
  std::vector<std::unique_ptr<KvClient>> kv, provers;
  std::vector<std::unique_ptr<WatchClient>> watches;
  std::vector<std::unique_ptr<LeaseClient>> leases;
  std::vector<std::unique_ptr<Agent>> agents;
  std::vector<std::unique_ptr<Adder>> adders;
  std::vector<std::unique_ptr<Workload>> workloads;
};

Clients::Clients(World& world) : world_(world), all_(std::make_unique<All>(world)) {}
Clients::~Clients() = default;

void Clients::start() {
  for (size_t i = 0; i < world_.profile.kv_clients; ++i)
    all_->kv.push_back(std::make_unique<KvClient>(world_, i));
  for (size_t i = 0; i < world_.profile.watch_clients; ++i)
    all_->watches.push_back(std::make_unique<WatchClient>(world_, i));
  for (size_t i = 0; i < world_.profile.lease_clients; ++i)
    all_->leases.push_back(std::make_unique<LeaseClient>(world_, i + 1));
  for (size_t i = 0; i < world_.profile.agents; ++i)
    all_->agents.push_back(std::make_unique<Agent>(world_, all_->gathering, i));
  for (size_t i = 0; i < world_.profile.adders; ++i)
    all_->adders.push_back(std::make_unique<Adder>(world_, all_->counter, i));
  if (world_.profile.authentication) {
    all_->auth.start();
    world_.until("authentication is on", Duration::seconds(20), [&] { return all_->auth.is_enabled(); });
  }
  for (auto& client : all_->kv) client->start();
  for (auto& client : all_->watches) client->start();
  for (auto& client : all_->leases) client->start();
  for (auto& agent : all_->agents) agent->start();
  for (auto& adder : all_->adders) adder->start();
  if (world_.profile.agents > 0) all_->launcher.start();
  start_workloads();
}

/// They finish in this order. The quota's check needs the other alarms to be cleared.
void Clients::start_workloads() {
  const Profile& profile = world_.profile;
  if (profile.transactions) all_->workloads.push_back(make_txn_workload(world_));
  if (profile.v2) all_->workloads.push_back(make_v2_workload(world_));
  if (profile.stores) all_->workloads.push_back(make_store_workload(world_));
  if (profile.jobs) all_->workloads.push_back(make_job_workload(world_));
  if (profile.runs) all_->workloads.push_back(make_run_workload(world_));
  if (profile.snapshots) all_->workloads.push_back(make_snapshot_workload(world_));
  if (profile.alarms) all_->workloads.push_back(make_alarm_workload(world_));
  if (profile.quota_bytes != 0) all_->workloads.push_back(make_quota_workload(world_));
  for (auto& workload : all_->workloads) workload->start();
}

void Clients::finish() {
  world_.trace.say(NodeId(), "clients end");
  world_.stopping = true;
  world_.until("clients end", Duration::seconds(20), [&] {
    return std::all_of(all_->kv.begin(), all_->kv.end(),
                       [](const auto& client) { return client->is_idle(); });
  });
  for (auto& workload : all_->workloads) workload->finish();
  prove_members();
  gather_agents();
  for (auto& adder : all_->adders)
    world_.until("worker store answers", Duration::seconds(20), [&] { return adder->is_idle(); });
  const Instant end = world_.scheduler.now() + Duration::seconds(34 + world_.profile.lease_ttl_max_s());
  while (!world_.leases->alive().empty())
    NODE_REQUIRE(world_.scheduler.run_one(end), property::kLeaseEnds, "lease", world_.leases->alive().front(),
                 "still lives");
}

void Clients::prove_members() {
  for (size_t i = 0; i < world_.size(); ++i) {
    all_->provers.push_back(std::make_unique<KvClient>(world_, 100 + i));
    all_->provers.back()->prove(i);
  }
  world_.until("a put and a read through every member", Duration::seconds(20), [&] {
    return std::all_of(all_->provers.begin(), all_->provers.end(),
                       [](const auto& client) { return client->has_proved(); });
  });
}

/// Agents that live meet in one round.
void Clients::gather_agents() {
  for (auto& agent : all_->agents) agent->settle();
  const Instant end = world_.scheduler.now() + Duration::seconds(240);
  const auto met = [&] {
    return std::all_of(all_->agents.begin(), all_->agents.end(), [&](const auto& agent) {
      return agent->is_in() && agent->round() == all_->agents[0]->round();
    });
  };
  Instant look = world_.scheduler.now() + Duration::seconds(20);
  while (!met()) {
    if (world_.scheduler.now() >= look) {
      look = look + Duration::seconds(20);
      for (auto& agent : all_->agents) agent->give_way(world_.node(0).machine());
    }
    if (world_.scheduler.run_one(end)) continue;
    std::string text;
    for (const auto& agent : all_->agents) text += agent->explain();
    text += Agent::describe_run(world_.node(0).machine());
    NODE_REQUIRE(false, property::kJoin, "agents do not meet:", text);
  }
}

void Clients::check_end() {
  all_->counter.check_end(world_);
  const Instant end = world_.scheduler.now() + Duration::seconds(60);
  for (auto& watch : all_->watches)
    while (!watch->is_up_to(world_.history->last()))
      NODE_REQUIRE(world_.scheduler.run_one(end), property::kWatchLive, "at", world_.history->last(),
                   "watchers stand at", watch->explain());
  check_released();
}

/// When all clients have gone, no member may keep a watcher or a write for them.
void Clients::check_released() {
  world_.port->close();
  const Instant end = world_.now() + Duration::seconds(10);
  for (size_t i = 0; i < world_.size(); ++i) {
    const auto kept = [&member = world_.node(i)] {
      const server::ClusterView view = member.view();
      return view.store.watchers + view.store.watch_streams + view.v2_watchers + view.proposals_pending;
    };
    while (kept() != 0)
      NODE_REQUIRE(world_.scheduler.run_one(end), property::kReleased, "node", world_.node(i).id(), "keeps",
                   kept(), "watchers, streams and writes");
  }
}

}  // namespace rallypoint::node_sim
