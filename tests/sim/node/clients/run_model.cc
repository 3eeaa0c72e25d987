#include "tests/sim/node/clients/run_model.h"

#include <algorithm>
#include <tuple>
#include <utility>

namespace rallypoint::node_sim {

v1::JoinRequest RunModel::join_request(const std::string& run, size_t node) const {
  constexpr int64_t kDayMs = 86'400'000;
  v1::JoinRequest request;
  request.set_run(run);
  request.mutable_node()->set_name(std::to_string(node));
  request.mutable_node()->set_incarnation(1);
  request.mutable_node()->set_local_world_size(1);
  v1::RunConfig& config = *request.mutable_config();
  config.set_min_nodes(min_nodes);
  config.set_max_nodes(kSeats);
  config.set_last_call_ms(0);
  config.set_heartbeat_ms(kDayMs);
  config.set_reconnect_ms(kDayMs);
  config.set_rejoin_ms(kDayMs);
  config.set_restart_budget(restart_budget);
  config.set_flap_failures(flap_failures);
  config.set_cool_down_ms(kCoolDown.us / 1000);
  return request;
}

size_t RunModel::count(v1::MemberState wanted) const {
  return std::count_if(nodes.begin(), nodes.end(), [&](const Node& node) {
    return node.state == wanted && (wanted == v1::SEATED || !node.is_parked());
  });
}

void RunModel::set_state(size_t node, v1::MemberState to) {
  nodes[node].state = to;
  if (to != v1::SEATED) nodes[node].promise = 0;
  std::erase(queue, node);
  if (to == v1::WAITING || to == v1::SPARE) queue.push_back(node);
}

Code RunModel::join(size_t node, uint64_t after_round) {
  if (state == v1::CLOSED) return Code::kFailedPrecondition;
  if (state == v1::RUN_STATE_UNSPECIFIED) state = v1::FORMING;
  if (after_round == round) nodes[node].holds = false;
  if (nodes[node].state == v1::WAITING || nodes[node].state == v1::SPARE) return Code::kOk;
  if (nodes[node].state == v1::SEATED && state == v1::RUNNING) {
    if (after_round < round) return Code::kOk;
    break_round(!is_resizing);
  }
  set_state(node, state == v1::FORMING || has_room() ? v1::WAITING : v1::SPARE);
  return Code::kOk;
}

Code RunModel::leave(size_t node, bool is_own_agent) {
  const bool has_released = is_own_agent && std::exchange(nodes[node].holds, false);
  if (nodes[node].state == kAbsent) return has_released ? Code::kOk : Code::kNotFound;
  if (nodes[node].state == v1::SEATED && state == v1::RUNNING) break_round(false);
  set_state(node, kAbsent);
  return Code::kOk;
}

Code RunModel::fail(size_t node, uint64_t failed_round, uint64_t call) {
  if (failed_round < round || state == v1::CLOSED) return Code::kFailedPrecondition;
  if (nodes[node].state == kAbsent) return Code::kNotFound;
  if (nodes[node].last_round != round) return Code::kFailedPrecondition;
  if (state == v1::RUNNING) break_round(!is_resizing);
  if (!lacks_culprit) return Code::kOk;
  lacks_culprit = false;
  culprit = node;
  if (++nodes[node].failures >= flap_failures) nodes[node].cool_down = call;
  return Code::kOk;
}

Code RunModel::close(v1::JobState result) {
  if (state == v1::CLOSED) return Code::kOk;
  state = v1::CLOSED;
  // A run that was opened again and had no round since does not undo the success of its job.
  job = result == v1::JOB_FAILED && round != 0 && round == succeeded_round ? v1::JOB_SUCCEEDED : result;
  lacks_culprit = false;
  for (size_t node = 0; node < kNodes; ++node) {
    nodes[node].holds |= nodes[node].state == v1::SEATED;
    set_state(node, kAbsent);
  }
  return Code::kOk;
}

Code RunModel::reopen() {
  if (state != v1::CLOSED) return Code::kOk;
  succeeded_round = job == v1::JOB_SUCCEEDED ? round : 0;
  state = v1::FORMING;
  job = v1::JOB_FORMING;
  failures = 0;
  culprit = kNodes;
  for (Node& node : nodes) node.cool_down = node.failures = node.blames = 0;
  return Code::kOk;
}

Code RunModel::move_job(v1::JobState to) {
  if (to == v1::JOB_CANCELLED)
    return state == v1::CLOSED && job != to ? Code::kFailedPrecondition : close(to);
  const bool begins_checkpoint = to == v1::JOB_CHECKPOINTING;
  if (job != (begins_checkpoint ? running_job() : v1::JOB_CHECKPOINTING)) return Code::kFailedPrecondition;
  job = begins_checkpoint ? to : running_job();
  return Code::kOk;
}

void RunModel::break_round(bool is_failure) {
  state = v1::FORMING;
  job = v1::JOB_RESTARTING;
  if (is_failure) ++failures;
  lacks_culprit = is_failure;
  culprit = kNodes;
  for (const size_t node : queue) nodes[node].state = v1::WAITING;
}

void RunModel::start_round() {
  // The restart budget ends the run before a fault could be seen to follow a rank.
  if (culprit != kNodes) ++nodes[culprit].blames;
  std::vector<size_t> candidates = queue;
  std::erase_if(candidates, [&](size_t node) { return nodes[node].is_parked(); });
  const auto order = [&](size_t node) {
    const bool is_suspect = nodes[node].blames >= 2;
    return std::tuple(is_suspect, nodes[node].last_round != round, is_suspect && node == culprit);
  };
  std::stable_sort(candidates.begin(), candidates.end(),
                   [&](size_t a, size_t b) { return order(a) < order(b); });
  ++round;
  for (const size_t node : queue) nodes[node].state = v1::SPARE;
  for (const size_t node : candidates) {
    if (count(v1::SEATED) == kSeats) continue;
    set_state(node, v1::SEATED);
    nodes[node].last_round = round;
  }
  state = v1::RUNNING;
  job = running_job();
  is_resizing = false;
}

void RunModel::settle() {
  if (state == v1::FORMING && failures > restart_budget) {
    // The cause must be final first: all nodes but the blamed one have rejoined or left.
    const bool is_culprit_seated = culprit != kNodes && nodes[culprit].state == v1::SEATED;
    if (count(v1::SEATED) == (is_culprit_seated ? 1 : 0)) close(v1::JOB_FAILED);
  }
  const bool is_held = count(v1::SEATED) != 0 || std::ranges::any_of(nodes, &Node::holds);
  if (state == v1::FORMING && !is_held && count(v1::WAITING) >= min_nodes) start_round();
  for (const size_t node : queue)
    if (has_room() && !nodes[node].is_parked()) nodes[node].state = v1::WAITING;
  has_newcomers = state == v1::RUNNING && count(v1::WAITING) != 0;
  is_deferred = has_newcomers && std::any_of(nodes.begin(), nodes.end(), [](const Node& node) {
                  return node.state == v1::SEATED && node.promise != 0;
                });
  is_resizing |= has_newcomers && !is_deferred;
}

bool RunModel::has_timers() const {
  return std::any_of(nodes.begin(), nodes.end(),
                     [](const Node& node) { return node.is_parked() || node.promise != 0; });
}

std::string RunModel::text() const {
  std::string text = v1::RunState_Name(state) + " round " + std::to_string(round) + " failures " +
                     std::to_string(failures) + (has_newcomers ? " newcomers" : "") +
                     (is_deferred ? " deferred" : "");
  for (const Node& node : nodes)
    text += ", " + (node.state == kAbsent ? "absent" : v1::MemberState_Name(node.state)) +
            (node.promise != 0 ? " promised" : "") + (node.bad_health != 0 ? " unhealthy" : "") +
            (node.cool_down != 0 ? " in cool-down" : "");
  return text;
}

std::string RunModel::text_of(const v1::RunResponse& response) {
  RunModel shown;
  shown.state = response.run().state();
  shown.round = response.run().last_round();
  shown.failures = response.run().failures();
  shown.has_newcomers = response.run().announced_newcomers();
  shown.is_deferred = response.run().announced_deferred();
  for (const v1::Member& member : response.members())
    shown.nodes.at(std::stoul(member.node().name())) = {.state = member.state(),
                                                        .promise = member.promise_until_us() != 0,
                                                        .bad_health = member.unhealthy(),
                                                        .cool_down = member.excluded_until_us() != 0};
  return shown.text();
}

}  // namespace rallypoint::node_sim
