#include "tests/sim/node/operators/repairs.h"

#include <algorithm>

#include "server/coordination/cluster_info.h"

namespace rallypoint::node_sim::operators {
namespace {

/// A member that has a leader checks its identity every 10 s.
constexpr int kSettleSecondsMax = 20;
constexpr int kLooksMax = 60;
constexpr int kLooksBeforeActing = 3;
constexpr int kLooksBeforeRecovery = 5;

/// These messages tell the operator to empty the directory.
bool advises_emptying(const std::string& message) {
  constexpr const char* kAdvice[] = {
      "another --data-dir", "an empty --data-dir",   "move data away",        "empty data and start again",
      "empty data to join", "restore the same file", "give all the same list"};
  return std::ranges::any_of(kAdvice, [&](const char* part) { return mentions(message, part); });
}

bool lists(const pb::ClusterInfo& info, size_t machine) {
  return std::ranges::any_of(info.members(),
                             [&](const auto& one) { return machine_of(one.peer_urls(0)) == machine; });
}

bool names(const server::Options& options, size_t machine) {
  return std::ranges::count(options.join, name_of(machine), &server::Url::host) != 0 ||
         std::ranges::count(options.initial_cluster, name_of(machine), &server::InitialMember::name) != 0;
}

}  // namespace

Machine& Repairs::run() {
  Machine& clone = deployment_.machine(kCloneMachine);
  for (int second = 0;; ++second) {
    run_for(Duration::seconds(1));
    if (clone.member() == nullptr) clone.stop(Machine::Stop::kKill);
    const Complaint complaint = find_complaint();
    if (complaint.rule == nullptr && second > 0) break;
    NODE_REQUIRE(second < kSettleSecondsMax, complaint.rule, complaint.text);
  }
  world_.trace.say(NodeId(), "begins the repairs");
  clone.stop(Machine::Stop::kKill);
  for (int looks = 0; looks < kLooksMax; ++looks, run_for(Duration::seconds(1))) {
    look();
    if (Machine* leader = leader_of(kept_); leader != nullptr && is_complete(*leader)) return *leader;
  }
  std::string states;
  for (size_t i = 0; i < kServers; ++i)
    states += "\n  " + name_of(i) + " in " + id_text(deployment_.machine(i).cluster_id()) + ": " +
              deployment_.machine(i).message();
  broken(property::kProgress, "the advice does not lead to one cluster of size", deployment_.wanted_size,
         states);
}

void Repairs::run_for(Duration time) {
  const Instant end = world_.now() + time;
  while (world_.scheduler.run_one(end)) {
  }
}

Machine* Repairs::leader_of(uint64_t cluster) const {
  const std::vector<Machine*> leaders = deployment_.leaders();
  const auto leader = std::ranges::find(leaders, cluster, &Machine::cluster_id);
  return leader == leaders.end() ? nullptr : *leader;
}

// ---- What the members must do by themselves

Repairs::Complaint Repairs::find_complaint() const {
  for (const uint64_t cluster : site_.checker->cluster_ids()) {
    const bool has_given_way = std::ranges::any_of(site_.machines, [&](const auto& machine) {
      return machine->volume().past().cluster == cluster && mentions(machine->message(), "a second time");
    });
    if (site_.checker->must_survive(cluster) && !has_given_way && leader_of(cluster) == nullptr)
      return {rule::kSurvives, "cluster " + id_text(cluster) + " has no leader"};
  }
  for (const auto& machine : site_.machines) {
    for (size_t other = 0; other < kServers && machine->cluster_id() != 0; ++other) {
      if (other == machine->index() || deployment_.machine(other).member() == nullptr) continue;
      if (Complaint complaint = complaint_about(*machine, deployment_.machine(other));
          complaint.rule != nullptr)
        return complaint;
    }
  }
  return {};
}

Repairs::Complaint Repairs::complaint_about(const Machine& machine, const Machine& other) const {
  const pb::ClusterAnswer own = machine.member()->report();
  const pb::ClusterAnswer theirs = other.member()->report();
  const std::string both = name_of(machine.index()) + " runs beside " + name_of(other.index());
  if (machine.index() == kCloneMachine) {
    const bool is_copy_of_other =
        lists(own.info(), other.index()) && machine.options().name == name_of(other.index());
    const bool is_claimed = theirs.cluster_id() == 0 || theirs.self().peer_urls_size() != 0;
    if (is_copy_of_other && is_claimed && own.info().members_size() > 1)
      return {rule::kGivesWay, "the clone " + both};
    return {};
  }
  if (lists(own.info(), other.index()) &&
      std::ranges::count(theirs.info().predecessors(), own.cluster_id()) != 0)
    return {rule::kGivesWay, "in a replaced cluster, " + both};
  const bool was_always_alone = own.info().members_size() == 1 && own.info().removed().empty() &&
                                site_.checker->was_founded_empty(own.cluster_id());
  if (was_always_alone && theirs.cluster_id() != own.cluster_id() && server::has_data(theirs) &&
      lists(theirs.info(), machine.index()))
    return {rule::kGivesWay, "as a second founder, " + both};
  return {};
}

// ---- What the operator does

void Repairs::look() {
  if (leader_of(kept_) == nullptr && (kept_ == 0 || looks_without_leader_ >= kLooksBeforeActing)) {
    const std::vector<Machine*> leaders = deployment_.leaders();
    if (!leaders.empty()) kept_ = leaders[world_.random.below(leaders.size())]->cluster_id();
  }
  Machine* const leader = leader_of(kept_);
  if (leader == nullptr) {
    for (size_t i = 0; i < kServers; ++i) deployment_.machine(i).start();
    if (++looks_without_leader_ >= kLooksBeforeRecovery) lead_out();
    return;
  }
  looks_without_leader_ = 0;
  const pb::ClusterInfo info = leader->member()->report().info();
  bool are_wanted_listed = true;
  for (size_t i = 0; i < kServers; ++i) {
    Machine& machine = deployment_.machine(i);
    if (!deployment_.is_wanted(i) && !lists(info, i)) {
      machine.stop(Machine::Stop::kKill);
      continue;
    }
    are_wanted_listed &= lists(info, i);
    machine.start();
    bring_in(machine, *leader);
  }
  if (!deployment_.has_size_file && are_wanted_listed) deployment_.remove_surplus(*leader->member());
}

void Repairs::bring_in(Machine& machine, const Machine& leader) {
  const uint64_t cluster = machine.cluster_id();
  const bool is_in_other = cluster != 0 && cluster != kept_;
  Seen& seen = seen_[machine.index()];
  const std::string state = cluster == 0 ? machine.message() : id_text(cluster);
  if (seen.state != state) seen = {state};
  if (++seen.looks < kLooksBeforeActing || cluster == kept_) return;
  const bool must_be_emptied = is_in_other || advises_emptying(machine.message());
  const bool knows_a_member = std::ranges::any_of(site_.machines, [&](const auto& other) {
    return other->cluster_id() == kept_ && names(machine.options(), other->index());
  });
  const bool lacks_join = !machine.options().asks_to_join() && mentions(machine.message(), "--join");
  if (!must_be_emptied && knows_a_member && !lacks_join) return;
  world_.counters.add(must_be_emptied ? "repairs by emptying a directory" : "repairs by --join");
  site_.say(machine.index(), must_be_emptied ? "is emptied, and joins" : "joins");
  machine.stop(Machine::Stop::kKill);
  if (must_be_emptied) machine.wipe();
  deployment_.give_join(machine.index(), {leader.index()});
  machine.start();
  seen = {};
}

/// No cluster has a leader.
void Repairs::lead_out() {
  constexpr std::string_view kAdvice = "'rallypoint recover' on ";
  bool is_data_left = false;
  for (size_t i = 0; i < kServers; ++i) {
    const Machine& machine = deployment_.machine(i);
    if (machine.cluster_id() == 0 || !server::has_data(machine.member()->report())) continue;
    is_data_left = true;
    const size_t advice = machine.message().find(kAdvice);
    if (advice == std::string::npos || site_.checker->must_survive(machine.cluster_id())) continue;
    world_.counters.add("repairs by recover");
    looks_without_leader_ = 0;
    return deployment_.recover(machine_of(machine.message().substr(advice + kAdvice.size())));
  }
  if (is_data_left || deployment_.is_as_installed) return;
  world_.counters.add("repairs by a new installation");
  world_.trace.say(NodeId(), "installs all machines anew");
  looks_without_leader_ = 0;
  deployment_.install(backup_);
}

bool Repairs::is_complete(const Machine& leader) const {
  const raft::Membership& membership = leader.member()->state().applied().membership;
  if (membership.voters.size() != deployment_.wanted_size || !membership.learners.empty()) return false;
  size_t voting = 0;
  for (const auto& machine : site_.machines) {
    if (machine->cluster_id() == 0) continue;
    if (machine->cluster_id() != kept_) return false;
    voting += static_cast<size_t>(std::ranges::count(membership.voters, machine->volume().past().member));
  }
  return voting == deployment_.wanted_size;
}

}  // namespace rallypoint::node_sim::operators
