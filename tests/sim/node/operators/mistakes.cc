#include "tests/sim/node/operators/mistakes.h"

#include <algorithm>

#include "server/common/threads/snapshot_point.h"
#include "server/coordination/cluster_info.h"
#include "server/state/state_check.h"
#include "tests/sim/node/network.h"

namespace rallypoint::node_sim::operators {

Mistakes::Mistakes(Site& site, Deployment& deployment)
    : site_(site),
      world_(site.world),
      random_(world_.random),
      deployment_(deployment),
      is_careful_(random_.chance(1, 2)),
      kinds_{&Mistakes::crash} {
  for (const auto kind : {&Mistakes::crash, &Mistakes::partition, &Mistakes::partition, &Mistakes::resize,
                          &Mistakes::resize, &Mistakes::wipe, &Mistakes::roll_back})
    if (random_.chance(1, 2)) kinds_.push_back(kind);
  for (const auto kind : {&Mistakes::change_options, &Mistakes::clone, &Mistakes::swap, &Mistakes::drill})
    if (random_.chance(1, 4)) kinds_.push_back(kind);
  for (const auto kind : {&Mistakes::restore, &Mistakes::recover})
    if (!is_careful_ && random_.chance(1, 2)) kinds_.push_back(kind);
  for (const auto kind : {&Mistakes::roll_back_all, &Mistakes::lose_all, &Mistakes::recover_behind_cut,
                          &Mistakes::recover_on_two_of_five})
    if (!is_careful_ && random_.chance(1, 3)) kinds_.push_back(kind);
  // Copies and backups would keep the former URLs, so members move only in runs that keep all directories.
  if (is_careful_ && !deployment.has_size_file && random_.chance(1, 2))
    kinds_ = {&Mistakes::crash, &Mistakes::partition, &Mistakes::move, &Mistakes::move};
  if (random_.chance(1, 2)) site.on_vote = [this](size_t voter) { cut_off_voter(voter); };
}

void Mistakes::start() {
  later(world_.between(world_.profile.pause_min, world_.profile.pause_max), [this] {
    if (world_.now() >= quiet_until_) {
      world_.counters.add("faults");
      std::invoke(kinds_[random_.below(kinds_.size())], this);
    }
    start();
  });
}

void Mistakes::heal() {
  world_.calm = true;
  world_.network->mend();
  swap_back();
  for (const auto& machine : site_.machines) {
    machine->volume().disk().repair();
    machine->write_size_file(deployment_.wanted_size);
    if (machine->index() != kCloneMachine) machine->start();
  }
}

void Mistakes::later(Duration delay, std::function<void()> action) {
  world_.scheduler.after(delay, [this, action = std::move(action)] {
    if (!world_.calm) action();
  });
}

Machine& Mistakes::pick() {
  std::vector<Machine*> machines = deployment_.leaders();
  if (machines.empty() || random_.chance(3, 4)) {
    for (size_t i = 0; i < kServers; ++i)
      if (i == 0 || deployment_.machine(i).is_started()) machines.push_back(&deployment_.machine(i));
  }
  return *machines[random_.below(machines.size())];
}

std::vector<Machine*> Mistakes::pick_some() {
  if (random_.chance(2, 3)) return {&pick()};
  std::vector<Machine*> machines;
  for (size_t i = 0; i < kServers; ++i)
    if (random_.chance(2, 3)) machines.push_back(&deployment_.machine(i));
  return machines;
}

bool Mistakes::may_destroy(const Machine& machine) {
  const uint64_t cluster = machine.volume().past().cluster;
  if (is_careful_ && (swapped_ || (cluster != 0 && !site_.checker->must_survive(cluster, machine.index()))))
    return false;
  deployment_.is_as_installed = false;
  return true;
}

// ---- Machines and network

void Mistakes::stop_for(Machine& machine, Duration time) {
  machine.stop(static_cast<Machine::Stop>(random_.below(3)));
  later(time, [&machine] { machine.start(); });
}

void Mistakes::crash() {
  world_.counters.add("crashes");
  if (!random_.chance(1, 8))
    return stop_for(pick(), world_.between({}, Duration::seconds(random_.chance(1, 2) ? 1 : 6)));
  for (const auto& machine : site_.machines)
    if (machine->is_started()) stop_for(*machine, world_.between({}, Duration::seconds(3)));
}

void Mistakes::partition() {
  world_.counters.add("cuts");
  const uint64_t side = random_.chance(1, 2) ? uint64_t{1} << pick().index() : random_.below(1 << kMachines);
  const bool is_one_way = random_.chance(1, 4);
  std::string names;
  for (size_t a = 0; a < kMachines; ++a) {
    if ((side >> a & 1) == 0) continue;
    names += " " + name_of(a);
    for (size_t b = 0; b < kMachines; ++b) {
      if ((side >> b & 1) != 0) continue;
      world_.network->cut(a, b);
      if (!is_one_way) world_.network->cut(b, a);
    }
  }
  world_.trace.say(NodeId(), "cuts off", names, is_one_way ? " in one direction" : "");
  mend_later();
}

/// It does not learn how the election has ended. After the first one, it is left without any entry,
/// and may be all that remains of its cluster.
void Mistakes::cut_off_voter(size_t voter) {
  if (world_.calm || !random_.chance(1, 4)) return;
  site_.say(voter, "hears nothing after its vote");
  for (size_t other = 0; other < kMachines; ++other)
    if (other != voter) world_.network->cut(other, voter);
  mend_later();
  if (is_careful_ || !random_.chance(1, 3)) return;
  later(world_.between(Duration::millis(200), Duration::seconds(1)), [this, voter] {
    for (size_t other = 0; other < kServers; ++other)
      if (other != voter) wipe_if_allowed(deployment_.machine(other));
  });
}

void Mistakes::mend_later() {
  site_.connected_since.reset();
  later(world_.between(Duration::millis(200), Duration::seconds(5)), [this] {
    world_.trace.say(NodeId(), "mends the network");
    world_.network->mend();
    site_.connected_since = world_.now();
  });
}

// ---- Options

/// Each machine sees its new size file at another time, and surplus machines may stop before their removal.
void Mistakes::resize() {
  resize_to(static_cast<unsigned>(random_.between(1, kServers)));
}

void Mistakes::resize_to(unsigned size) {
  world_.counters.add("sizes changed");
  deployment_.wanted_size = size;
  world_.trace.say(NodeId(), "wants the size ", deployment_.wanted_size);
  const Duration spread = Duration::millis(random_.chance(1, 2) ? 10 : 4000);
  for (size_t i = 0; i < kServers; ++i) {
    Machine& machine = deployment_.machine(i);
    later(world_.between({}, spread), [this, &machine] { machine.write_size_file(deployment_.wanted_size); });
    later(world_.between({}, Duration::seconds(deployment_.is_wanted(i) ? 1 : 4)), [this, &machine] {
      if (deployment_.is_wanted(machine.index())) return machine.start();
      if (deployment_.has_size_file) return machine.stop(Machine::Stop::kSignal);
      for (Machine* leader : deployment_.leaders()) deployment_.remove_surplus(*leader->member());
    });
  }
}

void Mistakes::change_options() {
  world_.counters.add("options changed");
  Machine& machine = pick();
  const size_t index = machine.index();
  const size_t other = (index + random_.between(1, kServers - 1)) % kServers;
  deployment_.is_as_installed = false;
  if (random_.chance(1, 3))
    deployment_.give_first_options(index);
  else if (random_.chance(1, 2))
    deployment_.give_existing_state(index);
  else
    deployment_.give_join(index, {other});
  stop_for(machine, world_.between({}, Duration::seconds(1)));
}

/// Another member often misses the change. Each machine moves once, because a request may take effect late.
void Mistakes::move() {
  Machine& machine = pick();
  if (machine.cluster_id() == 0 || is_moved_[machine.index()]) return;
  const pb::ClusterAnswer own = machine.member()->report();
  if (std::cmp_less(own.voters_size(), deployment_.wanted_size)) return;
  is_moved_[machine.index()] = true;
  Machine& other = pick();
  if (random_.chance(1, 3))
    partition();
  else if (&other != &machine)
    stop_for(other, world_.between({}, Duration::seconds(8)));
  finish_move(machine, NodeId(own.self().id()));
}

/// Repeats `member update` until some member has applied it, also after the trouble. Then it restarts the
/// machine at that URL.
void Mistakes::finish_move(Machine& machine, NodeId id) {
  constexpr uint16_t kNewPort = kFirstPeerPort + 10;
  const std::string url = "http://" + name_of(machine.index()) + ":" + std::to_string(kNewPort);
  const auto has_applied_it = [&](const auto& one) {
    if (one->cluster_id() == 0) return false;
    const pb::ClusterInfo info = server::cluster_info_of(one->member()->state().applied().membership);
    const auto* listed = server::find_listed(info, id.value());
    return listed != nullptr && listed->peer_urls(0) == url;
  };
  if (std::ranges::none_of(site_.machines, has_applied_it)) {
    for (Machine* leader : deployment_.leaders()) leader->member()->update_member(id, url);
    world_.scheduler.after(world_.between({}, Duration::millis(500)),
                           [this, &machine, id] { finish_move(machine, id); });
    return;
  }
  world_.counters.add("members moved");
  machine.stop(random_.chance(1, 2) ? Machine::Stop::kKill : Machine::Stop::kPowerLoss);
  deployment_.move(machine.index(), kNewPort);
  machine.start();
}

// ---- Directories

void Mistakes::wipe() {
  for (Machine* machine : pick_some()) wipe_if_allowed(*machine);
}

void Mistakes::wipe_if_allowed(Machine& machine) {
  if (!may_destroy(machine)) return;
  world_.counters.add("disks wiped");
  site_.say(machine.index(), "is wiped");
  machine.wipe();
}

void Mistakes::save_copy(Machine& machine) {
  const bool is_cold = random_.chance(1, 2) && machine.is_started();
  world_.counters.add(is_cold ? "copies of stopped machines" : "copies of running machines");
  if (is_cold) stop_for(machine, Duration::millis(300));
  later(Duration::millis(is_cold ? 200 : 0), [this, &machine] {
    site_.say(machine.index(), "is copied");
    copies_[machine.index()] = machine.volume().copy(random_.next());
  });
}

void Mistakes::roll_back() {
  const std::vector<Machine*> machines = pick_some();
  for (Machine* machine : machines)
    if (copies_[machine->index()] == nullptr || random_.chance(1, 2)) save_copy(*machine);
  later(world_.between(Duration::millis(250), Duration::seconds(4)), [this, machines] {
    for (Machine* machine : machines) {
      if (copies_[machine->index()] == nullptr || !may_destroy(*machine)) continue;
      world_.counters.add("rollbacks");
      site_.say(machine->index(), "is rolled back");
      machine->change_volume(copies_[machine->index()]->copy(random_.next()));
    }
  });
}

/// The snapshots of the volumes lie up to seconds apart.
void Mistakes::roll_back_all() {
  for (size_t i = 0; i < kServers; ++i)
    later(world_.between({}, Duration::seconds(2)),
          [this, i] { copies_[i] = deployment_.machine(i).volume().copy(random_.next()); });
  later(Duration::millis(2500), [this] {
    if (swapped_) return;
    world_.counters.add("rollbacks of all members");
    world_.trace.say(NodeId(), "rolls all members back");
    deployment_.is_as_installed = false;
    for (size_t i = 0; i < kServers; ++i)
      deployment_.machine(i).change_volume(copies_[i]->copy(random_.next()));
  });
}

void Mistakes::drill() {
  const Machine& original = pick();
  if (original.cluster_id() == 0 || !original.volume().past().had_data) return;
  Machine& copy = deployment_.machine(kCloneMachine);
  copy.stop(Machine::Stop::kKill);
  copy.change_volume(original.volume().copy(random_.next()));
  copy.set_options(original.options());
  copy.write_size_file(original.size_file());
  if (!server::read_member_identity(copy.volume(), kDataDir).is_ok()) return copy.wipe();
  copy.volume().past().is_drill = true;
  const bool was_as_installed = deployment_.is_as_installed;
  deployment_.request(kCloneMachine, server::OperatorRequest::Kind::kDrill);
  deployment_.is_as_installed = was_as_installed;
  copy.start();
}

void Mistakes::clone() {
  world_.counters.add("clones");
  const Machine& original = pick();
  site_.say(kCloneMachine, "becomes a clone of ", name_of(original.index()));
  deployment_.is_as_installed = false;
  Machine& clone = deployment_.machine(kCloneMachine);
  clone.change_volume(original.volume().copy(random_.next()));
  clone.set_options(original.options());
  clone.write_size_file(original.size_file());
  clone.start();
}

void Mistakes::swap() {
  Machine& one = pick();
  Machine& other = deployment_.machine((one.index() + random_.between(1, kServers - 1)) % kServers);
  if (swapped_ || !may_destroy(one)) return;
  world_.counters.add("directories swapped");
  swapped_ = {one.index(), other.index()};
  site_.say(one.index(), "swaps directories with ", name_of(other.index()));
  one.change_volume(other.change_volume(one.change_volume(nullptr)));
  later(world_.between(Duration::millis(100), Duration::seconds(4)), [this] { swap_back(); });
}

void Mistakes::swap_back() {
  if (!swapped_) return;
  Machine& one = deployment_.machine(swapped_->first);
  Machine& other = deployment_.machine(swapped_->second);
  swapped_.reset();
  site_.say(one.index(), "swaps directories back");
  one.change_volume(other.change_volume(one.change_volume(nullptr)));
}

// ---- Backups and lost quorums

std::shared_ptr<const Backup> Mistakes::save_backup(const Machine& machine) {
  if (machine.cluster_id() == 0 || machine.member()->state().applied().index.is_zero()) return nullptr;
  const server::StateMachine& state = machine.member()->state();
  Backup backup{machine.cluster_id(), server::point_of(state.applied()), {}};
  // The node loop does the same before a backup.
  if (!const_cast<server::StateMachine&>(state).write_batch().is_ok()) return nullptr;
  (void)server::checked_view(*state.engine())
      ->scan("", "", [&](std::string_view key, std::string_view value) {
        backup.rows.put(std::string(key), std::string(value));
        return true;
      });
  return std::make_shared<const Backup>(std::move(backup));
}

/// Each machine saves its last backup at another time. Then most disks are lost, and the machines return one
/// by one with --restore-from.
void Mistakes::lose_all() {
  for (size_t i = 0; i < kServers; ++i)
    later(world_.between({}, Duration::seconds(2)), [this, i] {
      if (auto backup = save_backup(deployment_.machine(i))) deployment_.machine(i).backups.push_back(backup);
    });
  later(Duration::millis(2100), [this] {
    world_.counters.add("losses with --restore-from");
    deployment_.give_restore_from();
    for (size_t i = 0; i < kServers; ++i) {
      Machine& machine = deployment_.machine(i);
      if (!machine.is_started()) continue;
      stop_for(machine, world_.between({}, Duration::seconds(random_.chance(1, 4) ? 5 : 1)));
      if (!random_.chance(1, 8)) wipe_if_allowed(machine);
    }
  });
}

void Mistakes::restore() {
  if (auto backup = save_backup(pick())) backups_.push_back(std::move(backup));
  if (backups_.size() < 2) return later(Duration::seconds(1), [this] { restore(); });
  const auto any_backup = [&]() -> const Backup& { return *backups_[random_.below(backups_.size())]; };
  if (random_.chance(1, 3) && !swapped_) {
    world_.counters.add("restores by the manual");
    deployment_.machine(kCloneMachine).stop(Machine::Stop::kKill);
    return deployment_.install(&any_backup());
  }
  const bool is_one_file = random_.chance(1, 2);
  const bool is_on_all = random_.chance(1, 2);
  world_.counters.add(is_one_file ? "restores of one backup" : "restores of different backups");
  deployment_.is_as_installed = false;
  for (size_t i = 0; i < kServers; ++i)
    if (is_on_all ? i < deployment_.founders() : random_.chance(1, 2))
      deployment_.restore(i, is_one_file ? *backups_.front() : any_backup());
}

/// The operator takes the others for lost, although they may come back. The command may go to two survivors.
void Mistakes::recover() {
  const std::set<size_t> survivors = {pick().index(), pick().index()};
  if (random_.chance(2, 3)) {
    for (size_t i = 0; i < kServers; ++i)
      if (!survivors.contains(i) && deployment_.machine(i).is_started())
        stop_for(deployment_.machine(i), world_.between(Duration::seconds(2), Duration::seconds(8)));
  }
  later(world_.between({}, Duration::seconds(2)), [this, survivors] {
    if (survivors.size() > 1) world_.counters.add("recoveries asked of two members");
    for (const size_t survivor : survivors)
      deployment_.request(survivor, server::OperatorRequest::Kind::kRecover);
  });
}

/// Only in a large cluster can two survivors lack a quorum.
void Mistakes::recover_on_two_of_five() {
  constexpr Duration kLostFor = Duration::seconds(10);
  if (quiet_until_ != Instant() || deployment_.leaders().empty()) return;
  quiet_until_ = world_.now() + kLostFor + Duration::seconds(6);
  resize_to(kServers);
  later(Duration::seconds(5), [this, kLostFor] {
    // Silent machines make a survey slow, so a survivor acts on old answers.
    for (size_t lost = 2; lost < kServers; ++lost) {
      stop_for(deployment_.machine(lost), kLostFor);
      for (size_t other = 0; other < kServers; ++other)
        if (other != lost) world_.network->cut(other, lost);
    }
    later(kLostFor, [this] { world_.network->mend(); });
  });
  later(Duration::seconds(7), [this] {
    world_.counters.add("recoveries asked of two members");
    for (const size_t survivor : {size_t{0}, size_t{1}})
      deployment_.request(survivor, server::OperatorRequest::Kind::kRecover);
  });
}

/// Both sides then take writes. If all disks are lost after that, no backup has all of them.
void Mistakes::recover_behind_cut() {
  constexpr Duration kCutFor = Duration::seconds(10);
  const Machine& machine = pick();
  if (quiet_until_ != Instant()) return;
  const pb::ClusterAnswer own = machine.cluster_id() == 0 ? pb::ClusterAnswer() : machine.member()->report();
  if (own.leader() == 0 || own.voters_size() < 3)
    return later(Duration::millis(500), [this] { recover_behind_cut(); });
  const size_t survivor = machine.index();
  site_.say(survivor, "is cut off, and taken for the last survivor");
  for (size_t other = 0; other < kMachines; ++other) {
    if (other == survivor) continue;
    world_.network->cut(other, survivor);
    world_.network->cut(survivor, other);
  }
  site_.connected_since.reset();
  quiet_until_ = world_.now() + kCutFor + Duration::seconds(3);
  later(Duration::millis(1500),
        [this, survivor] { deployment_.request(survivor, server::OperatorRequest::Kind::kRecover); });
  later(kCutFor, [this] {
    if (random_.chance(2, 3)) lose_all();
    mend_later();
  });
}

}  // namespace rallypoint::node_sim::operators
