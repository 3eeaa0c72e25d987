// Agent: one of those that meet in a run: joins, watches its round, dies, comes back, fails, leaves, through any member.
// Gathering: what all of them were told; there is one decision per round. Adder: counts up in a worker store; Counter: every
// call must have counted once.
#pragma once

#include <map>
#include <set>
#include <string>

#include "rendezvous/methods.h"
#include "rendezvous/rendezvous.pb.h"
#include "server/common/protocol/api.h"
#include "server/state/state_machine.h"
#include "tests/sim/node/client_port.h"

namespace rallypoint::node_sim {

class Gathering {
 public:
  /// A final cause names the same culprit for everybody.
  void told(const v1::RoundEnd& end);
  void told(const std::string& name, uint64_t incarnation, const rallypoint::v1::JoinResponse& response, uint64_t after_round);

 private:
  struct Told {
    std::string round;
    std::map<uint32_t, std::pair<std::string, uint64_t>> holders;
    std::map<std::string, uint32_t> ranks;
  };
  std::map<uint64_t, Told> rounds_;
  std::set<uint64_t> attempts_;
  std::map<uint64_t, std::string> culprits_;  ///< by round
};

class Agent {
 public:
  Agent(World& world, Gathering& gathering, size_t number);
  void start() { later(Duration::seconds(1), [this] { join(); }); live(); }
  /// From now on it behaves: it lives, and wants to be in a round with everybody else.
  void settle();
  /// Nobody is let into a round that some have finished, though they come again. Ours never ends by itself, so this one fails.
  void give_way(const server::StateMachine& machine);
  [[nodiscard]] bool is_in() const { return at_ == At::kIn; }
  [[nodiscard]] uint64_t round() const { return round_; }
  [[nodiscard]] std::string explain() const;
  /// As a member has it.
  static std::string describe_run(const server::StateMachine& machine);

 private:
  enum class At : uint8_t { kOff, kJoining, kIn, kRefused };
  void later(Duration at_most, std::function<void()> action);
  void live();
  void join();
  void joined(const server::Reply* reply);
  void watch();
  void news(const server::Reply* reply);
  void await_cause();
  void die();
  void leave(bool finished);
  void fail();
  void promise();
  void report_bad_health();
  void tell_run(rendezvous::Kind kind, const google::protobuf::Message& message);
  uint64_t call(rendezvous::Kind kind, const google::protobuf::Message& message, bool logged, Duration timeout, ClientPort::Handler handler);

  World& world_;
  Gathering& gathering_;
  std::string name_;
  At at_ = At::kOff;
  uint64_t incarnation_ = 0;
  uint64_t round_ = 0;
  uint64_t serial_ = 0;
  uint64_t call_ = 0;
  uint64_t epoch_ = 0;     ///< counts changes of mind: what was planned before is void
  bool settled_ = false;
  std::string refused_;
};

class Counter {
 public:
  /// Nobody knows whether it was counted.
  void unknown() { ++unknown_; }
  void answered(int64_t number, int64_t floor);
  [[nodiscard]] int64_t highest() const { return numbers_.empty() ? 0 : *numbers_.rbegin(); }
  /// What the members hold at the end.
  void check_end(const World& world) const;

 private:
  int64_t unknown_ = 0;
  std::set<int64_t> numbers_;
};

class Adder {
 public:
  Adder(World& world, Counter& counter, size_t number) : world_(world), counter_(counter), number_(number) {}
  void start() { next(); }
  [[nodiscard]] bool is_idle() const { return !busy_; }

 private:
  void next();
  World& world_;
  Counter& counter_;
  size_t number_;
  uint64_t calls_ = 0;
  bool busy_ = false;
};

}  // namespace rallypoint::node_sim
