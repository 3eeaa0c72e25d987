// Network: the members' links as the transport promises them (server/coordination/transport/transport.h): two lanes per direction, each
// in order and without duplicates while its connection lasts; one that breaks loses all that is under way on it. A cut
// swallows what is sent; lanes overtake each other.
#pragma once

#include <cstdint>
#include <vector>

#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

class Network {
 public:
  explicit Network(World& world) : world_(world), lanes_(2 * world.profile.nodes * world.profile.nodes) {}

  /// `arrive` runs when and if the message does.
  template <class Callable>
  void send(size_t from, size_t to, bool urgent, Callable arrive) {
    Lane& lane = lane_of(from, to, urgent);
    if (lane.cut) return;
    if (!world_.calm && world_.profile.break_in_100k > 0 && world_.random.below(100'000) < world_.profile.break_in_100k) {
      ++lane.connection;
      world_.counters.add("connections broken");
      return;
    }
    Duration hop = world_.between(world_.profile.hop_min, world_.profile.hop_max);
    if (!world_.calm) hop = hop + lane.extra;
    const Instant at = std::max(world_.now() + hop, lane.last_arrival);
    lane.last_arrival = at;
    world_.scheduler.after(at - world_.now(), [&lane, connection = lane.connection, arrive = std::move(arrive)]() mutable {
      if (lane.connection == connection) arrive();
    });
  }
  void cut(size_t from, size_t to) {
    for (bool urgent : {false, true}) {
      Lane& lane = lane_of(from, to, urgent);
      lane.cut = true;
      if (world_.random.chance(1, 2)) ++lane.connection;
    }
  }
  void slow_down(size_t from, size_t to, bool urgent, Duration extra) { lane_of(from, to, urgent).extra = extra; }
  /// Its process is gone: what it sent may still arrive, and what the next one sends need not wait for that.
  void reconnect(size_t from) {
    for (size_t to = 0; to < world_.profile.nodes; ++to)
      for (bool urgent : {false, true}) lane_of(from, to, urgent).last_arrival = {};
  }
  void mend() {
    for (Lane& lane : lanes_) lane.cut = false, lane.extra = {};
  }

 private:
  struct Lane {
    uint64_t connection = 0;
    bool cut = false;
    Duration extra{};
    Instant last_arrival;
  };
  Lane& lane_of(size_t from, size_t to, bool urgent) { return lanes_[2 * (from * world_.profile.nodes + to) + (urgent ? 1 : 0)]; }

  World& world_;
  std::vector<Lane> lanes_;
};

}  // namespace rallypoint::node_sim
