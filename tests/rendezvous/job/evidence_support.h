// A round whose workers stand still, and the evidence that its agents would send.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <vector>

#include "rendezvous/job/verdict.h"

namespace rallypoint::rendezvous {

/// The nodes are "n0", "n1" and so on. At first each worker has stood still for 20 s, and waits for nobody.
class StalledRound {
 public:
  using Ranks = std::vector<uint32_t>;
  using Worker = v1::WorkerEvidence;

  explicit StalledRound(uint32_t nodes, uint32_t workers_per_node = 1) : workers_per_node_(workers_per_node) {
    round.set_nodes(nodes);
    round.set_world_size(nodes * workers_per_node);
    for (uint32_t index = 0; index < nodes; ++index) {
      v1::Seat& seat = *round.add_seats();
      seat.set_group_rank(index);
      seat.set_first_rank(index * workers_per_node);
      seat.mutable_node()->set_name("n" + std::to_string(index));
      seat.mutable_node()->set_local_world_size(workers_per_node);
    }
    for (uint32_t rank = 0; rank < round.world_size(); ++rank) {
      Worker& added = *node_of(rank).add_workers();
      added.set_rank(rank);
      added.set_state(Worker::STILL);
      added.set_still_ms(20'000);
      added.set_knows_operations(true);
    }
  }

  v1::NodeEvidence& node_of(uint32_t rank) { return evidence[rank / workers_per_node_]; }
  Worker& worker(uint32_t rank) {
    return *node_of(rank).mutable_workers(static_cast<int>(rank % workers_per_node_));
  }

  /// The rank waits in that collective of the group. No members means all ranks.
  Worker::Operation& wait(uint32_t rank, uint64_t sequence, const Ranks& members = {}) {
    Worker::Operation& operation = *worker(rank).add_operations();
    operation.set_group(group(rank, members));
    operation.set_sequence(sequence);
    operation.set_name("all_reduce");
    return operation;
  }
  void all_wait_except(const Ranks& others, uint64_t sequence = 12) {
    for (uint32_t rank = 0; rank < round.world_size(); ++rank) {
      const bool waits = std::ranges::count(others, rank) == 0;
      if (waits) wait(rank, sequence);
      set_position(rank, waits ? sequence : sequence - 1);
      set_stack(rank, waits ? "train.py:50 in step" : "train.py:41 in load");
    }
  }
  Worker::Operation& receive(uint32_t rank, uint32_t peer) {
    Worker::Operation& operation = *worker(rank).add_operations();
    operation.set_is_p2p(true);
    operation.set_peer(peer);
    return operation;
  }
  void set_position(uint32_t rank, uint64_t entered, const Ranks& members = {}) {
    Worker::Position& position = *worker(rank).add_positions();
    position.set_group(group(rank, members));
    position.set_entered(entered);
  }
  void set_stack(uint32_t rank, const std::string& location) {
    worker(rank).set_location(location);
    auto& stacks = *node_of(rank).mutable_stacks();
    const std::string text = location + "\ntrain.py:90 in main";
    const auto index = std::ranges::find(stacks, text) - stacks.begin();
    if (index == stacks.size()) *stacks.Add() = text;
    worker(rank).set_stack(static_cast<uint32_t>(index));
  }
  /// Only the state of its process is known.
  void silence(uint32_t rank, Worker::State state) {
    worker(rank).Clear();
    worker(rank).set_rank(rank);
    worker(rank).set_state(state);
    worker(rank).set_still_ms(20'000);
  }

  [[nodiscard]] v1::Verdict verdict() const { return judge_hang(round, evidence).verdict; }

  v1::Round round;
  EvidenceBySeat evidence;

 private:
  uint32_t group(uint32_t rank, const Ranks& members) {
    v1::ProcessGroup wanted;
    wanted.set_name(members.empty() ? "0" : "part");  // Different groups may have one name.
    if (members.empty()) wanted.add_ranks()->set_count(round.world_size());
    for (const uint32_t member : members) {
      v1::RankRange& range = *wanted.add_ranks();
      range.set_first(member);
      range.set_count(1);
    }
    auto& groups = *node_of(rank).mutable_groups();
    for (int index = 0; index < groups.size(); ++index)
      if (groups[index].SerializeAsString() == wanted.SerializeAsString())
        return static_cast<uint32_t>(index);
    *groups.Add() = wanted;
    return static_cast<uint32_t>(groups.size() - 1);
  }

  uint32_t workers_per_node_;
};

}  // namespace rallypoint::rendezvous
