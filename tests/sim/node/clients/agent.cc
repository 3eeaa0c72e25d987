#include "tests/sim/node/clients/agent.h"

#include "rendezvous/store.pb.h"
#include "server/training/state/training_state.h"
#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {

using rendezvous::Kind;
using server::Reply;

namespace {
constexpr const char* kRun = "job";

/// It asks again at once, as the product's client does.
bool is_passing(const Reply* reply) {
  const auto* status = reply == nullptr ? nullptr : std::get_if<Status>(&reply->body);
  return judge(reply) == Result3::kUnknown ||
         (status != nullptr && (status->code() == Code::kUnavailable || status->code() == Code::kDeadlineExceeded));
}
}  // namespace

void Gathering::told(const std::string& name, uint64_t incarnation, const v1::JoinResponse& response, uint64_t after_round) {
  const v1::Round& round = response.round();
  const v1::Seat& seat = response.seat();
  NODE_REQUIRE(round.number() > after_round, property::kRound, name, "was in", after_round, "is told", round.number());
  NODE_REQUIRE(seat.node().name() == name && seat.node().incarnation() == incarnation, property::kRank, name, "is told the seat of", seat.node().name());
  NODE_REQUIRE(seat.group_rank() < round.nodes(), property::kRank, name, "has rank", seat.group_rank(), "of", round.nodes());
  NODE_REQUIRE(seat.first_rank() + seat.node().local_world_size() <= round.world_size(), property::kRank, name, "workers from", seat.first_rank(),
              "of", round.world_size());
  const auto [it, is_new] = rounds_.try_emplace(round.number());
  Told& told = it->second;
  const std::string text = round.SerializeAsString();
  if (is_new) {
    told.round = text;
    NODE_REQUIRE(attempts_.insert(round.attempt()).second, property::kRound, "attempt", round.attempt(), "is used again by round", round.number());
  }
  NODE_REQUIRE(told.round == text, property::kRound, name, "is told", round.ShortDebugString());
  const auto holder = told.holders.try_emplace(seat.group_rank(), name, incarnation).first;
  NODE_REQUIRE(holder->second == std::pair(name, incarnation), property::kRank, "round", round.number(), "rank", seat.group_rank(), "is held by",
              holder->second.first, "and", name);
  const auto rank = told.ranks.try_emplace(name, seat.group_rank()).first;
  NODE_REQUIRE(rank->second == seat.group_rank(), property::kRank, name, "has ranks", rank->second, "and", seat.group_rank());
  if (response.has_previous()) this->told(response.previous());
}

void Gathering::told(const v1::RoundEnd& end) {
  if (!end.is_final() || end.culprit().empty()) return;
  const std::string& culprit = culprits_.try_emplace(end.round(), end.culprit()).first->second;
  NODE_REQUIRE(culprit == end.culprit(), property::kRound, "the culprit was", culprit, "and is now", end.ShortDebugString());
}

Agent::Agent(World& world, Gathering& gathering, size_t number) : world_(world), gathering_(gathering), name_("a" + std::to_string(number)) {}

void Agent::later(Duration at_most, std::function<void()> action) {
  world_.scheduler.after(world_.between(Duration::millis(1), at_most), [this, epoch = epoch_, action = std::move(action)] {
    if (epoch == epoch_) action();
  });
}

uint64_t Agent::call(Kind kind, const google::protobuf::Message& message, bool logged, Duration timeout, ClientPort::Handler handler) {
  const Bytes bytes(message.SerializeAsString());
  return world_.port->call(
      world_.random.below(world_.size()), [&](server::Call call) { return server::RallyCall{call, kind, bytes, logged, timeout}; },
      [epoch = epoch_, this, handler = std::move(handler)](const Reply* reply) {
        if (epoch == epoch_) handler(reply);
      });
}

/// Now and then something happens to it.
void Agent::live() {
  world_.scheduler.after(world_.between(Duration::millis(300), Duration::seconds(6)), [this] {
    if (settled_) return;
    const auto what = world_.random.below(12);
    if (at_ == At::kOff || at_ == At::kRefused) {
      ++epoch_;
      join();
    } else if (what < 3) {
      die();
    } else if (what == 3) {
      leave(world_.random.chance(1, 3));
    } else if (what == 4 && at_ == At::kIn) {
      fail();
    } else if (what == 5) {
      v1::ReopenRequest request;
      request.set_run(kRun);
      tell_run(Kind::kReopen, request);
    } else if (what < 8 && world_.profile.strict_run) {
      what == 6 ? promise() : report_bad_health();
    }
    live();
  });
}

void Agent::tell_run(Kind kind, const google::protobuf::Message& message) {
  call(kind, message, true, Duration::seconds(3), [](const Reply*) {});
}

void Agent::join() {
  if (at_ == At::kOff || incarnation_ == 0) {
    incarnation_ = world_.random.next() | 1;
    round_ = 0;
  }
  at_ = At::kJoining;
  refused_.clear();
  v1::JoinRequest request;
  request.set_run(kRun);
  request.mutable_node()->set_name(name_);
  request.mutable_node()->set_incarnation(incarnation_);
  request.mutable_node()->set_local_world_size(1 + static_cast<uint32_t>(name_.back() % 3));
  v1::RunConfig& config = *request.mutable_config();
  config.set_min_nodes(static_cast<uint32_t>(settled_ ? world_.profile.agents : std::max<size_t>(1, world_.profile.agents - 1)));
  config.set_max_nodes(static_cast<uint32_t>(world_.profile.agents));
  config.set_last_call_ms(500);
  config.set_join_timeout_ms(settled_ ? 600'000 : 20'000);
  config.set_heartbeat_ms(3000);
  config.set_reconnect_ms(1000);
  config.set_restart_budget(100'000);
  config.set_flap_failures(1000);
  config.set_rejoin_ms(4000);
  if (world_.profile.strict_run && !settled_) {
    config.set_max_nodes(config.min_nodes());
    config.set_restart_budget(2);
    config.set_flap_failures(1);
    config.set_cool_down_ms(2000);
    config.set_backoff_ms(200);
    config.set_backoff_max_ms(1000);
  }
  request.set_after_round(round_);
  call_ = call(Kind::kJoin, request, true, {}, [this](const Reply* reply) { joined(reply); });
}

void Agent::joined(const Reply* reply) {
  const Result3 result = judge(reply);
  if (is_passing(reply)) return later(Duration::millis(200), [this] { join(); });
  if (result == Result3::kRefused) {
    const Status& status = std::get<Status>(reply->body);
    NODE_REQUIRE(!status.message().empty(), property::kJoin, name_, "is refused without a reason");
    refused_ = status.message();
    world_.counters.add("joins refused");
    at_ = At::kRefused;
    // Its place may be another incarnation's, or the run closed; it asks again.
    return later(Duration::seconds(2), [this] { join(); });
  }
  const auto response = parse<v1::JoinResponse>(*reply);
  gathering_.told(name_, incarnation_, response, round_);
  world_.counters.add("seats taken");
  world_.trace.say(NodeId(), name_, " is in round ", response.round().number(), " rank ", response.seat().group_rank());
  at_ = At::kIn;
  round_ = response.round().number();
  serial_ = response.serial();
  watch();
}

void Agent::watch() {
  v1::WatchRequest request;
  request.set_run(kRun);
  request.set_round(round_);
  request.set_seen(serial_);
  request.set_node(name_);
  request.set_incarnation(incarnation_);
  call_ = call(Kind::kWatch, request, false, {}, [this](const Reply* reply) { news(reply); });
}

void Agent::news(const Reply* reply) {
  const Result3 result = judge(reply);
  if (is_passing(reply)) return later(Duration::millis(200), [this] { watch(); });
  if (result == Result3::kRefused) {
    refused_ = std::get<Status>(reply->body).message();
    at_ = At::kRefused;
    return later(Duration::seconds(1), [this] { join(); });
  }
  const auto response = parse<v1::WatchResponse>(*reply);
  serial_ = response.serial();
  if (response.closed()) {
    refused_ = "closed: " + response.cause();
    at_ = At::kRefused;
    return later(Duration::seconds(2), [this] { join(); });
  }
  const bool resize = response.newcomers() != 0 && !response.deferred();
  if (response.broken() || response.lost() || resize) {
    world_.counters.add(resize ? "rounds resized" : "rounds broken");
    if (response.lost()) at_ = At::kOff;  // its workers stop; it comes back as a new one
    else if (response.culprit() == name_) return await_cause();
    return later(Duration::millis(100), [this] { join(); });
  }
  watch();
}

/// The blamed agent rejoins only when the cause is final, as the plug-in does. A call that is never woken keeps it out for good.
void Agent::await_cause() {
  at_ = At::kJoining;
  v1::DescribeRequest request;
  request.set_run(kRun);
  request.set_brief(true);
  request.set_node(name_);
  request.set_cause_of_round(round_);
  call_ = call(Kind::kDescribe, request, false, {}, [this](const Reply* reply) {
    if (judge(reply) == Result3::kAnswer) {
      const v1::RoundEnd end = parse<v1::RunResponse>(*reply).ended();
      NODE_REQUIRE(end.is_final() || end.round() != round_ || end.culprit() != name_, property::kRound, name_, "is told", end.ShortDebugString());
      gathering_.told(end);
      if (end.round() == round_) world_.counters.add("causes awaited");
    }
    later(Duration::millis(100), [this] { join(); });
  });
}

void Agent::die() {
  world_.counters.add("agents died");
  world_.trace.say(NodeId(), name_, " dies");
  ++epoch_;
  world_.port->hang_up(call_);
  at_ = At::kOff;
}

void Agent::leave(bool finished) {
  v1::LeaveRequest request;
  request.set_run(kRun);
  request.set_node(name_);
  request.set_incarnation(incarnation_);
  request.set_reason("enough");
  request.set_stopped_first(at_ == At::kIn);
  request.set_finished(finished && at_ == At::kIn);
  ++epoch_;
  world_.port->hang_up(call_);
  at_ = At::kOff;
  tell_run(Kind::kLeave, request);
}

void Agent::fail() {
  v1::FailRequest request;
  request.set_run(kRun);
  request.set_node(name_);
  request.set_round(round_);
  request.set_reason("a worker fell over");
  tell_run(Kind::kFail, request);
}

void Agent::promise() {
  v1::PromiseRequest request;
  request.set_run(kRun);
  request.set_node(name_);
  request.set_incarnation(incarnation_);
  request.set_for_ms(static_cast<int64_t>(world_.random.below(5000)));
  tell_run(Kind::kPromise, request);
}

void Agent::report_bad_health() {
  v1::HealthRequest request;
  request.set_run(kRun);
  request.set_node(name_);
  request.set_valid_ms(static_cast<int64_t>(world_.random.between(1, 5000)));
  tell_run(Kind::kHealth, request);
}

void Agent::settle() {
  settled_ = true;
  if (at_ == At::kOff) ++epoch_, join();
  if (name_ == "a0") {
    v1::ConfigureRequest configure;
    configure.set_run(kRun);
    configure.mutable_config()->set_min_nodes(static_cast<uint32_t>(world_.profile.agents));
    configure.mutable_config()->set_join_timeout_ms(600'000);
    configure.mutable_config()->set_max_nodes(configure.config().min_nodes());
    configure.mutable_config()->set_restart_budget(100'000);
    // In this order, because the old budget could close the run again.
    call(Kind::kConfigure, configure, true, Duration::seconds(10), [this](const Reply*) {
      v1::ReopenRequest reopen;
      reopen.set_run(kRun);
      call(Kind::kReopen, reopen, true, Duration::seconds(10), [](const Reply*) {});
    });
  }
}

void Agent::give_way(const server::StateMachine& machine) {
  if (at_ == At::kIn && describe_run(machine).find("does not grow") != std::string::npos) fail();
}

std::string Agent::explain() const {
  const char* at[] = {"off", "joining", "in", "refused"};
  return " " + name_ + " is " + at[static_cast<int>(at_)] + " round " + std::to_string(round_) + (refused_.empty() ? "" : " (" + refused_ + ")");
}

std::string Agent::describe_run(const server::StateMachine& machine) {
  v1::DescribeRequest request;
  request.set_run(kRun);
  v1::RunResponse run;
  (void)run.ParseFromString(rally_of(machine).ask(Kind::kDescribe, request.SerializeAsString()).response);
  return "; run: " + run.ShortDebugString();
}

void Counter::answered(int64_t number, int64_t floor) {
  NODE_REQUIRE(number > floor, property::kStore, "counted to", number, "after somebody was told", floor);
  NODE_REQUIRE(numbers_.insert(number).second, property::kStore, "two calls counted to", number);
}

void Counter::check_end(const World& world) const {
  // The newest number is asked from a member's state itself.
  v1::StoreRequest request;
  request.set_run("count");
  request.set_operation(v1::STORE_GET);
  request.add_keys("n");
  request.set_no_wait(true);
  const auto answer = rally_of(world.node(0).machine()).ask(Kind::kStoreCall, request.SerializeAsString());
  v1::StoreResponse response;
  NODE_REQUIRE(answer.status.is_ok() && response.ParseFromString(answer.response), property::kStore, "no counter");
  const int64_t total = response.values_size() == 0 || response.values(0).empty() ? 0 : std::stoll(response.values(0));
  const auto answered = static_cast<int64_t>(numbers_.size());
  NODE_REQUIRE(total >= answered && total >= highest() && total <= answered + unknown_, property::kStore, "total", total, "answered", answered,
               "unknown", unknown_);
}

void Adder::next() {
  world_.scheduler.after(world_.between(Duration::millis(5), Duration::millis(400)), [this] {
    if (world_.stopping) return;
    busy_ = true;
    v1::StoreRequest request;
    request.set_run("count");
    request.set_operation(v1::STORE_ADD);
    request.add_keys("n");
    request.set_amount(1);
    const Bytes bytes(request.SerializeAsString());
    const std::string key = "add" + std::to_string(number_) + "/" + std::to_string(++calls_);
    world_.port->call_until_known(
        [this, bytes, key, number = calls_, began = world_.now()](server::Call call) {
          return server::RallyCall{call, Kind::kStoreCall, bytes, true, Duration::seconds(3), key, false, false, {number, world_.now() - began}};
        },
        "worker store counts repeated", [this, floor = counter_.highest()](const Reply* reply) {
          busy_ = false;
          if (judge(reply) == Result3::kUnknown) counter_.unknown();
          if (judge(reply) == Result3::kAnswer) {
            counter_.answered(parse<v1::StoreResponse>(*reply).number(), floor);
            world_.counters.add("worker store counts");
          }
          next();
        });
  });
}

}  // namespace rallypoint::node_sim
