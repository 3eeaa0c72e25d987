#include "tests/sim/node/disk_faults.h"

#include "tests/sim/node/clients/lease_client.h"
#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {

namespace {

DiskWork draw_disk_work(const World& world) {
  // The wait for a snapshot takes most of the time of an outage. With the product's limits it would not end.
  const Mode mode = world.profile.mode;
  if (mode != Mode::kSteady && world.random.chance(1, mode == Mode::kMixed ? 2 : 6))
    return world.random.chance(1, 3) ? DiskWork::kReceiveSnapshot : DiskWork::kMakeOrLoadSnapshot;
  return world.random.chance(1, 3) ? DiskWork::kRecovery : DiskWork::kWrite;
}

}  // namespace

void DiskFaults::plan(SimNode& node, DiskFault::Kind kind) {
  const DiskWork work = draw_disk_work(world_);
  const uint64_t operations_max = work == DiskWork::kRecovery ? 4 : 8;
  const DiskFault fault{kind, work, world_.random.between(1, operations_max)};
  world_.trace.say(node.id(), "will have disk fault ", static_cast<int>(kind), " in operation ",
                   fault.operation, " of work ", static_cast<int>(work));
  node.disk().plan(fault);
  if (work == DiskWork::kWrite || !node.is_up()) return;
  // The member must restart to recover, and must fall behind to get a snapshot.
  const bool power = world_.random.chance(1, 2);
  if (power)
    node.lose_power();
  else
    node.kill(false);
  if (work == DiskWork::kRecovery) return restart(node);
  node.start_after(world_.between(Duration::millis(1500), Duration::millis(2500)));
}

void DiskFaults::interrupt(SimNode& node) {
  plan(node, world_.random.chance(1, 2) ? DiskFault::Kind::kPowerLoss : DiskFault::Kind::kKill);
}

void DiskFaults::fail(SimNode& node) {
  using enum DiskFault::Kind;
  constexpr DiskFault::Kind kKinds[] = {kFailedOperation, kFailedOperation, kFailedSync, kFailedSync,
                                        kFailedEngine};
  plan(node, kKinds[world_.random.below(std::size(kKinds))]);
}

void DiskFaults::fill(SimNode& node, Duration time) {
  world_.trace.say(node.id(), "has a full disk for ", time);
  world_.counters.add("disks filled");
  world_.leases->disk_is_full_until(world_.now() + time + world_.profile.measure_period);
  if (world_.random.chance(1, 2))
    node.disk().refuse_growth();
  else
    node.disk().leave_free(world_.random.below(world_.profile.segment_bytes));
  world_.scheduler.after(time, [&node] { node.disk().remove_foreign_files(); });
}

void DiskFaults::plan_outage(SimNode& first) {
  if (is_outage_pending()) return;
  plan(first, DiskFault::Kind::kPowerLoss);
  const size_t sizes[] = {1, world_.size() / 2 + 1, world_.size()};
  const size_t count = sizes[world_.random.below(std::size(sizes))];
  for (size_t i = 0; i < count; ++i) victims_.push_back(&world_.node((first.index() + i) % world_.size()));
  // The work that the fault waits for may never come.
  world_.scheduler.after(Duration::seconds(3), [this, number = ++outages_planned_] {
    if (number == outages_planned_ && is_outage_pending()) begin_outage();
  });
}

void DiskFaults::begin_outage() {
  const std::vector<SimNode*> victims = std::exchange(victims_, {});
  if (world_.calm) return;
  world_.counters.add(victims.size() == 1              ? "power outages of one member"
                      : victims.size() < world_.size() ? "power outages of a majority"
                                                       : "power outages of all members");
  for (SimNode* node : victims) {
    if (!node->is_up()) continue;
    node->lose_power();
    restart(*node);
  }
}

void DiskFaults::on_stopped(SimNode& node, DiskWork work, const Status& why, bool halted, bool power) {
  if (power)
    world_.counters.add(work == DiskWork::kWrite      ? "power lost in the middle of a write"
                        : work == DiskWork::kRecovery ? "power lost in the middle of recovery"
                                                      : "power lost in the middle of a snapshot");
  else if (halted)
    world_.counters.add("kills in the middle of a disk's work");
  else
    count_error(node, why);
  if (!halted && storage::is_lack_of_room(why))
    node.wait_for_room(/*has_failed_again=*/work == DiskWork::kRecovery);
  else
    restart(node);
  if (!halted && world_.random.chance(1, 4)) node.disk().crash(true);  // The disk is mounted anew.
  // The next start has to load the snapshot, which is the longest kind of recovery.
  if (power && work == DiskWork::kMakeOrLoadSnapshot && world_.random.chance(1, 2))
    node.disk().halt(world_.random.between(1, 16), true);
  if (!power && (work == DiskWork::kMakeOrLoadSnapshot || world_.random.chance(1, 2))) lose_power_later(node);
  if (power && is_outage_pending() && victims_.front() == &node) begin_outage();
}

void DiskFaults::count_error(SimNode& node, const Status& why) {
  if (storage::is_lack_of_room(why)) {
    NODE_REQUIRE(world_.profile.mode != Mode::kSmallDisks, property::kRoom, "node", node.id(), "says", why);
    return world_.counters.add("stops for a full disk");
  }
  if (why.message().find(TableEngine::kChecksumError) != std::string::npos) {
    NODE_REQUIRE(node.disk().is_damaged(), property::kOwnState, "node", node.id(), "says", why);
    return world_.counters.add("stops for a damaged file");
  }
  constexpr std::pair<const char*, const char*> kCounters[] = {
      {Disk::kOperationError, "stops for an I/O error"},
      {Disk::kSyncError, "stops for a failed sync"},
      {Disk::kEngineError, "stops for an error of the engine"}};
  for (const auto& [text, counter] : kCounters)
    if (why.message().find(text) != std::string::npos) return world_.counters.add(counter);
  broken(property::kStops, "node", node.id(), "says", why);
}

void DiskFaults::restart(SimNode& node) {
  node.start_after(world_.between(Duration::millis(5), world_.profile.restart_max));
}

/// Shows whether the next process relies on data that only the page cache has.
void DiskFaults::lose_power_later(SimNode& node) {
  world_.scheduler.after(world_.profile.restart_max + world_.between({}, Duration::millis(500)),
                         [this, &node] {
                           if (world_.calm || !node.is_up()) return;
                           world_.counters.add("power lost after a stop and a restart");
                           node.lose_power();
                           restart(node);
                         });
}

}  // namespace rallypoint::node_sim
