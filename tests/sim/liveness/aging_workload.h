// AgingWorkload: the users of an AgingCluster. In each tick a new user arrives with a job, a lease and a
// lock, and an old user is deleted. No name is used twice, and many users leave without cleaning up.
//
// The load repeats itself, so whatever keeps growing under it is never given back by the cluster.
#pragma once

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "rendezvous/methods.h"
#include "tests/sim/liveness/aging_cluster.h"

namespace rallypoint::sim::live {

class AgingWorkload {
 public:
  /// Enables authentication. The cluster's caller is root after each method.
  explicit AgingWorkload(AgingCluster& cluster);

  /// A user starts a job and takes a lock. Some of the calls are held until end().
  void begin();
  /// A tick passes. Just before it the lease is renewed, because members propose renewals only at a tick.
  void work_for_a_tick();
  /// That user finishes, fails, cancels or disappears.
  void end();
  /// A run of that many nodes forms and is closed.
  void finish_run(uint32_t nodes);

 private:
  enum class Fate : uint8_t { kSucceeds, kFailsAndIsCancelled, kAgentsDie, kNeverJoined, kCancelledInQueue };
  static constexpr uint32_t kNodes = 4;

  [[nodiscard]] Fate fate() const { return static_cast<Fate>(number_ % 5); }
  [[nodiscard]] bool has_run() const { return fate() < Fate::kNeverJoined; }
  [[nodiscard]] std::string name() const { return std::to_string(number_); }
  server::TestNode& member() { return cluster_.member(number_); }
  void act_as(const std::string& user);
  void write(server::V3WriteKind kind, const google::protobuf::Message& request);
  void write(rendezvous::Kind kind, const google::protobuf::Message& request);

  void replace_user();
  void take_lock();
  void submit();
  void join(uint32_t nodes);
  void work();
  void end_job();

  AgingCluster& cluster_;
  int64_t number_ = 1'000'000;  ///< of the present user; all names have the same length
  uint64_t sequence_ = 0;       ///< of that user's writes
  std::vector<server::Call> held_;
};

}  // namespace rallypoint::sim::live
