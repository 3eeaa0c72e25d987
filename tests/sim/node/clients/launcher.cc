#include "tests/sim/node/clients/launcher.h"

#include "rendezvous/methods.h"

namespace rallypoint::node_sim {

using rendezvous::Kind;
using server::Reply;

namespace {
constexpr const char* kRelaunched = "relaunched";
constexpr const char* kAlone = "alone";
}  // namespace

void Launcher::begin() {
  if (world_.stopping) return;
  v1::ReopenRequest reopen;
  reopen.set_run(kRelaunched);
  tell(Kind::kReopen, reopen);
  stop_after(Duration::seconds(2), &Launcher::launch);
  go_alone(world_.random.between(1, 12), 0);
}

void Launcher::go_alone(uint64_t rounds, uint64_t after_round) {
  join(kAlone, 1, true, after_round, [this, rounds](const v1::JoinResponse& response) {
    if (rounds > 1) return go_alone(rounds - 1, response.round().number());
    stop_after(Duration::millis(20), &Launcher::launch);
  });
}

void Launcher::launch() {
  if (world_.stopping) return;
  // Who comes first still has the old command line.
  const auto old_nodes = static_cast<uint32_t>(world_.random.between(1, 4)),
             nodes = static_cast<uint32_t>(world_.random.between(1, 4));
  Duration at;
  for (uint64_t i = 0, count = world_.random.between(2, 8); i < count; ++i) {
    const std::string node = "n" + std::to_string(world_.random.below(4));
    const uint32_t wanted = i == 0 || world_.random.chance(1, 8) ? old_nodes : nodes;
    world_.scheduler.after(at, [this, node, wanted, epoch = epoch_] {
      if (epoch == epoch_) join(node, wanted, world_.random.chance(2, 3), 0, [](const v1::JoinResponse&) {});
    });
    at = at + world_.between({}, Duration::millis(60));
  }
  stop_after(at + world_.between(Duration::millis(100), Duration::millis(1000)), &Launcher::begin);
}

void Launcher::stop_after(Duration time, void (Launcher::*next)()) {
  world_.scheduler.after(time, [this, next, epoch = epoch_] {
    if (epoch != epoch_) return;
    ++epoch_;
    for (const auto& [node, present] : std::exchange(agents_, {})) {
      world_.port->hang_up(present.call);
      if (world_.random.chance(1, 8)) continue;  // it died
      v1::LeaveRequest leave;
      leave.set_run(kRelaunched);
      leave.set_node(node);
      leave.set_incarnation(present.incarnation);
      tell(Kind::kLeave, leave);
    }
    world_.scheduler.after(world_.between(Duration::millis(20), Duration::millis(100)),
                           [this, next] { (this->*next)(); });
  });
}

void Launcher::join(const std::string& node, uint32_t nodes, bool take_over, uint64_t after_round,
                    Seated seated) {
  Present& present = agents_[node];
  if (after_round == 0) {
    if (present.incarnation != 0 && take_over) world_.counters.add("agents replaced");
    world_.port->hang_up(present.call);
    present.incarnation = world_.random.next() | 1;
  }
  v1::JoinRequest request;
  request.set_run(kRelaunched);
  request.mutable_node()->set_name(node);
  request.mutable_node()->set_incarnation(present.incarnation);
  request.mutable_node()->set_local_world_size(1);
  v1::RunConfig& config = *request.mutable_config();
  config.set_min_nodes(nodes);
  config.set_max_nodes(nodes);
  config.set_last_call_ms(0);
  config.set_heartbeat_ms(3000);
  config.set_reconnect_ms(1000);
  config.set_restart_budget(1'000'000);
  config.set_flap_failures(1000);
  config.set_rejoin_ms(0);
  request.set_after_round(after_round);
  request.set_take_over(take_over);
  const Bytes bytes(request.SerializeAsString());
  present.call = world_.port->call(
      world_.random.below(world_.size()),
      [&](server::Call call) { return server::RallyCall{call, Kind::kJoin, bytes, true, {}}; },
      [this, epoch = epoch_, node, incarnation = present.incarnation, after_round,
       seated = std::move(seated)](const Reply* reply) {
        if (epoch != epoch_ || judge(reply) != Result3::kAnswer) return;
        const auto response = parse<v1::JoinResponse>(*reply);
        gathering_.told(node, incarnation, response, after_round);
        seated(response);
      });
}

void Launcher::tell(Kind kind, const google::protobuf::Message& message) {
  const Bytes bytes(message.SerializeAsString());
  world_.port->call(
      world_.random.below(world_.size()),
      [&](server::Call call) { return server::RallyCall{call, kind, bytes, true, Duration::seconds(3)}; },
      [](const Reply*) {});
}

}  // namespace rallypoint::node_sim
