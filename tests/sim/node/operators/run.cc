#include "tests/sim/node/operators/run.h"

#include <algorithm>

#include "tests/sim/node/network.h"
#include "tests/sim/node/operators/mistakes.h"
#include "tests/sim/node/operators/repairs.h"

namespace rallypoint::node_sim::operators {
namespace {

Counters make_counters() {
  return Counters(
      {// what the operator and the machines do
       "clones", "copies of running machines", "copies of stopped machines", "crashes",
       "crashes while the directory is opened or changed", "connections broken", "cuts",
       "directories swapped", "disks wiped", "faults", "options changed", "restores by the manual",
       "restores of different backups", "restores of one backup", "rollbacks", "sizes changed", "drills",
       "losses with --restore-from", "recoveries asked of two members", "rollbacks of all members",
       "members moved",
       // what the members do
       "clusters founded", "clusters recovered", "clusters restored", "hellos refused", "members joined",
       "members removed for the wanted size", "members removed on request", "members replaced",
       "rollbacks proved", "snapshots installed", "stops for a missing backup", "backups restored at a start",
       "directories set aside", "directories kept as the last copy", "holds for a recovered cluster",
       "rivals reported", "stops for another member's directory", "stops of clones",
       "stops of members that are not listed", "addresses learned from a hello",
       // after healing
       "repairs by --join", "repairs by a new installation", "repairs by emptying a directory",
       "repairs by recover", "repairs by retire", "repairs by a choice of data",
       // writes
       "calls", "elections with an unproven copy", "exemptions for a copy of the only voter",
       "exemptions for a copy of one of several voters", "revisions", "writes answered",
       "writes lost in a cluster that the operator gave up", "writes lost in a cluster that was recovered"});
}

/// The product's waits are constants of some seconds, so elections are not much faster than by default.
Profile draw_operator_profile(Random& random) {
  const auto millis = [&](uint64_t low, uint64_t high) {
    return Duration::millis(static_cast<int64_t>(random.between(low, high)));
  };
  Profile profile;
  profile.mode = Mode::kOperators;
  profile.nodes = kMachines;
  profile.trouble = millis(6'000, 20'000);
  profile.hop_min = Duration::micros(50);
  profile.hop_max = random.chance(1, 3) ? millis(5, 40) : millis(1, 3);
  profile.break_in_100k = random.chance(1, 2) ? random.between(1, 500) : 0;
  profile.disk_min = Duration::micros(100);
  profile.disk_max = random.chance(1, 3) ? millis(5, 60) : millis(1, 2);
  profile.turn_max = Duration::micros(100);
  profile.heartbeat_ticks = 10;
  profile.election_ticks = static_cast<Ticks>(random.between(50, 70));
  profile.leader_silence_ticks = random.chance(1, 2) ? profile.election_ticks * 6 / 10 : 0;
  profile.segment_bytes = 4 << 10;
  profile.compact_entries = random.between(10, 100);
  profile.keep_entries = random.between(2, 20);
  profile.digest_period = profile.progress_every = Duration::seconds(3);
  profile.pause_min = millis(20, 500);
  profile.pause_max = profile.pause_min + millis(300, 3000);
  profile.crashes = random.chance(2, 3);
  profile.restart_max = millis(100, 1500);
  profile.think_max = millis(100, 800);
  profile.draw_disks(random);
  return profile;
}

class Run {
 public:
  Run(uint64_t seed, bool tells_story)
      : random_(seed), profile_(draw_operator_profile(random_)), trace_(scheduler_, tells_story, false) {
    world_.network = &network_;
    site_.checker = &checker_;
    for (size_t i = 0; i < kMachines; ++i) site_.machines.push_back(std::make_unique<Machine>(site_, i));
  }

  RunResult run() {
    RunResult result;
    try {
      play();
    } catch (const Exemption& exemption) {
      counters_.add(exemption.voters == 1 ? "exemptions for a copy of the only voter"
                                          : "exemptions for a copy of one of several voters");
    } catch (const sim::Violation& violation) {
      result.property = violation.property();
      result.message = violation.what();
    }
    result.passed = result.property.empty();
    result.steps = scheduler_.actions_run();
    result.hash = trace_.hash();
    result.simulated_us = scheduler_.now().us;
    result.counters = counters_;
    return result;
  }

 private:
  void play() {
    deployment_.install(nullptr);
    write_later();
    mistakes_.start();
    while (scheduler_.run_one(std::max(Instant() + profile_.trouble, mistakes_.quiet_until()))) {
    }
    trace_.say(NodeId(), "heals");
    mistakes_.heal();
    const uint64_t cluster = Repairs(site_, deployment_, mistakes_.newest_backup()).run().cluster_id();
    const int64_t revision = checker_.acknowledged_revision(cluster);
    world_.until("all members apply a new write", Duration::seconds(10), [&] {
      return checker_.acknowledged_revision(cluster) > revision &&
             std::ranges::all_of(site_.machines, [&](const auto& machine) {
               return machine->cluster_id() == 0 || machine->volume().past().revision > revision;
             });
    });
    checker_.count_losses(cluster);
  }

  /// Clients do not know which machines are members, or of which cluster.
  void write_later() {
    scheduler_.after(world_.between({}, profile_.think_max), [this] {
      const size_t first = random_.below(kMachines);
      for (size_t i = 0; i < kMachines; ++i) {
        Member* const member = site_.machines[(first + i) % kMachines]->member();
        if (member == nullptr || (member->cluster_id() == 0 && world_.calm)) continue;
        member->put("k" + std::to_string(random_.below(profile_.keys)), "v" + std::to_string(++values_));
        break;
      }
      write_later();
    });
  }

  Random random_;
  const Profile profile_;
  sim::Scheduler scheduler_;
  sim::Trace trace_;
  Counters counters_ = make_counters();
  World world_{profile_, random_, scheduler_, trace_, counters_};
  Network network_{world_};
  Site site_{world_};
  Checker checker_{site_};
  Deployment deployment_{site_};
  Mistakes mistakes_{site_, deployment_};
  uint64_t values_ = 0;
};

}  // namespace

RunResult run(uint64_t seed, bool tells_story) {
  return std::make_unique<Run>(seed, tells_story)->run();
}

}  // namespace rallypoint::node_sim::operators
