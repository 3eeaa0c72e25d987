// ModelWorkload: a few clients call one object at the same time, through any member, and a sequential model
// must explain all answers (linearizability.h). A subclass draws the calls and supplies the model.
//
// The calls to one object are an *episode*. Each unknown outcome can double the search, so after a few of
// them the clients go on with a new object. After healing, each object is read once more. By then its timers
// must have ended, and a call may still be held only if the model holds it too.
#pragma once

#include <deque>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "raft/base/reason.h"
#include "rendezvous/methods.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/clients/linearizability.h"
#include "tests/sim/node/clients/workload.h"

namespace rallypoint::node_sim {

template <class State>
class ModelWorkload : public Workload {
 public:
  void start() override {
    for (size_t i = 0; i < kClients; ++i) call_later();
  }

  void finish() override {
    await_calls();
    const Instant quiet = world_.now() + longest_timer_ + kSettleTime;
    while (world_.scheduler.run_one(quiet)) {
    }
    for (Episode& episode : episodes_) {
      end_waiting(episode);
      for (const Call& call : last_calls(episode)) send_until_known(episode, call);
    }
    await_calls();
    for (const Episode& episode : episodes_) {
      OrderSearch<State> search(episode.operations);
      NODE_REQUIRE(search.finds_order(episode.initial), property_, search.explain());
    }
  }

 protected:
  using Operation = ModelOperation<State>;
  struct Episode {
    size_t number = 0;
    Instant began;
    State initial;
    std::vector<Operation> operations;
    std::set<size_t> open;                  ///< the operations without a reply
    std::set<size_t> uncertain_writes;      ///< slow, or with an unknown outcome
    std::map<std::string, uint64_t> known;  ///< what the clients have learned, for their next requests
  };
  struct Call : Operation {
    ClientPort::Make make;
    /// The result of an answer.
    std::function<std::string(const server::Reply&)> show = [](const server::Reply&) { return "ok"; };
    /// The results of errors that have a special meaning. Other refusals give the name of their code.
    std::map<Code, std::string> errors{{Code::kUnavailable, kResultNone}};
    bool is_held = false;  ///< It may wait for ever, so its client goes on at once.
    bool is_repeated =
        false;  ///< A RallyCall that gets an idempotency key and is sent until it has an outcome.
    Duration answers_early;  ///< It may take effect so long after its answer.
  };

  /// `counter` counts the calls with a known outcome.
  ModelWorkload(World& world, const char* property, const char* counter)
      : world_(world), property_(property), counter_(counter) {}

  virtual Call draw(Episode& episode) = 0;
  virtual std::vector<Call> last_calls(Episode& episode) = 0;
  virtual void begin(Episode&) {}
  /// The clients go on to the next episode.
  virtual void leave(Episode&) {}

  static Call rally_call(rendezvous::Kind kind, const google::protobuf::Message& request, bool logged,
                         Duration timeout = Duration::seconds(3)) {
    Call call;
    call.text = std::string(request.GetDescriptor()->name()) + " " + request.ShortDebugString();
    call.reads_only = !logged;
    call.is_repeated = logged;
    call.make = [=, bytes = Bytes(request.SerializeAsString())](server::Call caller) {
      return server::RallyCall{caller, kind, bytes, logged, timeout};
    };
    return call;
  }

  /// For a call that is sent now: the cluster may do `expire` once `time` has passed on its fastest clock.
  void add_timer(Episode& episode, Duration time, std::function<void(State&)> expire) {
    longest_timer_ = std::max(longest_timer_, time);
    Operation& timer = episode.operations.emplace_back();
    timer.text = "timer of the call at " + std::to_string(world_.now().us);
    timer.model = [expire = std::move(expire)](State& state) { return expire(state), ""; };
    timer.began =
        world_.now() + Duration::micros(time.us - 2 * time.us * world_.profile.drift_ppm / 1'000'000);
  }

  /// Demands that the state fulfils the condition at that time.
  static void add_claim(Episode& episode, const std::string& text, Instant at,
                        std::function<bool(const State&)> holds) {
    const auto model = [holds = std::move(holds)](State& state) { return holds(state) ? "true" : "false"; };
    episode.operations.push_back({text, model, nullptr, true, "true", at, {}, at});
  }

  void send_until_known(Episode& episode, const Call& call) {
    ++busy_;
    send(episode, call, [this, &episode, call](bool is_known) {
      world_.scheduler.after(Duration::millis(is_known ? 0 : 200), [=, this, &episode] {
        --busy_;
        if (!is_known) send_until_known(episode, call);
      });
    });
  }

  World& world_;

 private:
  static constexpr size_t kClients = 3;
  /// An episode ends at each of these.
  static constexpr size_t kOperationsMax = 70, kUncertainWritesMax = 5;
  static constexpr Duration kEpisodeTimeMax = Duration::seconds(10);
  /// The clients stop after so many.
  static constexpr size_t kCallsMax = 700;
  /// Then a client makes its next call. Otherwise all would soon wait for a member that is cut off.
  static constexpr Duration kPatience = Duration::millis(500);
  /// In this time a healthy cluster applies a due timer or a late write, and answers the calls that it wakes.
  static constexpr Duration kSettleTime = Duration::seconds(3);
  struct Session {
    std::string name;
    uint64_t sequence = 0;
  };

  void call_later() {
    world_.scheduler.after(world_.between({}, Duration::millis(200)), [this] {
      if (world_.stopping || ++calls_drawn_ > kCallsMax) return;
      Episode* episode = current_episode();
      const Call call = draw(*episode);
      if (call.is_held) return send(*episode, call, [](bool) {}), call_later();
      ++busy_;
      const auto go_on = [this, has_gone_on = std::make_shared<bool>()] {
        if (!std::exchange(*has_gone_on, true)) call_later();
      };
      send(*episode, call, [this, go_on](bool) { --busy_, go_on(); });
      world_.scheduler.after(kPatience, [episode, index = episode->operations.size() - 1, go_on] {
        if (episode->open.contains(index) && !episode->operations[index].reads_only)
          episode->uncertain_writes.insert(index);
        go_on();
      });
    });
  }

  Episode* current_episode() {
    if (!episodes_.empty()) {
      Episode& last = episodes_.back();
      if (last.operations.size() < kOperationsMax && last.uncertain_writes.size() < kUncertainWritesMax &&
          world_.now() - last.began < kEpisodeTimeMax)
        return &last;
      leave(last);
    }
    episodes_.push_back({episodes_.size(), world_.now()});
    begin(episodes_.back());
    return &episodes_.back();
  }

  void send(Episode& episode, const Call& call, const std::function<void(bool is_known)>& done) {
    const size_t index = episode.operations.size();
    episode.operations.emplace_back(call).began = world_.now();
    episode.open.insert(index);
    const auto record = [this, &episode, call, index, done](const server::Reply* reply) {
      if (episode.open.erase(index) == 0) return;
      const std::string result = result_of(call, reply);
      const bool is_known = result != kResultUnknown && result != kResultNone;
      episode.operations[index].result = result;
      if (is_known) episode.operations[index].ended = world_.now() + call.answers_early;
      if (is_known) world_.counters.add(counter_);
      if (result == kResultUnknown && !call.reads_only) episode.uncertain_writes.insert(index);
      done(is_known);
    };
    if (call.is_repeated) return send_with_key(call.make, record);
    world_.port->call(world_.port->pick_reachable(), call.make, record);
  }

  void send_with_key(const ClientPort::Make& make, const ClientPort::Handler& handler) {
    if (idle_sessions_.empty()) idle_sessions_.push_back({counter_ + std::to_string(++sessions_)});
    const Session session{idle_sessions_.back().name, idle_sessions_.back().sequence + 1};
    idle_sessions_.pop_back();
    const auto with_key = [this, make, session, began = world_.now()](server::Call caller) {
      auto request = std::get<server::RallyCall>(make(caller));
      request.idempotency_key = session.name + "/" + std::to_string(session.sequence);
      request.session = {session.sequence, world_.now() - began};
      return request;
    };
    world_.port->call_until_known(with_key, "calls to runs, jobs and stores repeated",
                                  [this, session, handler](const server::Reply* reply) {
                                    idle_sessions_.push_back(session);
                                    handler(reply);
                                  });
  }

  static std::string result_of(const Call& call, const server::Reply* reply) {
    if (reply == nullptr) return kResultUnknown;
    const auto* status = std::get_if<Status>(&reply->body);
    if (status == nullptr) return call.show(*reply);
    if (status->reason() == Reason::kNoSpace) return kResultNone;
    if (call.errors.contains(status->code())) return call.errors.at(status->code());
    return judge(reply) == Result3::kUnknown ? kResultUnknown : code_name(status->code());
  }

  void await_calls() {
    world_.until(counter_, Duration::seconds(60), [this] { return busy_ == 0; });
  }

  void end_waiting(Episode& episode) {
    for (const size_t index : std::exchange(episode.open, {})) {
      world_.counters.add("calls held to the end");
      Operation& operation = episode.operations[index];
      operation.result = kResultHeld;
      operation.ended = operation.resumed_from = world_.now();
      if (!operation.resume) operation.began = world_.now();
    }
    if constexpr (requires { episode.initial.has_timers(); })
      add_claim(episode, "all timers have ended", world_.now(),
                [](const State& state) { return !state.has_timers(); });
  }

  const char* property_;
  const char* counter_;
  std::deque<Episode> episodes_;
  size_t busy_ = 0;  ///< open calls that are not held
  size_t calls_drawn_ = 0;
  Duration longest_timer_;
  std::vector<Session> idle_sessions_;
  size_t sessions_ = 0;
};

}  // namespace rallypoint::node_sim
