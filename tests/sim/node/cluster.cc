#include "tests/sim/node/cluster.h"

#include "tests/sim/node/client_port.h"
#include "tests/sim/node/clients/clients.h"
#include "tests/sim/node/clients/lease_client.h"
#include "tests/sim/node/cluster_time.h"
#include "tests/sim/node/disk_faults.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/member_changes.h"
#include "tests/sim/node/nemesis.h"
#include "tests/sim/node/network.h"
#include "tests/sim/node/node.h"
#include "tests/sim/node/operators/run.h"

namespace rallypoint::node_sim {
namespace {

Profile draw_profile(Mode mode, Random& random) {
  if (mode == Mode::kSteady) return Profile::draw_steady(random);
  if (mode == Mode::kSmallDisks) return Profile::draw_small_disks(random);
  return mode == Mode::kPowerLosses ? Profile::draw_power_losses(random) : Profile::draw(random);
}

class Cluster {
 public:
  Cluster(uint64_t seed, const RunOptions& options)
      : random_(seed), profile_(draw_profile(options.mode, random_)), trace_(scheduler_, options.story, false) {
    for (size_t i = 0; i < profile_.nodes; ++i) nodes_.push_back(std::make_unique<SimNode>(world_, i));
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
    world_.until("there is a leader", Duration::seconds(30), [&] { return leader() != nullptr; });
    if (profile_.upgraded_at.us == 0)
      world_.until("cluster version 2", Duration::seconds(10), [&] { return leader() != nullptr && leader()->machine().cluster_version() >= ClusterVersion::k2; });
    clients_.start();
    nemesis_.run();
    trace_.say(NodeId(), "heals");
    nemesis_.heal();
    const Instant healed = scheduler_.now();
    world_.run_for(Duration::seconds(3));
    check_catching_up(healed);
    world_.until("all members vote", Duration::seconds(60), [&] { return members_.is_complete(); });
    clients_.finish();
    compare_members();
    clients_.check_end();
  }

  void check_catching_up(Instant healed) {
    const SimNode* const leading = leader();
    if (leading == nullptr) return;
    const raft::SnapshotMeta& newest = leading->machine().applied();
    for (const auto& node : nodes_) {
      if (!node->is_up() || raft::find_in(newest.membership.voters, node->id()) == nullptr) continue;
      NODE_REQUIRE(healed <= node->received_at() || newest.index <= node->machine().applied().index, property::kCatchUp, "node", node->id(),
                   "has got nothing since", node->received_at());
    }
  }

  void compare_members() {
    world_.until("members are equally far", Duration::seconds(20), [&] {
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

  SimNode* leader() {
    for (auto& node : nodes_)
      if (node->is_up() && node->view().is_leader()) return node.get();
    return nullptr;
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
  ClusterTime cluster_time_{world_};
  DiskFaults disk_faults_{world_};
  MemberChanges members_{world_};
  Nemesis nemesis_{world_};
  Clients clients_{world_};
  std::vector<std::unique_ptr<SimNode>> nodes_;
  const bool wired_ = (world_.network = &network_, world_.port = &port_, world_.history = &history_, world_.leases = &bookkeeping_,
                       world_.cluster_time = &cluster_time_, world_.disk_faults = &disk_faults_, world_.members = &members_, world_.nodes = &nodes_, true);
};

}  // namespace

RunResult run_seed(uint64_t seed, const RunOptions& options) {
  set_check_failure_hook([](const std::string& message) { throw sim::Violation(sim::property::kCoreCheck, message); });
  if (options.mode == Mode::kOperators) return operators::run(seed, options.story);
  return std::make_unique<Cluster>(seed, options)->run();
}

}  // namespace rallypoint::node_sim
