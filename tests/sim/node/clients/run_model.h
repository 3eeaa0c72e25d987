// RunModel: who gets a seat in a run, when the run closes, and what its job shows, by the rules of
// rendezvous/README.md for the newest cluster version.
//
// The run has no last call and waits a day for its agents, so faults of the cluster never change it. Only
// promises, health reports and cool-downs end by time. Each holds the number of the call that began it, or 0.
#pragma once

#include <array>
#include <compare>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "rendezvous/job.pb.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::node_sim {

struct RunModel {
  static constexpr size_t kNodes = 3, kSeats = 2;
  static constexpr Duration kCoolDown = Duration::seconds(2);
  static constexpr v1::MemberState kAbsent = v1::MEMBER_STATE_UNSPECIFIED;
  struct Node {
    v1::MemberState state = kAbsent;
    uint64_t last_round = 0;
    uint32_t failures = 0, blames = 0;
    uint64_t promise = 0, bad_health = 0, cool_down = 0;
    bool holds = false;  ///< it was seated when the run closed, and its workers may still run

    [[nodiscard]] bool is_parked() const { return bad_health != 0 || cool_down != 0; }
    auto operator<=>(const Node&) const = default;
  };

  /// With the configuration that the model assumes. A node's name is its number.
  [[nodiscard]] v1::JoinRequest join_request(const std::string& run, size_t node) const;

  // Events. settle() must follow each of them.
  Code join(size_t node, uint64_t after_round);
  Code leave(size_t node, bool is_own_agent);
  Code fail(size_t node, uint64_t failed_round, uint64_t call);
  Code close(v1::JobState result);
  Code reopen();
  Code move_job(v1::JobState to);
  void settle();

  [[nodiscard]] bool has_timers() const;
  /// What Describe shows.
  [[nodiscard]] std::string text() const;
  static std::string text_of(const v1::RunResponse& response);
  auto operator<=>(const RunModel&) const = default;

  uint32_t min_nodes = 1, restart_budget = 0, flap_failures = 1;
  v1::RunState state = v1::RUN_STATE_UNSPECIFIED;  ///< until the first join
  v1::JobState job = v1::JOB_FORMING;
  uint64_t round = 0, succeeded_round = 0;
  uint32_t failures = 0;
  std::array<Node, kNodes> nodes;
  std::vector<size_t> queue;  ///< the waiting nodes and spares, in the order of their joins
  bool has_newcomers = false, is_deferred = false;
  bool is_resizing = false;    ///< the agents of this round were asked to make room
  bool lacks_culprit = false;  ///< the round broke by a failure that no agent has reported yet
  size_t culprit = kNodes;

 private:
  void break_round(bool is_failure);
  void start_round();
  void set_state(size_t node, v1::MemberState to);
  /// Parked nodes count only if they are seated.
  [[nodiscard]] size_t count(v1::MemberState wanted) const;
  [[nodiscard]] bool has_room() const { return count(v1::SEATED) + count(v1::WAITING) < kSeats; }
  [[nodiscard]] v1::JobState running_job() const {
    return count(v1::SEATED) < kSeats ? v1::JOB_DEGRADED : v1::JOB_RUNNING;
  }
};

}  // namespace rallypoint::node_sim
