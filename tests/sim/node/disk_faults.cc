#include "tests/sim/node/disk_faults.h"

#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {

void DiskFaults::plan(SimNode& node, DiskFault::Kind kind) {
  // With the product's limits, a fault that waits for a snapshot would hardly ever happen.
  auto work = static_cast<DiskWork>(world_.random.below(4));
  if (world_.profile.mode == Mode::kSteady && work != DiskWork::kRecovery) work = DiskWork::kWrite;
  const uint64_t operations_max = work == DiskWork::kWrite ? 20 : work == DiskWork::kRecovery ? 5 : 8;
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
  node.start_after(world_.between(Duration::millis(500), Duration::millis(2500)));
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
  storage::MemoryFileSystem& files = node.disk().files();
  // Below the used bytes, another program takes the space that the member frees.
  files.set_capacity(world_.random.chance(1, 2)
                         ? 0
                         : files.used_bytes() + world_.random.below(world_.profile.segment_bytes));
  world_.scheduler.after(time, [&node] { node.disk().files().set_capacity(std::nullopt); });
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
  restart(node);
  if (!power && world_.random.chance(1, 2)) lose_power_later(node);
  if (power && is_outage_pending() && victims_.front() == &node) begin_outage();
}

void DiskFaults::count_error(const SimNode& node, const Status& why) {
  constexpr std::pair<const char*, const char*> kCounters[] = {
      {Disk::kOperationError, "stops for an I/O error"},
      {Disk::kSyncError, "stops for a failed sync"},
      {Disk::kEngineError, "stops for an error of the engine"},
      {Disk::kFullError, "stops for a full disk"}};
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
