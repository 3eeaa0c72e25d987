// The part of the Checker that tests the three rules of server/lifecycle/startup/lifecycle.h.
#include <algorithm>

#include "server/coordination/cluster_info.h"
#include "tests/sim/node/operators/checker.h"
#include "tests/sim/node/operators/machine.h"

namespace rallypoint::node_sim::operators {
namespace {

/// What a process has heard is at most this old when it acts.
constexpr Duration kSurveyAgeMax = Duration::seconds(4);

}  // namespace

void Checker::on_held(const Machine& machine, pb::WayBack::Cause cause, bool had_leader) {
  site_.say(machine.index(), "holds its data, for the cause ", static_cast<int>(cause));
  if (cause != pb::WayBack::SUPERSEDED) return;
  world_.counters.add("holds for a recovered cluster");
  NODE_REQUIRE(!had_leader, rule::kKeepsServing, name_of(machine.index()), "stops voting");
}

void Checker::on_moved_aside(const Machine& machine, const std::string& folder, uint64_t cluster) {
  const std::string name = name_of(machine.index());
  site_.say(machine.index(), "moves its data to ", folder);
  const auto joined = clusters_.find(cluster);
  NODE_REQUIRE(joined != clusters_.end() && joined->second.led_at &&
                   world_.now() - *joined->second.led_at <= kSurveyAgeMax,
               rule::kAside, name, "has no leader that replaces its data");
  const bool is_kept = folder.starts_with("retired-");
  world_.counters.add(is_kept ? "directories kept as the last copy" : "directories set aside");
  const Past& past = machine.volume().past();
  if (is_kept || past.cluster == cluster || !past.had_data || clusters_.at(past.cluster).exemption) return;
  NODE_REQUIRE(joined->second.predecessor == past.cluster && past.revision <= joined->second.first_revision,
               rule::kAside, name, "may delete revision", past.revision, "of cluster", id_text(past.cluster));
}

void Checker::check_recovery(const Record& record, const pb::ClusterInfo& info) {
  world_.counters.add("clusters recovered");
  Cluster& cluster = clusters_.at(record.cluster);
  cluster.predecessor = *info.predecessors().rbegin();
  NODE_REQUIRE(record.past.cluster == cluster.predecessor && record.past.revision <= cluster.first_revision,
               rule::kRecovered, name_of(record.machine), "had revision", record.past.revision);
  Cluster& before = clusters_.at(cluster.predecessor);
  const size_t other = std::exchange(before.recovered_by, record.machine);
  const Instant other_at = std::exchange(before.recovered_at, world_.now());
  if (!std::exchange(before.is_replaced, true) || other == record.machine) return;
  const auto was_so_before = [&](std::optional<Instant> since) {
    return since && *since + kSurveyAgeMax <= other_at;
  };
  const bool knows_other = std::ranges::any_of(
      info.members(), [&](const auto& member) { return machine_of(member.peer_urls(0)) == other; });
  const bool have_met = knows_other && world_.now() - other_at <= kSurveyAgeMax &&
                        world_.profile.break_in_100k == 0 && was_so_before(site_.connected_since) &&
                        was_so_before(site_.machines[other]->running_since()) &&
                        was_so_before(site_.machines[record.machine]->running_since());
  NODE_REQUIRE(!have_met, rule::kOneRecovery, name_of(record.machine), "recovers beside", name_of(other));
}

void Checker::on_restore_from(const Machine& machine, const Backup& backup) {
  site_.say(machine.index(), "restores ", backup.offer().file());
  world_.counters.add("backups restored at a start");
  if (named_backups_.erase(machine.index()) != 0) return;
  const pb::ClusterAnswer own = machine.description();
  for (const pb::ClusterInfo::Member& founder : own.plan().founders()) {
    const pb::ClusterAnswer theirs = site_.machines[machine_of(founder.peer_urls(0))]->description();
    for (const pb::BackupOffer& offer : theirs.plan().offers())
      NODE_REQUIRE(
          offer.own().cluster_id() != backup.cluster || offer.own().index() <= backup.point.index.value(),
          rule::kNewestBackup, founder.peer_urls(0), "has", offer.file());
  }
}

}  // namespace rallypoint::node_sim::operators
