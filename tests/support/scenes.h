// The states that a run, its job and its worker store can be in, and some of etcd's keys and users. Each is
// reached by requests, as a client would reach it.
#pragma once

#include <string>
#include <vector>

#include "tests/support/member_in_memory.h"

namespace rallypoint::server {

struct Scene {
  /// A typical request of the method whose path ends so, with these fields in place of the typical ones.
  struct Step {
    std::string method;
    std::string fields = {};
    Duration pause = {};  ///< after the request
  };
  using Steps = std::vector<Step>;

  std::string name;
  /// The methods whose requests depend most on this state have one of these in their paths.
  std::vector<std::string> subjects;
  Steps steps;
  ClusterVersion since = ClusterVersion::k1;  ///< An older cluster has no such state.
};

inline Scene::Steps operator+(Scene::Steps first, const Scene::Steps& second) {
  first.insert(first.end(), second.begin(), second.end());
  return first;
}

inline const std::vector<Scene>& scenes() {
  using Steps = Scene::Steps;
  static const std::vector<Scene> all = [] {
    const std::vector<std::string> runs = {".Rendezvous/", ".Jobs/"};
    const std::vector<std::string> jobs = {".Rendezvous/", ".Jobs/", ".JobStatus/", ".Store/"};
    const Duration second = Duration::seconds(1);
    const Steps inputs = {{"Store/Call", "operation: STORE_SET attempt: 0 keys: 'k' values: '1'"},
                          {"Store/Call", "operation: STORE_QUEUE_PUSH attempt: 0 keys: 'k' values: '1'"}};
    const Steps work = {{"Store/Call", "operation: STORE_SET keys: 'k' values: '1'"},
                        {"Store/Call", "operation: STORE_QUEUE_PUSH keys: 'k' values: '1'"},
                        {"Jobs/SetParam"},
                        {"Jobs/Report"},
                        {"Jobs/Report", "worker {rank: 1 node: 'b' step: 1}"},
                        {"Jobs/Barrier", "party: '1'"}};
    const Steps queued = Steps{{"Jobs/Submit"}} + work;
    const Steps joins = {{"/Join", "agrees_on_saves: true"},
                         {"/Join", "node {name: 'b'} agrees_on_saves: true"}};
    const Steps running = inputs + joins + work;
    const Steps broken = running + Steps{{"/Fail", "node: 'b' failure {rank: 1 has_exception: true}"}};
    const Steps saving = running + Steps{{"/Save"}, {"/Agree"}, {"/Agree", "node: 'b'"}};
    const Steps succeeded =
        running + Steps{{"/Leave", "finished: true"}, {"/Leave", "node: 'b' finished: true"}};
    const Steps keys = {{"/LeaseGrant"}, {"/Campaign"}, {"/Put"}, {"/Put"}, {"/Put", "key: 'd'"}};
    const Steps users = {{"/RoleAdd"},
                         {"/RoleAdd", "name: 'root'"},
                         {"/RoleGrantPermission"},
                         {"/UserAdd", "password: 'b' hashedPassword: ''"},
                         {"/UserAdd", "name: 'root'"},
                         {"/UserGrantRole"},
                         {"/UserGrantRole", "user: 'root' role: 'root'"},
                         {"/AuthEnable"},
                         {"Rendezvous/Token"}};
    return std::vector<Scene>{
        {"nothing", {"/"}, {}},
        {"a queued job", jobs, queued},
        {"a run with only a health report", runs, {{"Rendezvous/Health", "create_for_job_key: ''"}}},
        {"a running round", jobs, running},
        {"a spare, a challenger and a promise", runs,
         running + Steps{{"/Join", "node {name: 'c'} after_round: 0"},
                         {"/Join", "node {name: 'b' incarnation: 8} after_round: 0 config {max_nodes: 3}"},
                         {"/Promise", "stopped_round: 0"}}},
        {"a degraded round with a newcomer",
         runs,
         {{"/Join", "config {min_nodes: 1}", second},
          {"/Join", "node {name: 'b'} after_round: 0 config {min_nodes: 1}", second}}},
        {"a checkpoint", runs, running + Steps{{"Jobs/Move", "to: JOB_CHECKPOINTING"}}},
        {"an agreement lacks one offer", runs, running + Steps{{"/Save"}, {"/Agree", "node: 'b'"}},
         ClusterVersion::k6},
        {"a move lacks one confirmation",
         {".Rendezvous/", ".Jobs/", ".Drains/"},
         saving + Steps{{"/Notice", "node: 'b'"}, {"/Confirm", "node: 'b'"}},
         ClusterVersion::k6},
        {"a drained node", {".Rendezvous/", ".Drains/"}, running + Steps{{"Drains/Set"}}, ClusterVersion::k6},
        {"counted steps",
         {".Rendezvous/", ".Jobs/", ".JobStatus/"},
         joins + Steps{{"/CountSteps"}, {"/CountSteps", "node: 'b'", Duration::seconds(40)}},
         ClusterVersion::k6},
        {"a sample lacks the only node",
         {".Jobs/"},
         {{"/Join", "node {local_world_size: 2} config {min_nodes: 1 max_nodes: 1}"}, {"/Sample"}},
         ClusterVersion::k8},
        {"a slow rank, and the next sample",
         runs,
         {{"/Join", "node {local_world_size: 2}"},
          {"/Join", "node {name: 'b'}"},
          {"/Sample"},
          {"/Sample", "times {ranks {rank: 1 step_us: 1000 own_low_us: 900 own_high_us: 900}}",
           Duration::seconds(61)}},
         ClusterVersion::k8},
        {"an inquiry", runs, running + Steps{{"Jobs/Evidence"}}},
        {"a suspected hang", jobs,
         running + Steps{{"Jobs/Report", "", Duration::seconds(11)},
                         {"Jobs/Evidence"},
                         {"Jobs/Evidence", "evidence {workers {rank: 0 state: STOPPED still_ms: 20000}}"},
                         {"Jobs/Evidence",
                          "node: 'b' evidence {workers {rank: 1 state: STILL still_ms: 20000}}", second}}},
        {"a failed worker", runs, broken},
        {"a node has rejoined", runs, broken + Steps{{"/Join", "node {name: 'b'}"}}},
        {"the first round lacks one node", runs, {{"/Join", "node {name: 'b'}"}}},
        {"a node waits for the first round", jobs, {{"/Join"}}},
        {"a second round", jobs, broken + Steps{{"/Join"}, {"/Join", "node {name: 'b'}"}}},
        {"a finished node", runs, running + Steps{{"/Leave", "node: 'b' finished: true"}}},
        {"all nodes are lost",
         runs,
         {{"/Join", "config {min_nodes: 1 max_nodes: 1 heartbeat_ms: 100 reconnect_ms: 0}",
           Duration::seconds(15)}}},
        {"a job has succeeded", jobs, succeeded},
        {"a job has failed before its first round", runs, {{"/Join"}, {"/Close"}}},
        {"a cancelled job with a port", jobs,
         queued + Steps{{"Store/Call", "operation: STORE_ATTACH keys: 'k' values: '1'"},
                        {"Jobs/Move", "to: JOB_CANCELLED"}}},
        {"a reopened run", runs, succeeded + Steps{{"/Reopen"}}},
        {"a forgotten job",
         {".Store/"},
         Steps{{"Jobs/Submit", "keep_ms: 1"}} + inputs + Steps{{"/Join"}, {"/Close", "", second}}},
        {"a full quota", {".Jobs/", ".Store/", ".Quotas/"}, running + Steps{{"Quotas/Set", "bytes: 1"}}},
        {"a quorum of torchft", {".Lighthouse/"}, {{"Lighthouse/Quorum", "", second}}},
        {"keys, a lease and a leader", {"/etcdserverpb.", "/v3", ".Inspect/"}, keys},
        {"a compacted store without space",
         {".KV/", ".Watch/", ".Lease/", ".Maintenance/"},
         keys + Steps{{"/Compact"}, {"/Alarm", "action: ACTIVATE"}}},
        {"a learner and a downgrade",
         {".Cluster/", ".Maintenance/"},
         {{"/MemberAdd"}, {"/Downgrade", "action: ENABLE"}}},
        {"users", {".Auth/", "Token", ".Inspect/"}, keys + running + users}};
  }();
  return all;
}

/// Founds a cluster, and brings it into the state of the scene if its version has that.
inline void play(const Scene& scene, ClusterVersion version, MemberInMemory& member) {
  member.found(version);
  if (version < scene.since) return;
  for (const Scene::Step& step : scene.steps) {
    const auto& methods = member.table().methods();
    const auto method =
        std::ranges::find_if(methods, [&](auto& one) { return one->path.ends_with(step.method); });
    RALLY_CHECK(method != methods.end(), "method", step.method);
    const variations::Request request = variations::new_message(*(*method)->request);
    variations::fill(*request, member.facts());
    RALLY_CHECK(google::protobuf::TextFormat::MergeFromString(step.fields, request.get()), "fields",
                step.fields);
    const auto outcome = member.call(**method, request->SerializeAsString());
    RALLY_CHECK(outcome.is_accepted(), "scene", scene.name, "step", step.method, "answer", *outcome.status);
    member.pass(step.pause);
  }
}

}  // namespace rallypoint::server
