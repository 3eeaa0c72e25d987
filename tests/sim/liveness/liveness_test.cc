// False stops, the cost of real deaths, and the safety of the fence. README.md defines the terms.
#include <gtest/gtest.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>

#include "tests/sim/liveness/fleet.h"

namespace rallypoint::sim::live {
namespace {

constexpr Duration kPause = Duration::seconds(10);
/// Every deadline that an incident may have started is over by then.
constexpr Duration kAftermath = Duration::seconds(35);

uint64_t setting(const char* name, uint64_t fallback) {
  const char* text = std::getenv(name);
  return text == nullptr ? fallback : std::stoull(text);
}

double in_seconds(Duration time) {
  return static_cast<double>(time.us) / 1e6;
}

void hold(Fleet& fleet, bool& fault, Duration time) {
  fault = true;
  fleet.run(time);
  fault = false;
}

void restart_in_turn(Fleet& fleet) {
  for (Port& port : fleet.ports) {
    fleet.shut_down(port);
    fleet.run(Duration::seconds(2));
    port.restart();
    fleet.run(Duration::seconds(5));
  }
}

void crash_leader(Fleet& fleet) {
  Port& leader = fleet.leader();
  fleet.crash(leader);
  fleet.run(kPause);
  leader.restart();
}

void crash_all(Fleet& fleet, Duration time) {
  for (Port& port : fleet.ports) fleet.crash(port);
  fleet.run(time);
  for (Port& port : fleet.ports) port.restart();
}

/// Starts the fault at each agent at another time.
void pause_each_agent(Fleet& fleet, Instant SimAgent::* until) {
  constexpr size_t kGroups = 70;
  for (size_t group = 0; group < kGroups; ++group) {
    for (size_t i = group; i < fleet.agents.size(); i += kGroups)
      fleet.agents[i].*until = fleet.now() + kPause;
    fleet.run(Duration::millis(100));
  }
  fleet.run(kPause);
}

void pause_network(Fleet& fleet) {
  for (SimAgent& agent : fleet.agents) agent.cut_until = fleet.now() + kPause;
  for (Port& port : fleet.ports) port.node->cut_off = true;
  fleet.run(kPause);
  for (Port& port : fleet.ports) port.node->cut_off = false;
}

struct Trouble {
  const char* name;
  int per_month;
  Duration freeze_max;
  void (*cause)(Fleet&);
};

const Trouble kMonth[] = {
    {"rolling restart", 4, {}, restart_in_turn},
    {"the leader crashes", 8, {}, crash_leader},
    {"the leader is cut off for 10 s",
     4,
     {},
     [](Fleet& fleet) { hold(fleet, fleet.leader().node->cut_off, kPause); }},
    {"a member stands still for 10 s",
     8,
     {},
     [](Fleet& fleet) { hold(fleet, fleet.any_member().node->stopped, kPause); }},
    {"a member's disk hangs for 20 s",
     8,
     {},
     [](Fleet& fleet) {
       fleet.leader().node->put("/key", "value");  // an idle disk does no harm
       hold(fleet, fleet.any_member().node->disk_holds, Duration::seconds(20));
     }},
    {"each agent's network pauses for 10 s",
     4,
     {},
     [](Fleet& fleet) { pause_each_agent(fleet, &SimAgent::cut_until); }},
    {"each agent stands still for 10 s",
     4,
     {},
     [](Fleet& fleet) { pause_each_agent(fleet, &SimAgent::stopped_until); }},
    {"each agent's connection is reset",
     4,
     {},
     [](Fleet& fleet) {
       for (SimAgent& agent : fleet.agents) agent.reset_connections();
     }},
    {"the whole network pauses for 10 s", 4, Duration::seconds(3), pause_network},
    {"all members are away for 4 s", 1, Duration::seconds(7),
     [](Fleet& fleet) { crash_all(fleet, Duration::seconds(4)); }},
};

TEST(Liveness, AMonthOfOrdinaryTroubleStopsNoAgent) {
  Fleet fleet({.agents = setting("RALLY_AGENTS", 20), .seed = setting("RALLY_SEED", 1), .dead_addresses = 2});
  std::printf("%zu agents\n%-38s %6s %12s %8s %15s\n", fleet.agents.size(), "trouble", "times", "false stops",
              "freezes", "longest freeze");
  for (const Trouble& trouble : kMonth) {
    for (int i = 0; i < trouble.per_month; ++i) {
      fleet.run(fleet.up_to(liveness::kPingInterval));
      trouble.cause(fleet);
      fleet.run(kAftermath);
    }
    const Fleet::Costs costs = fleet.take_costs();
    std::printf("%-38s %6d %12lu %8lu %13.2f s\n", trouble.name, trouble.per_month, costs.stops,
                costs.freezes, in_seconds(costs.longest_freeze));
    EXPECT_EQ(costs.stops, 0U) << trouble.name;
    EXPECT_LE(costs.longest_freeze, trouble.freeze_max) << trouble.name;
    for (const SimAgent& agent : fleet.agents)
      ASSERT_EQ(agent.workers, SimAgent::Workers::kRunning) << trouble.name;
  }
}

TEST(Liveness, ADeadProcessIsNoticedQuicklyAndADeadMachineAfterTheHeartbeat) {
  for (const bool is_machine : {false, true}) {
    std::vector<double> times;
    for (int phase = 0; phase < 7; ++phase) {
      Fleet fleet({});
      fleet.run(Duration::seconds(7 + phase));
      fleet.agents[0].kill();
      if (is_machine) fleet.agents[0].cut_until = kForever;
      times.push_back(in_seconds(fleet.run_until([&] { return fleet.agents[1].stops != 0; })));
    }
    std::sort(times.begin(), times.end());
    std::printf("the others hear of a dead %s after %.1f to %.1f s\n", is_machine ? "machine" : "process",
                times.front(), times.back());
    EXPECT_LT(times.back(), is_machine ? 30.5 : 3.5);
  }
}

TEST(Liveness, ALongerHeartbeatAllowsLongerSilence) {
  Fleet::Options options;
  options.config.set_heartbeat_ms(60'000);
  Fleet fleet(options);
  for (SimAgent& agent : fleet.agents) agent.cut_until = fleet.now() + Duration::seconds(40);
  fleet.run(Duration::seconds(80));
  const Fleet::Costs costs = fleet.take_costs();
  EXPECT_EQ(costs.stops + costs.freezes, 0U);
}

TEST(Liveness, WorkersContinueAfterALongOutageOfAllMembers) {
  Fleet fleet({});
  crash_all(fleet, Duration::seconds(120));
  for (const SimAgent& agent : fleet.agents) EXPECT_EQ(agent.workers, SimAgent::Workers::kFrozen);
  fleet.run(kAftermath);
  for (const SimAgent& agent : fleet.agents) EXPECT_EQ(agent.workers, SimAgent::Workers::kRunning);
  EXPECT_EQ(fleet.take_costs().stops, 0U);
}

TEST(Liveness, AfterADowngradeTheFenceComesBeforeAnOlderLeaderWouldGiveUp) {
  Fleet fleet({});
  fleet.downgrade();
  for (SimAgent& agent : fleet.agents) agent.cut_until = kForever;
  fleet.run(Duration::millis(11'600));
  for (const SimAgent& agent : fleet.agents) EXPECT_EQ(agent.workers, SimAgent::Workers::kFrozen);
}

TEST(Liveness, WorkersStayFrozenWhileTheirLossWaitsForTheDisks) {
  Fleet fleet({});
  SimAgent& agent = fleet.agents[0];
  agent.reset_connections();
  agent.cut_until = fleet.now() + Duration::millis(3300);
  fleet.run(Duration::millis(2900));
  for (Port& port : fleet.ports) port.node->disk_holds = true;
  fleet.run(Duration::millis(2500));
  EXPECT_NE(agent.port(), nullptr);
  EXPECT_EQ(agent.workers, SimAgent::Workers::kFrozen);
  for (Port& port : fleet.ports) port.node->disk_holds = false;
  fleet.run_until([&] { return agent.stops == 1; });
}

/// The member answers PINGs again, but the leader has been counting since the member stood still.
TEST(Liveness, TheFenceHoldsAtAMemberThatWakesUpWithoutALeader) {
  for (const int64_t seconds : {8, 13}) {
    Fleet fleet({.agents = 2});
    SimAgent& agent = fleet.agents[0];
    Port& port = *agent.port();
    agent.can_dial = false;
    port.node->cut_off = true;
    hold(fleet, port.node->stopped, Duration::seconds(seconds));
    fleet.run_until([&] { return fleet.agents[1].stops == 1; });
  }
}

/// The member answers PINGs while the leader counts, and the answer that sends the agent away is lost.
TEST(Liveness, TheFenceHoldsIfAnAgentIsCutOffSoonAfterItsMember) {
  for (uint64_t seed = 1; seed <= setting("RALLY_SEEDS", 40); ++seed) {
    SCOPED_TRACE(seed);
    Fleet::Options options{.agents = 2, .seed = seed};
    options.config.set_heartbeat_ms(seed % 5 == 0 ? 30'000 : 12'000);
    Fleet fleet(options);
    fleet.run(fleet.up_to(liveness::kPingInterval));
    SimAgent& agent = fleet.agents[0];
    server::TestNode& member = *agent.port()->node;
    agent.can_dial = false;
    member.cut_off = true;
    if (seed % 2 == 0) hold(fleet, member.stopped, fleet.up_to(liveness::kNotice));
    fleet.run(liveness::kLeaderlessMax);
    agent.cut_until = kForever;
    fleet.run_until([&] { return fleet.agents[1].stops == 1; });
  }
}

/// The agents lose their contact one after the other, and get it back two seconds apart.
void take_proxy_away(Fleet& fleet, Duration time) {
  for (SimAgent& agent : fleet.agents) {
    agent.can_dial = false;
    agent.reset_connections();
    fleet.run(Duration::millis(500));
  }
  fleet.run(time);
  for (SimAgent& agent : fleet.agents) {
    agent.can_dial = true;
    fleet.run(Duration::seconds(2));
  }
}

TEST(Liveness, ARoundGoesOnIfAllItsAgentsLoseContactAndReturn) {
  for (const size_t agents : {1, 3}) {
    Fleet fleet({.agents = agents});
    for (const int64_t seconds : {1, 6, 25, 60}) {
      SCOPED_TRACE(seconds);
      take_proxy_away(fleet, Duration::seconds(seconds));
      fleet.run(kAftermath);
      for (const auto until : {&SimAgent::stopped_until, &SimAgent::cut_until}) {
        for (SimAgent& agent : fleet.agents)
          agent.*until = fleet.now() + Duration::seconds(seconds) + fleet.up_to(Duration::seconds(6));
        fleet.run(Duration::seconds(seconds));
        fleet.run(kAftermath);
      }
      ASSERT_EQ(fleet.take_costs().stops, 0U);
      for (const SimAgent& agent : fleet.agents) EXPECT_EQ(agent.workers, SimAgent::Workers::kRunning);
    }
  }
}

TEST(Liveness, AgentsThatReturnDoNotWaitLongForADeadOne) {
  Fleet fleet({.agents = 2});
  fleet.agents[0].kill();
  take_proxy_away(fleet, Duration::seconds(6));
  EXPECT_LE(fleet.run_until([&] { return fleet.agents[1].stops == 1; }), liveness::kReturnSpread);
}

/// Two agents, of which one suffices for a round.
Fleet::Options with_random_timeouts(uint64_t seed) {
  Random random(seed);
  Fleet::Options options{.agents = 2, .seed = seed};
  options.config.set_min_nodes(1);
  options.config.set_last_call_ms(8000);
  options.config.set_heartbeat_ms(static_cast<int64_t>(random.between(100, 120'000)));
  options.config.set_reconnect_ms(static_cast<int64_t>(random.between(1000, 20'000)));
  options.config.set_rejoin_ms(static_cast<int64_t>(random.below(random.chance(1, 2) ? 5000 : 90'000)));
  return options;
}

TEST(Liveness, FrequentElectionsDoNotKeepARoundWaitingForASilentAgent) {
  Fleet fleet(with_random_timeouts(setting("RALLY_SEED", 1)));
  fleet.agents[0].cut_until = kForever;
  fleet.agents[1].fail_workers();
  for (int i = 0; i < 20 && fleet.agents[1].round() == 1; ++i) crash_leader(fleet);
  EXPECT_EQ(fleet.agents[1].round(), 2U);
}

TEST(Liveness, TheFenceHoldsAtAMemberThatDoesNotApplyTheEndOfTheRound) {
  Fleet fleet(with_random_timeouts(setting("RALLY_SEED", 1)));
  SimAgent& agent = fleet.agents[0];
  agent.is_movable = false;
  agent.reset_connections();
  fleet.run(kPause);
  agent.can_dial = false;
  agent.port()->node->disk_holds = true;
  fleet.agents[1].fail_workers();
  fleet.run_until([&] { return fleet.agents[1].round() == 2; });
}

/// Starts or ends one fault of the first agent or of a member.
void change_a_fault(Fleet& fleet) {
  SimAgent& agent = fleet.agents[0];
  Port& port = agent.port() != nullptr && fleet.random.chance(2, 3) ? *agent.port() : fleet.any_member();
  switch (fleet.random.below(11)) {
    case 0:
    case 1:
      agent.cut_until = fleet.now() + fleet.up_to(Duration::seconds(50));
      break;
    case 2:
      agent.stopped_until = fleet.now() + fleet.up_to(Duration::seconds(30));
      break;
    case 3:
      // The model has no receive buffer in which a reset could wait for a stopped agent.
      if (fleet.now() >= agent.stopped_until) agent.reset_connections();
      break;
    case 4:
      port.node->cut_off = true;
      break;
    case 5:
      (fleet.random.chance(1, 2) ? port.node->stopped : port.node->disk_holds) = true;
      break;
    case 6:
      fleet.crash(port);
      break;
    case 7:
      agent.can_dial = false;
      break;
    default:
      agent.can_dial = true;
      for (Port& each : fleet.ports) {
        if (each.is_down) each.restart();
        each.node->cut_off = each.node->stopped = each.node->disk_holds = false;
      }
  }
}

/// The fleet checks the fence at every step.
TEST(Liveness, NoLostAgentRunsItsWorkersUnderOverlappingFaults) {
  uint64_t stops = 0, freezes = 0;
  for (uint64_t i = 0; i < setting("RALLY_SEEDS", 12); ++i) {
    Fleet::Options options{.agents = 2, .seed = setting("RALLY_SEED", 1) + i};
    SCOPED_TRACE("RALLY_SEED=" + std::to_string(options.seed));
    if (options.seed % 3 == 0) options.config.set_heartbeat_ms(12'000);
    Fleet fleet(options);
    if (options.seed % 4 == 0) fleet.downgrade();
    for (int change = 0; change < 30; ++change) {
      change_a_fault(fleet);
      fleet.run(fleet.up_to(Duration::seconds(fleet.random.chance(1, 2) ? 2 : 20)));
    }
    stops += fleet.agents[0].stops;
    freezes += fleet.agents[0].freezes;
  }
  std::printf("%lu freezes and %lu stops\n", freezes, stops);
  EXPECT_GT(stops, 0U) << "the faults are too weak to test the fence";
}

TEST(Liveness, NoRankRunsTwiceWhateverTheTimeoutsAre) {
  for (uint64_t i = 0; i < setting("RALLY_SEEDS", 12); ++i) {
    const Fleet::Options options = with_random_timeouts(setting("RALLY_SEED", 1) + i);
    SCOPED_TRACE("RALLY_SEED=" + std::to_string(options.seed));
    Fleet fleet(options);
    for (int change = 0; change < 30; ++change) {
      change_a_fault(fleet);
      if (fleet.random.chance(1, 2)) fleet.agents[1].fail_workers();
      fleet.run(fleet.up_to(Duration::seconds(20)));
    }
  }
}

}  // namespace
}  // namespace rallypoint::sim::live
