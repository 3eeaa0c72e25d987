#include "tests/sim/node/cluster.h"

#include "tests/sim/node/agent.h"
#include "tests/sim/node/auth_client.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/kv_client.h"
#include "tests/sim/node/launcher.h"
#include "tests/sim/node/lease_client.h"
#include "tests/sim/node/nemesis.h"
#include "tests/sim/node/network.h"
#include "tests/sim/node/node.h"
#include "tests/sim/node/watch_client.h"

namespace rallypoint::node_sim {
namespace {

class Cluster {
 public:
  Cluster(uint64_t seed, const RunOptions& options)
      : random_(seed), profile_(Profile::draw(random_)), trace_(scheduler_, options.story, false) {
    for (size_t i = 0; i < profile_.nodes; ++i) nodes_.push_back(std::make_unique<SimNode>(world_, i));
    for (size_t i = 0; i < profile_.kv_clients; ++i) kv_.push_back(std::make_unique<KvClient>(world_, i));
    for (size_t i = 0; i < profile_.watch_clients; ++i) watches_.push_back(std::make_unique<WatchClient>(world_, i));
    for (size_t i = 0; i < profile_.lease_clients; ++i) leases_.push_back(std::make_unique<LeaseClient>(world_, i + 1));
    for (size_t i = 0; i < profile_.agents; ++i) agents_.push_back(std::make_unique<Agent>(world_, gathering_, i));
    for (size_t i = 0; i < profile_.adders; ++i) adders_.push_back(std::make_unique<Adder>(world_, counter_, i));
  }

  RunResult run() {
    RunResult result;
    try {
      play();
      result.passed = true;
    } catch (const sim::Violation& violation) {
      result.property = violation.property();
      result.message = violation.what();
      trace_.say(NodeId(), "VIOLATION ", violation.what());
    }
    result.steps = scheduler_.actions_run();
    result.hash = trace_.hash();
    result.simulated_us = scheduler_.now().us;
    result.counters = counters_;
    return result;
  }

 private:
  void play() {
    for (auto& node : nodes_) node->start();
    until("there is a leader", Duration::seconds(30), [&] { return leader() != nullptr; });
    if (profile_.upgraded_at.us == 0)
      until("cluster version 2", Duration::seconds(10), [&] { return leader() != nullptr && leader()->machine().cluster_version() >= ClusterVersion::k2; });
    if (profile_.authentication) {
      auth_.start();
      until("authentication is on", Duration::seconds(20), [&] { return auth_.is_enabled(); });
    }
    for (auto& client : kv_) client->start();
    for (auto& client : watches_) client->start();
    for (auto& client : leases_) client->start();
    for (auto& agent : agents_) agent->start();
    for (auto& adder : adders_) adder->start();
    launcher_.start();
    nemesis_.start();
    run_for(profile_.trouble);
    trace_.say(NodeId(), "heals");
    nemesis_.heal();
    run_for(Duration::seconds(3));
    trace_.say(NodeId(), "clients end");
    world_.stopping = true;
    until("clients end", Duration::seconds(20), [&] {
      return std::all_of(kv_.begin(), kv_.end(), [](const auto& client) { return client->is_idle(); });
    });
    for (size_t i = 0; i < nodes_.size(); ++i) {
      provers_.push_back(std::make_unique<KvClient>(world_, 100 + i));
      provers_.back()->prove(i);
    }
    until("a put and a read through every member", Duration::seconds(20), [&] {
      return std::all_of(provers_.begin(), provers_.end(), [](const auto& client) { return client->has_proved(); });
    });
    gather();
    for (auto& adder : adders_) until("worker store answers", Duration::seconds(20), [&] { return adder->is_idle(); });
    until_leases_end();
    compare_members();
    counter_.check_end(world_);  // by the state of one member, which is as far as the others by now
    until_watches_end();
  }

  /// Agents that live meet in one round.
  void gather() {
    for (auto& agent : agents_) agent->settle();
    const Instant end = scheduler_.now() + Duration::seconds(240);
    const auto met = [&] {
      return std::all_of(agents_.begin(), agents_.end(), [&](const auto& agent) { return agent->is_in() && agent->round() == agents_[0]->round(); });
    };
    Instant look = scheduler_.now() + Duration::seconds(20);
    while (!met()) {
      if (scheduler_.now() >= look) {
        look = look + Duration::seconds(20);
        for (auto& agent : agents_) agent->give_way(nodes_[0]->machine());
      }
      if (scheduler_.run_one(end)) continue;
      std::string text;
      for (const auto& agent : agents_) text += agent->explain();
      text += Agent::describe_run(nodes_[0]->machine());
      NODE_REQUIRE(false, property::kJoin, "agents do not meet:", text);
    }
  }

  void until_leases_end() {
    const Instant end = scheduler_.now() + Duration::seconds(40);
    while (!bookkeeping_.alive().empty())
      NODE_REQUIRE(scheduler_.run_one(end), property::kLeaseEnds, "lease", bookkeeping_.alive().front(), "still lives");
  }

  void compare_members() {
    until("members are equally far", Duration::seconds(20), [&] {
      for (const auto& node : nodes_)
        if (!node->is_up() || node->machine().applied().index != nodes_[0]->machine().applied().index) return false;
      return true;
    });
    for (const auto& node : nodes_) {
      const server::StateMachine& machine = node->machine();
      NODE_REQUIRE(machine.digest() == nodes_[0]->machine().digest(), property::kDigest, "node", node->id(), "at the end");
      NODE_REQUIRE(machine.v3().keyspace().revision() == history_.last(), property::kAcked, "node", node->id(), "ends at revision",
                  machine.v3().keyspace().revision(), "known is", history_.last());
      etcdserverpb::RangeRequest request;
      request.set_key(std::string(1, '\0'));
      request.set_range_end(std::string(1, '\0'));
      etcdserverpb::RangeResponse response;
      auto outcome = machine.v3().keyspace().range(request, {});
      NODE_REQUIRE(outcome.is_ok() && response.ParseFromString(outcome->response), property::kReads, "node", node->id());
      request.clear_key();
      request.set_range_end("\x7f");
      history_.check_range(request, response);
    }
  }

  void until_watches_end() {
    const Instant end = scheduler_.now() + Duration::seconds(60);
    for (auto& watch : watches_)
      while (!watch->is_up_to(history_.last()))
        NODE_REQUIRE(scheduler_.run_one(end), property::kWatchLive, "at", history_.last(), "watchers stand at", watch->explain());
  }

  SimNode* leader() {
    for (auto& node : nodes_)
      if (node->is_up() && node->view().is_leader()) return node.get();
    return nullptr;
  }
  void run_for(Duration time) {
    const Instant end = scheduler_.now() + time;
    while (scheduler_.run_one(end)) {
    }
  }
  void until(const char* what, Duration time, const std::function<bool()>& condition) {
    const Instant end = scheduler_.now() + time;
    while (!condition()) NODE_REQUIRE(scheduler_.run_one(end), property::kProgress, "in vain waited for:", what);
  }

  Random random_;
  const Profile profile_;
  sim::Scheduler scheduler_;
  sim::Trace trace_;
  Counters counters_;
  World world_{profile_, random_, scheduler_, trace_, counters_};
  Network network_{world_};
  ClientPort port_{world_};
  History history_{world_};
  LeaseBookkeeping bookkeeping_{world_};
  Nemesis nemesis_{world_};
  Gathering gathering_;
  Counter counter_;
  Launcher launcher_{world_};
  AuthClient auth_{world_};
  std::vector<std::unique_ptr<SimNode>> nodes_;
  std::vector<std::unique_ptr<KvClient>> kv_, provers_;
  std::vector<std::unique_ptr<WatchClient>> watches_;
  std::vector<std::unique_ptr<LeaseClient>> leases_;
  std::vector<std::unique_ptr<Agent>> agents_;
  std::vector<std::unique_ptr<Adder>> adders_;
  const bool wired_ = (world_.network = &network_, world_.port = &port_, world_.history = &history_, world_.leases = &bookkeeping_,
                       world_.nodes = &nodes_, true);
};

}  // namespace

RunResult run_seed(uint64_t seed, const RunOptions& options) {
  set_check_failure_hook([](const std::string& message) { throw sim::Violation(sim::property::kCoreCheck, message); });
  return std::make_unique<Cluster>(seed, options)->run();
}

}  // namespace rallypoint::node_sim
