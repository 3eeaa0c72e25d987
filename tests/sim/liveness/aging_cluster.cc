#include "tests/sim/liveness/aging_cluster.h"

#include <algorithm>

#include "server/common/obs/logging.h"
#include "tests/sim/liveness/heap_meter.h"

namespace rallypoint::sim::live {

AgingCluster::AgingCluster(Duration tick_length, const server::StateSettings& state_settings)
    : tick(tick_length), nodes_({1, 2, 3}, [&](uint64_t) { return state_settings; }) {
  RALLY_CHECK(server::init_logging("error", {"stderr"}, {}).is_ok());
  for (const auto& node : nodes_.nodes) {
    server::NodeSettings& settings = node->settings;
    settings.tick = tick;
    settings.raft.heartbeat_ticks = 1;
    settings.raft.election_ticks = 4;
    settings.compact_entries = 100;
    settings.keep_entries = 100;  // TestNode sends no snapshots, so a restart must take fewer entries.
    settings.compact_bytes = uint64_t{1} << 40;
    settings.auto_compaction.mode = server::AutoCompaction::Mode::kRevisions;
    settings.auto_compaction.revisions = 100;
    node->restart();
  }
  recover();
  pass_tick();
  RALLY_CHECK(state().cluster_version() == state_settings.newest);
}

void AgingCluster::post(server::TestNode& node, server::Request request) {
  std::vector<server::Request> batch;
  batch.push_back(std::move(request));
  node.post(std::move(batch));
}

bool AgingCluster::is_quiet() const {
  return std::all_of(nodes_.nodes.begin(), nodes_.nodes.end(), [](const auto& node) {
    return node->stopped ||
           (node->out.empty() && !node->member->log().has_work() && !node->loop->wants_turn());
  });
}

void AgingCluster::finish() {
  const auto is_answered = [](const auto& call) { return call.first->answered(call.second); };
  const bool has_finished = nodes_.run_until(
      [&] { return is_quiet() && std::all_of(expected_.begin(), expected_.end(), is_answered); });
  RALLY_CHECK(has_finished, "calls", expected_.size(), "the first without an answer",
              std::find_if_not(expected_.begin(), expected_.end(), is_answered) - expected_.begin());
  for (const auto& [node, token] : std::exchange(expected_, {})) {
    const auto& body = node->answers.by_token.at(token).front().body;
    if (const auto* status = std::get_if<Status>(&body)) {
      EXPECT_TRUE(status->is_ok()) << *status;
    }
    EXPECT_FALSE(std::holds_alternative<v2::Error>(body));
  }
  for (const auto& node : nodes_.nodes) {
    node->answers.by_token.clear();
    EXPECT_TRUE(node->diverged.is_ok()) << node->diverged;
  }
}

void AgingCluster::pass_tick(const std::function<void()>& just_before) {
  Instant due = nodes_.clock.now;
  for (const auto& node : nodes_.nodes) due = std::max(due, node->loop->next_tick());
  if (just_before) {
    constexpr Duration kRoundTrips = Duration::millis(6);
    nodes_.clock.now = due - kRoundTrips - kRoundTrips;
    just_before();
    nodes_.run(kRoundTrips);
  }
  nodes_.clock.now = due;
  finish();
}

void AgingCluster::recover() {
  const auto is_ready = [&](const auto& node) {
    const server::StateMachine& machine = node->loop->machine();
    return node->stopped || (machine.applied().index == state().applied().index &&
                             machine.sessions().incarnation_of(node->id, node->settings.nonce) != 0);
  };
  for (int ticks = 0;; ++ticks) {
    RALLY_CHECK(ticks < 100, "the cluster does not recover; ticks", ticks);
    pass_tick();
    if (nodes_.leader() != nullptr && std::all_of(nodes_.nodes.begin(), nodes_.nodes.end(), is_ready)) return;
  }
}

server::TestNode& AgingCluster::leader() {
  server::TestNode* node = nodes_.leader();
  RALLY_CHECK(node != nullptr);
  return *node;
}

void AgingCluster::make_leader(server::TestNode& node) {
  hold(leader(), server::V3MoveLeader{{}, node.id.value(), {}});
  finish();
  RALLY_CHECK(&leader() == &node);
}

int64_t AgingCluster::move_leader() {
  const int64_t before = heap_allocations();
  make_leader(member(leader().id.value()));
  return heap_allocations() - before;
}

void AgingCluster::crash_and_restart(server::TestNode& node) {
  node.stopped = true;
  for (const auto& other : nodes_.nodes)
    if (!other->stopped) other->post(server::PeerLost{node.id});
  recover();
  node.restart();
  node.stopped = false;
  recover();
}

}  // namespace rallypoint::sim::live
