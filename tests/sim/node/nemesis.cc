#include "tests/sim/node/nemesis.h"

#include "tests/sim/node/client_port.h"
#include "tests/sim/node/clients/lease_client.h"
#include "tests/sim/node/disk_faults.h"
#include "tests/sim/node/history.h"
#include "tests/sim/node/member_changes.h"
#include "tests/sim/node/network.h"
#include "tests/sim/node/node.h"
#include "tests/sim/node/small_disks.h"

namespace rallypoint::node_sim {
namespace {
/// If the disks of all followers stall for so long, a member change commits only after its call has timed out.
constexpr Duration kLongStall = Duration::seconds(11);
}  // namespace

SimNode* Nemesis::leader() const {
  for (size_t i = 0; i < world_.size(); ++i)
    if (world_.node(i).is_up() && world_.node(i).view().is_leader()) return &world_.node(i);
  return nullptr;
}

SimNode& Nemesis::anybody() const {
  // Half of the time the leader: there it hurts.
  SimNode* const leading = world_.random.chance(1, 2) ? leader() : nullptr;
  return leading != nullptr ? *leading : world_.node(world_.random.below(world_.size()));
}

void Nemesis::run() {
  if (world_.profile.member_changes) world_.members->start();
  switch (world_.profile.mode) {
    case Mode::kMixed:
      later();
      return world_.run_for(world_.profile.trouble);
    case Mode::kSteady:
      for (const Instant end = world_.now() + world_.profile.trouble; world_.now() < end;) run_steady_minute();
      return;
    case Mode::kPowerLosses:
      for (int i = 0; i < Profile::kOutages; ++i) run_outage();
      return;
    case Mode::kSmallDisks:
      return play_disk_scenario(world_);
    case Mode::kOperators:
      return;  // It has operators::Mistakes instead.
  }
}

/// One fault of up to 15 s. In the last 10 s of the minute, all members must vote and apply new writes again.
void Nemesis::run_steady_minute() {
  const Duration time = world_.between(Duration::millis(100), Duration::seconds(15));
  world_.counters.add("faults");
  begin_steady_fault(anybody(), time);
  world_.run_for(time);
  world_.network->mend();
  world_.run_for(Duration::micros(Duration::seconds(50).us - time.us));
  const int64_t revision = world_.history->last();
  world_.run_for(Duration::seconds(10));
  NODE_REQUIRE(world_.members->is_complete(), property::kProgress, "a member does not vote a minute after a fault");
  for (const auto& node : *world_.nodes)
    NODE_REQUIRE(node->is_up() && node->machine().v3().keyspace().revision() > revision, property::kProgress, "node", node->id(),
                 "applies no writes a minute after a fault");
}

void Nemesis::begin_steady_fault(SimNode& node, Duration time) {
  switch (world_.random.below(15)) {
    case 0: return crash(node);
    case 1: return restart(node);
    case 2: return node.post(server::Shutdown{});
    case 3: return freeze(node, time);
    case 4: case 5: return cut();
    case 6: return slow();
    case 7: return move_leader((node.index() + 1) % world_.size());
    case 8: return stall_disk(node, time);
    case 9: return world_.disk_faults->fail(node);
    case 10: return world_.disk_faults->fill(node, time);
    case 11: return world_.disk_faults->plan_outage(node);
    case 12: return set_wall_clock(node);
    case 13: return world_.members->remove(node);
    default: return wipe(node);
  }
}

/// Clients must have seen new writes since the last outage, so each one has something to lose.
void Nemesis::run_outage() {
  const int64_t revision = world_.history->last();
  world_.until("a write after a power outage", Duration::seconds(30), [&] { return world_.history->floor() > revision; });
  world_.counters.add("faults");
  world_.disk_faults->plan_outage(anybody());
  world_.until("a power outage", Duration::seconds(30), [&] { return !world_.disk_faults->is_outage_pending(); });
}

void Nemesis::later() {
  world_.scheduler.after(world_.between(world_.profile.pause_min, world_.profile.pause_max), [this] {
    if (world_.calm) return;
    world_.counters.add("faults");
    act();
    later();
  });
}

void Nemesis::act() {
  if (world_.profile.lagging_leaders) return let_lagging_member_lead();
  if (world_.profile.only_leaders) return replace_leader();
  if (world_.profile.old_leases) return trouble_leases();
  SimNode& node = anybody();
  const Profile& profile = world_.profile;
  if (world_.random.chance(1, 2)) act_on_machine(anybody());
  switch (world_.random.below(12)) {
    case 0: case 1: case 2:
      if (profile.crashes) crash(node);
      break;
    case 3: case 4:
      if (profile.freezes) freeze(node);
      break;
    case 5: case 6:
      if (profile.cuts) cut();
      break;
    case 7: case 8:
      world_.network->mend();
      break;
    case 9:
      if (profile.transfers) move_leader(world_.random.below(world_.size()));
      break;
    case 10: slow(); break;
    default:
      stall_disk(node, world_.between(Duration::millis(10), Duration::millis(1500)));
      break;
  }
}

void Nemesis::act_on_machine(SimNode& node) {
  const Profile& profile = world_.profile;
  switch (world_.random.below(10)) {
    case 0: case 1:
      if (profile.disk_errors) world_.disk_faults->fail(node);
      break;
    case 2:
      if (profile.disk_errors) world_.disk_faults->fill(node, world_.between(Duration::millis(100), Duration::seconds(4)));
      break;
    case 3:
      if (profile.outages) world_.disk_faults->plan_outage(node);
      break;
    case 4:
      if (profile.crashes && node.is_up()) node.post(server::Shutdown{});
      break;
    case 5: case 6:
      if (profile.wall_jumps) set_wall_clock(node);
      break;
    default:
      if (!profile.member_changes) break;
      world_.members->remove(node);
      if ((world_.now() + kLongStall).us > profile.trouble.us || !world_.random.chance(1, 2)) break;
      for (const auto& other : *world_.nodes)
        if (other.get() != leader()) stall_disk(*other, kLongStall);
      break;
  }
}

void Nemesis::stall_disk(SimNode& node, Duration time) {
  world_.counters.add("disks stalled");
  world_.trace.say(node.id(), "has a disk that stalls for ", time);
  node.stall_disk(time);
}

/// By a second to 34 years, forward or back.
void Nemesis::set_wall_clock(SimNode& node) {
  const int64_t seconds = int64_t{1} << world_.random.below(31);
  const Duration error = Duration::seconds(world_.random.chance(1, 2) ? seconds : -seconds);
  world_.counters.add("wall clock jumps");
  world_.trace.say(node.id(), "has a wall clock that is wrong by ", error);
  node.set_wall_clock_error(error);
}

void Nemesis::wipe(SimNode& node) {
  wipe_ = false;
  world_.counters.add("disks wiped");
  world_.trace.say(node.id(), "is wiped");
  node.wipe();
  node.start_after(world_.between(Duration::millis(20), Duration::millis(3000)));
}

void Nemesis::crash(SimNode& node) {
  if (!node.is_up()) return;
  if (world_.random.chance(1, 3)) return world_.disk_faults->interrupt(node);
  world_.counters.add("crashes");
  bool all_up = true;
  for (size_t i = 0; i < world_.size(); ++i) all_up &= world_.node(i).is_up() && !world_.node(i).was_wiped();
  if (wipe_ && all_up && world_.now().us > 3'000'000 && world_.random.chance(1, 2)) return wipe(node);
  node.kill(world_.random.chance(1, 2));
  node.start_after(world_.between(Duration::millis(20), Duration::millis(3000)));
}

void Nemesis::freeze(SimNode& node, Duration at_most) {
  if (!node.is_up() || node.is_frozen()) return;
  world_.counters.add("freezes");
  world_.trace.say(node.id(), "freezes");
  node.freeze();
  world_.scheduler.after(world_.between(Duration::millis(50), at_most), [&node, life = node.life()] {
    if (node.life() == life) node.thaw();
  });
}

void Nemesis::cut() {
  const size_t one = world_.random.below(world_.size());
  world_.counters.add("cuts");
  const auto kind = world_.random.below(4);
  for (size_t other = 0; other < world_.size(); ++other) {
    if (other == one) continue;
    if (kind == 0) {
      world_.network->cut(one, other), world_.network->cut(other, one);  // alone
    } else if (kind == 1) {
      world_.network->cut(one, other);  // speaks to nobody
    } else if (kind == 2) {
      world_.network->cut(other, one);  // hears nobody
    } else if (world_.random.chance(1, 2)) {
      world_.network->cut(one, other);
    }
  }
  world_.trace.say(world_.node(one).id(), "is cut off, kind ", kind);
}

void Nemesis::slow() {
  const size_t from = world_.random.below(world_.size()), to = (from + world_.random.between(1, world_.size() - 1)) % world_.size();
  world_.network->slow_down(from, to, world_.random.chance(1, 2), world_.between({}, Duration::millis(300)));
}

void Nemesis::move_leader(size_t to) {
  SimNode* const from = leader();
  if (from == nullptr) return;
  world_.counters.add("leaders moved");
  world_.port->call(
      from->index(),
      [&](server::Call call) {
        call.caller = auth::Caller::kMember;  // has the rights of root
        return server::V3MoveLeader{call, world_.node(to).id().value(), Duration::seconds(2)};
      },
      [](const server::Reply*) {});
}

/// What made leases end early, or seem to live, in release 0.1.0. Either the leader hands over to a member that stands still, so that it
/// takes no proposals for a moment, and is gone soon after that; or it stands still, and answers a member that has restarted meanwhile.
void Nemesis::trouble_leases() {
  SimNode* const leading = leader();
  SimNode& other = world_.node(world_.random.below(world_.size()));
  if (leading == nullptr || &other == leading || !other.is_up() || other.is_frozen()) return;
  const auto later = [this](Duration low, Duration high, std::function<void()> action) {
    world_.scheduler.after(world_.between(low, high), [this, action = std::move(action)] {
      if (!world_.calm) action();
    });
  };
  if (world_.random.chance(1, 2)) {
    freeze(other, Duration::millis(1500));
    move_leader(other.index());
    return later(Duration::millis(1100), Duration::millis(2000), [this, leading] { restart(*leading); });
  }
  restart(other);
  later(Duration::millis(50), Duration::millis(250), [this, leading, &other, later] {
    freeze(*leading, Duration::millis(350));
    later(Duration::millis(50), Duration::millis(150), [this, &other] { restart(other); });
  });
}

/// So soon that the others may not have noticed, and answers to its earlier life still come.
void Nemesis::restart(SimNode& node) {
  if (!node.is_up()) return;
  world_.counters.add("crashes");
  node.kill(false);
  world_.scheduler.after(world_.between(Duration::millis(1), Duration::millis(50)), [&node] { node.start(); });
}

void Nemesis::replace_leader() {
  if (world_.random.chance(1, 2)) return move_leader(world_.random.below(world_.size()));
  if (SimNode* const leading = leader()) restart(*leading);
}

/// Members restart or fall behind, and lead as soon as they are back. Each of them loses some cluster time.
void Nemesis::let_lagging_member_lead() {
  SimNode* const leading = leader();
  if (leading == nullptr) return;
  if (world_.now() < cut_until_) return move_leader(world_.random.below(world_.size()));
  if (world_.random.chance(1, 4)) {
    world_.leases->time_is_lost();
    for (const auto& node : *world_.nodes) restart(*node);
    return;
  }
  SimNode& next = world_.node((leading->index() + world_.random.between(1, world_.size() - 1)) % world_.size());
  if (!next.is_up()) return;
  Duration away = world_.between(Duration::millis(100), Duration::millis(1200));
  if (world_.random.chance(1, 2)) {
    world_.counters.add("crashes");
    next.kill(false);
    next.start_after(away);
  } else {
    for (size_t other = 0; other < world_.size(); ++other) world_.network->cut(other, next.index());
    move_leader(world_.random.below(world_.size()));
    if (world_.random.chance(1, 2)) {  // The others compact their logs meanwhile, so it needs a snapshot.
      away = world_.between(Duration::millis(2000), Duration::millis(3500));
      cut_until_ = world_.now() + away;
    }
  }
  const bool lacks_space = world_.random.chance(1, 3);
  world_.scheduler.after(away, [this, &next, lacks_space] {
    if (world_.calm || world_.now() < cut_until_) return;
    world_.network->mend();
    if (!lacks_space) return move_leader(next.index());
    if (SimNode* const sender = leader()) sender->disk().plan({DiskFault::Kind::kNoSpace, DiskWork::kMakeOrLoadSnapshot});
  });
}

void Nemesis::heal() {
  world_.calm = true;
  world_.network->mend();
  for (size_t i = 0; i < world_.size(); ++i) {
    SimNode& node = world_.node(i);
    node.disk().repair();
    if (node.is_up()) node.thaw();
    else world_.scheduler.after(Duration::millis(100), [&node] { node.start(); });
  }
}

}  // namespace rallypoint::node_sim
