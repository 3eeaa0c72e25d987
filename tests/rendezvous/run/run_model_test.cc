// Agents that do anything at any time, against three replicas of the same log (run_replicas.h). They are started again with
// another configuration, take names over, stay away for many rounds, and runs are forgotten. A history is named by its seed:
// RALLY_SEED=n repeats that one alone.
#include <cstdlib>
#include <map>
#include <optional>
#include <set>

#include "raft/base/random.h"
#include "rendezvous/run/run_book.h"
#include "tests/rendezvous/run/run_replicas.h"
#include "tests/sim/seeds.h"

namespace rallypoint::rendezvous {
namespace {

struct Agent {
  enum class At : uint8_t { kOff, kJoining, kIn, kRefused };
  std::string run;
  std::string name;
  uint64_t incarnation = 0;
  At at = At::kOff;
  v1::JoinRequest request;
  std::vector<std::string> keys;  ///< what its call waits for
  uint64_t round = 0;
  uint64_t serial = 0;
  std::string refused;
};

/// What must have happened at least once in all histories together.
struct Coverage {
  size_t rounds = 0, late_rounds = 0, taken_over = 0, nodes_forgotten = 0, runs_forgotten = 0, refused_by_limit = 0;
};

class World {
 public:
  World(uint64_t seed, Coverage& coverage) : random_(seed), coverage_(coverage), has_invented_names_(random_.chance(1, 100)) {
    replicas_.change_version(moment_.version = seed % 4 == 0 ? ClusterVersion::k1 : seed % 4 == 1 ? ClusterVersion::k5 : ClusterVersion::k3);
    for (int i = 0; i < 9; ++i)
      agents_.push_back({random_.chance(1, 4) ? "other" : "job", "n" + std::to_string(i)});
    agents_.push_back({"job", "n0"});  // somebody else's idea of n0
    for (v1::RunConfig& config : configs_) {
      config.set_min_nodes(static_cast<uint32_t>(random_.between(1, 4)));
      config.set_max_nodes(static_cast<uint32_t>(random_.between(config.min_nodes(), 6)));
      config.set_last_call_ms(static_cast<int64_t>(random_.below(4) * 1000));
      config.set_rejoin_ms(static_cast<int64_t>(random_.below(3) * 3000));
      config.set_join_timeout_ms(static_cast<int64_t>(random_.between(5, 60) * 1000));
      config.set_restart_budget(static_cast<uint32_t>(random_.below(40)));
      config.set_backoff_ms(static_cast<int64_t>(random_.below(3) * 500));
      config.set_flap_failures(static_cast<uint32_t>(random_.between(1, 4)));
      config.set_cool_down_ms(static_cast<int64_t>(random_.below(3) * 10'000));
    }
  }

  void step() {
    if (random_.chance(1, 3)) pass(Duration::millis(static_cast<int64_t>(random_.below(3000))));
    // Most of the time some nodes stay away, for so many rounds that the run forgets them.
    if (random_.chance(1, 50)) first_active_ = random_.below(agents_.size());
    const size_t active = random_.chance(1, 30) ? agents_.size() : agents_.size() / 2;
    Agent& agent = agents_[(first_active_ + random_.below(active)) % agents_.size()];
    switch (random_.below(23)) {
      default:
        start_or_go_on(agent);
        break;
      case 7:
      case 8:
        die(agent);
        break;
      case 9:
      case 10:
        fail(agent);
        break;
      case 11:
        if (agent.at == Agent::At::kIn) leave(agent, random_.chance(1, 2));
        break;
      case 12:
        promise(agent);
        break;
      case 13:
        health(agent);
        break;
      case 14:
        if (random_.chance(1, 3)) close(agent.run);
        break;
      case 15:
      case 16:
        reopen(agent.run);
        break;
      case 17:
        configure(agent.run);
        break;
      case 18:
        lose(agent, agent.incarnation);
        break;  // it lives, but the leader does not hear it
      case 19:
        if (agent.at == Agent::At::kJoining) apply(Kind::kJoin, agent.request);
        break;  // its answer got lost
      case 20:
        launch_anew(agent.run, random_.chance(1, 2));
        break;
      case 21:
        if (random_.chance(1, 4)) forget(agent.run);
        break;
      case 22:
        if (has_invented_names_ && random_.chance(1, 4)) invent_names(agent.run);
        break;
    }
    if (!unnoticed_.empty() && random_.chance(1, 5)) {
      Agent dead = unnoticed_.back();
      unnoticed_.pop_back();
      lose(dead, dead.incarnation);
    }
    if (moment_.version >= ClusterVersion::k4 && random_.chance(1, moment_.version == ClusterVersion::k5 ? 200 : 20))
      replicas_.change_version(moment_.version = moment_.version == ClusterVersion::k5 ? ClusterVersion::k4 : ClusterVersion::k5);
    if (random_.chance(1, 30)) replicas_.load_anew();
    if (random_.chance(1, 10)) replicas_.write();
  }

  /// From now on everybody behaves; then everybody must meet, or know why not.
  void heal() {
    v1::RunConfig config = configs_[0];
    config.set_min_nodes(1);
    config.set_max_nodes(100);
    config.set_restart_budget(1000);
    config.set_rejoin_ms(60'000);
    config.set_join_timeout_ms(600'000);
    for (Agent& agent : agents_) agent.request.mutable_config()->CopyFrom(config);
    configs_[0] = configs_[1] = config;
    for (const char* run : {"job", "other"}) {
      reopen(run);
      v1::ConfigureRequest request;
      request.set_run(run);
      *request.mutable_config() = config;
      apply(Kind::kConfigure, request);
    }
    agents_.back().at = Agent::At::kOff;
    for (Agent& agent : agents_) {
      if (&agent == &agents_.back()) continue;
      auto request = of_node<v1::HealthRequest>(agent);
      request.set_healthy(true);
      apply(Kind::kHealth, request);
      if (agent.at == Agent::At::kOff || agent.at == Agent::At::kRefused) start_or_go_on(agent);
    }
    // Who was taken for somebody else has until the old one is found gone; newcomers are let in by the
    // members.
    lose(agents_.back(), agents_.back().incarnation);
    for (Agent& dead : std::exchange(unnoticed_, {})) lose(dead, dead.incarnation);
    for (int i = 0; i < 60; ++i) {
      pass(Duration::seconds(5));
      for (Agent& agent : agents_) {
        if (&agent == &agents_.back()) continue;
        if (agent.at == Agent::At::kRefused)
          start_or_go_on(agent);
        else if (agent.at == Agent::At::kIn && news(agent).newcomers() != 0 && !news(agent).deferred())
          join(agent);
        else if (agent.at == Agent::At::kIn && why(agent.run).find("does not grow") != std::string::npos)
          join(agent);  // some have finished, and this one never does: it fails
      }
    }
    std::map<std::string, std::set<uint64_t>> rounds;
    for (const Agent& agent : agents_) {
      if (&agent == &agents_.back()) continue;
      EXPECT_EQ(agent.at, Agent::At::kIn)
          << agent.run << "/" << agent.name << " " << agent.refused << "; waits for: " << why(agent.run);
      rounds[agent.run].insert(agent.round);
    }
    for (const auto& [run, numbers] : rounds) EXPECT_EQ(numbers.size(), 1u) << run;
  }

 private:
  [[nodiscard]] const RunBook& book() const { return replicas_.book(); }
  [[nodiscard]] std::string why(const std::string& run) {
    return book().find(run) == nullptr ? "no run" : book().find(run)->waiting_for();
  }

  Answer apply(Kind kind, const google::protobuf::Message& request) {
    advance();
    moment_.now = moment_.now + Duration::micros(1);
    const size_t nodes = known_nodes();
    Answer answer = replicas_.apply(kind, request.SerializeAsString(), moment_, touched_);
    if (known_nodes() < nodes) coverage_.nodes_forgotten += nodes - known_nodes();
    if (answer.status.code() == Code::kResourceExhausted) ++coverage_.refused_by_limit;
    wake();
    return answer;
  }
  [[nodiscard]] size_t known_nodes() const {
    size_t nodes = 0;
    for (const auto& [id, entry] : book().runs()) nodes += entry.run->nodes().size();
    return nodes;
  }
  void advance() {
    if (!book().next_deadline() || *book().next_deadline() > moment_.now) return;
    replicas_.advance(moment_, touched_);
    wake();
  }
  void pass(Duration time) {
    const Instant until = moment_.now + time;
    while (book().next_deadline() && *book().next_deadline() <= until) {
      moment_.now = std::max(moment_.now, *book().next_deadline());
      advance();
    }
    moment_.now = until;
  }

  /// Calls whose key was touched are asked again; the others would hear nothing new.
  void wake() {
    const std::set<std::string> touched = std::exchange(touched_, {});
    for (Agent& agent : agents_) {
      if ((agent.at != Agent::At::kJoining && agent.at != Agent::At::kIn) || agent.keys.empty()) continue;
      const bool woken = std::any_of(agent.keys.begin(), agent.keys.end(),
                                     [&](const auto& key) { return touched.contains(key); });
      if (agent.at == Agent::At::kJoining) {
        const Answer answer = book().ask(Kind::kJoin, agent.request.SerializeAsString());
        EXPECT_TRUE(woken || answer.what == Answer::What::kWait)
            << agent.name << " is not woken for its answer";
        if (woken) answered(agent, answer);
      } else {
        const Answer answer = ask_watch(agent);
        EXPECT_TRUE(woken || answer.what == Answer::What::kWait) << agent.name << " is not woken for news";
        if (woken) watched(agent, answer);
      }
    }
  }
  void answered(Agent& agent, const Answer& answer) {
    if (answer.what == Answer::What::kWait) {
      agent.keys = answer.keys;
      const auto& member = book().find(agent.run)->nodes().at(agent.name).row;
      const bool challenges =
          member.has_challenger() && member.challenger().incarnation() == agent.incarnation;
      EXPECT_TRUE(!why(agent.run).empty() || member.state() == v1::SPARE || challenges)
          << agent.name << " waits for nothing";
      return;
    }
    if (answer.what == Answer::What::kLog) return again(agent);
    if (!answer.status.is_ok()) {
      agent.at = Agent::At::kRefused;
      agent.refused = answer.status.message();
      EXPECT_FALSE(agent.refused.empty());
      return;
    }
    v1::JoinResponse response;
    ASSERT_TRUE(response.ParseFromString(answer.response));
    const v1::Round& round = response.round();
    EXPECT_GT(round.number(), agent.request.after_round());
    EXPECT_EQ(response.seat().node().name(), agent.name);
    EXPECT_LT(response.seat().group_rank(), round.nodes());
    EXPECT_LE(response.seat().first_rank() + response.seat().node().local_world_size(), round.world_size());
    // Everybody is told the same of a round; no attempt and no rank is given out twice.
    Told& told = told_[{agent.run, round.number()}];
    if (told.holders.empty()) {
      ++coverage_.rounds;
      if (round.number() > 8) ++coverage_.late_rounds;
      told.round = round.SerializeAsString();
      EXPECT_TRUE(attempts_.insert(round.attempt()).second);
    }
    EXPECT_EQ(told.round, round.SerializeAsString());
    const auto [holder, is_new] =
        told.holders.try_emplace(response.seat().group_rank(), agent.name, agent.incarnation);
    EXPECT_EQ(holder->second, std::pair(agent.name, agent.incarnation));
    agent.at = Agent::At::kIn;
    agent.round = round.number();
    agent.serial = response.serial();
    watched(agent, ask_watch(agent));
  }
  Answer ask_watch(const Agent& agent) {
    auto request = of_node<v1::WatchRequest>(agent);
    request.set_round(agent.round);
    request.set_seen(agent.serial);
    request.set_incarnation(agent.incarnation);
    return book().ask(Kind::kWatch, request.SerializeAsString());
  }
  v1::WatchResponse news(const Agent& agent) {
    Agent other = agent;
    other.serial = 0;
    v1::WatchResponse response;
    EXPECT_TRUE(response.ParseFromString(ask_watch(other).response));
    return response;
  }
  void watched(Agent& agent, const Answer& answer) {
    if (answer.what == Answer::What::kWait) return void(agent.keys = answer.keys);
    v1::WatchResponse response;
    ASSERT_TRUE(response.ParseFromString(answer.response));
    agent.serial = response.serial();
    if (response.closed())
      agent.at = Agent::At::kRefused, agent.refused = "closed";
    else if (response.broken())
      again(agent);
    else
      watched(agent, ask_watch(agent));
  }

  void again(Agent& agent) {
    agent.keys.clear();  // its call is answered, and nobody waits
    pending_.push_back(&agent);
  }
  void join(Agent& agent) {
    agent.request.set_run(agent.run);
    agent.request.mutable_node()->set_name(agent.name);
    agent.request.mutable_node()->set_incarnation(agent.incarnation);
    agent.request.mutable_node()->set_local_world_size(1 + static_cast<uint32_t>(agent.name.back() % 3));
    agent.request.mutable_node()->clear_topology();
    agent.request.mutable_node()->add_topology(agent.name.back() % 2 == 0 ? "even" : "odd");
    agent.request.set_after_round(agent.round);
    if (agent.round != 0 &&
        (book().find(agent.run) == nullptr || book().find(agent.run)->row().last_round() < agent.round))
      ADD_FAILURE() << "a round is gone";
    agent.at = Agent::At::kJoining;
    agent.keys.clear();
    const Answer answer = apply(Kind::kJoin, agent.request);
    if (agent.at == Agent::At::kJoining) answered(agent, answer);
    drain();
  }
  /// Agents whose round broke join again; calls that must go through the log do.
  void drain() {
    for (int i = 0; i < 1000 && !pending_.empty(); ++i) {
      Agent* agent = pending_.back();
      pending_.pop_back();
      if (agent->at == Agent::At::kIn || agent->at == Agent::At::kJoining) join(*agent);
    }
    EXPECT_TRUE(pending_.empty()) << "agents chase each other";
  }
  void start_or_go_on(Agent& agent) {
    if (agent.at == Agent::At::kOff) prepare(agent, configs_[random_.below(2)], random_.chance(1, 3));
    if (agent.at == Agent::At::kJoining) return;
    join(agent);
  }
  /// A new process of the agent.
  void prepare(Agent& agent, const v1::RunConfig& config, bool take_over) {
    agent.incarnation = random_.next() | 1;
    agent.round = 0;
    *agent.request.mutable_config() = config;
    agent.request.set_take_over(take_over);
  }
  /// Somebody starts most agents of a run with another command line, before the run has found the old ones gone. `after_stop`: all
  /// had been stopped, but one was started again with the old command line, and waits.
  void launch_anew(const std::string& run, bool after_stop) {
    const size_t old = random_.below(2);
    if (after_stop) {
      for (Agent& agent : agents_)
        if (agent.run == run && agent.at != Agent::At::kOff) leave(agent, false);
      for (Agent& dead : std::exchange(unnoticed_, {})) lose(dead, dead.incarnation);
      Agent& waiting = agents_[(first_active_ + random_.between(agents_.size() / 2, agents_.size())) % agents_.size()];  // mostly one that stayed away
      if (waiting.run == run && waiting.at == Agent::At::kOff) {
        prepare(waiting, configs_[old], false);
        join(waiting);
      }
    }
    const v1::RunConfig config = configs_[1 - old];
    const bool take_over = random_.chance(3, 4);
    for (Agent& agent : agents_) {
      if (agent.run != run || random_.chance(1, 4) || &agent == &agents_.back()) continue;
      if (agent.at == Agent::At::kOff && random_.chance(1, 2)) continue;
      if (agent.at != Agent::At::kOff) unnoticed_.push_back(agent);
      coverage_.taken_over += take_over && agent.at != Agent::At::kOff;
      prepare(agent, config, take_over);
      join(agent);
    }
  }
  /// As when the job of a closed run is forgotten.
  void forget(const std::string& run) {
    if (book().find(run) == nullptr || book().find(run)->row().state() != v1::CLOSED) return;
    replicas_.forget(run);
    ++coverage_.runs_forgotten;
    for (Agent& agent : agents_)
      if (agent.run == run) agent.at = Agent::At::kOff;
    std::erase_if(told_, [&](const auto& told) { return told.first.first == run; });
  }
  /// Reports about nodes that never come, more than the run remembers.
  void invent_names(const std::string& run) {
    v1::HealthRequest request;
    request.set_run(run);
    request.set_valid_ms(5000);
    for (int i = 0; i < 1100; ++i) {
      request.set_node("invented" + std::to_string(random_.next()));
      apply(Kind::kHealth, request);
    }
  }
  void lose(Agent& agent, uint64_t incarnation) {
    v1::Lost lost;
    lost.set_run(agent.run);
    lost.set_node(agent.name);
    lost.set_incarnation(incarnation);
    lost.set_reason("silent");
    lost.set_term(moment_.term);
    if (random_.chance(1, 10)) lost.set_term(0), apply(Kind::kLost, lost), lost.set_term(moment_.term);
    apply(Kind::kLost, lost);
    drain();
  }
  template <class Request>
  static Request of_node(const Agent& agent) {
    Request request;
    request.set_run(agent.run);
    request.set_node(agent.name);
    return request;
  }
  void die(Agent& agent) {
    if (agent.at == Agent::At::kOff) return;
    agent.at = Agent::At::kOff;
    if (random_.chance(1, 2))
      lose(agent, agent.incarnation);
    else
      unnoticed_.push_back(agent);  // it may be back before anybody knows
  }
  void fail(Agent& agent) {
    if (agent.at != Agent::At::kIn) return;
    auto request = of_node<v1::FailRequest>(agent);
    request.set_round(agent.round - (random_.chance(1, 8) ? 1 : 0));
    apply(Kind::kFail, request);
    drain();
  }
  void leave(Agent& agent, bool finished) {
    auto request = of_node<v1::LeaveRequest>(agent);
    request.set_incarnation(agent.incarnation);
    request.set_finished(finished);
    request.set_stopped_first(random_.chance(1, 2));
    agent.at = Agent::At::kOff;
    apply(Kind::kLeave, request);
    drain();
  }
  void promise(Agent& agent) {
    auto request = of_node<v1::PromiseRequest>(agent);
    request.set_incarnation(agent.incarnation);
    request.set_for_ms(static_cast<int64_t>(random_.below(20'000)));
    apply(Kind::kPromise, request);
    drain();
  }
  void health(Agent& agent) {
    auto request = of_node<v1::HealthRequest>(agent);
    request.set_healthy(random_.chance(1, 2));
    request.set_valid_ms(static_cast<int64_t>(random_.below(20'000)));
    apply(Kind::kHealth, request);
    drain();
  }
  void close(const std::string& run) {
    v1::CloseRequest request;
    request.set_run(run);
    request.set_by("somebody");
    apply(Kind::kClose, request);
    drain();
  }
  void reopen(const std::string& run) {
    v1::ReopenRequest request;
    request.set_run(run);
    apply(Kind::kReopen, request);
    drain();
  }
  void configure(const std::string& run) {
    v1::ConfigureRequest request;
    request.set_run(run);
    request.mutable_config()->set_max_nodes(static_cast<uint32_t>(random_.between(1, 8)));
    if (random_.chance(1, 2))
      request.mutable_config()->set_min_nodes(static_cast<uint32_t>(random_.between(1, 4)));
    if (random_.chance(1, 4))
      request.mutable_config()->set_restart_budget(static_cast<uint32_t>(random_.below(30)));
    if (random_.chance(1, 4))
      request.mutable_config()->set_join_timeout_ms(static_cast<int64_t>(random_.between(1000, 30'000)));
    apply(Kind::kConfigure, request);
    drain();
  }

  struct Told {
    std::string round;
    std::map<uint32_t, std::pair<std::string, uint64_t>> holders;
  };
  Random random_;
  Moment moment_{Instant{1'000'000}, 5, 3};
  Coverage& coverage_;
  bool has_invented_names_;
  Replicas replicas_;
  v1::RunConfig configs_[2];  ///< of the command lines with which agents are started
  size_t first_active_ = 0;
  std::vector<Agent> agents_;
  std::set<std::string> touched_;
  std::vector<Agent*> pending_;
  std::vector<Agent> unnoticed_;  ///< dead ones
  std::map<std::pair<std::string, uint64_t>, Told> told_;
  std::set<uint64_t> attempts_;
};

TEST(RunModel, WhateverAgentsDoReplicasAgreeAndEveryWaitEndsOrIsExplained) {
  const char* one = std::getenv("RALLY_SEED");
  const uint64_t first = one != nullptr ? std::strtoull(one, nullptr, 10) : 1;
  const uint64_t last = one != nullptr ? first : sim::parse_seeds("1:400").value().count;
  Coverage coverage;
  for (uint64_t seed = first; seed <= last && !::testing::Test::HasFailure(); ++seed) {
    SCOPED_TRACE("RALLY_SEED=" + std::to_string(seed));
    World world(seed, coverage);
    for (int i = 0; i < 400 && !::testing::Test::HasFailure(); ++i) world.step();
    if (!::testing::Test::HasFailure()) world.heal();
  }
  if (one != nullptr || ::testing::Test::HasFailure()) return;
  EXPECT_GT(coverage.rounds, last * 5);
  EXPECT_GT(coverage.late_rounds, last) << "nodes are forgotten after eight rounds";
  EXPECT_GT(coverage.taken_over, last);
  EXPECT_GT(coverage.nodes_forgotten, last);
  EXPECT_GT(coverage.runs_forgotten, 0u);
  EXPECT_GT(coverage.refused_by_limit, 0u);
}

}  // namespace
}  // namespace rallypoint::rendezvous
