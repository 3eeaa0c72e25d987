// Three nodes compete for two seats, fail, spend the restart budget, promise checkpoints and report their
// health. The run and its job are checked against RunModel. Agents that die are the subject of agent.h.
#include "rendezvous/methods.h"
#include "tests/sim/node/clients/model_workload.h"
#include "tests/sim/node/clients/run_model.h"

namespace rallypoint::node_sim {
namespace {

class RunWorkload final : public ModelWorkload<RunModel> {
 public:
  explicit RunWorkload(World& world) : ModelWorkload(world, property::kRunModel, "run calls") {}

 private:
  using Kind = rendezvous::Kind;

  static std::string run_of(const Episode& episode) { return "seats" + std::to_string(episode.number); }

  void begin(Episode& episode) override {
    episode.initial.min_nodes = world_.random.chance(1, 4) ? 2 : 1;
    episode.initial.restart_budget = static_cast<uint32_t>(world_.random.below(4));
    episode.initial.flap_failures = static_cast<uint32_t>(world_.random.between(1, 2));
  }

  Call draw(Episode& episode) override {
    Random& random = world_.random;
    const size_t node = random.below(RunModel::kNodes);
    ++calls_;
    if (episode.operations.empty()) return join(episode, node);
    if (episode.known["state"] == v1::CLOSED && random.chance(1, 2)) return reopen(episode);
    switch (random.below(24)) {
      case 0:
      case 1:
      case 2:
        return fail(episode, node);
      case 3:
        return leave_run(episode, node);
      case 4:
      case 5:
        return promise(episode, node);
      case 6:
        return report_health(episode, node);
      case 7:
        return random.chance(1, 8) ? close(episode) : move_job(episode);
      case 8:
        return show_job(episode);
      case 9:
        return report_step(episode);
      default:
        return random.chance(1, 2) ? join(episode, node) : describe(episode);
    }
  }

  std::vector<Call> last_calls(Episode& episode) override { return {describe(episode), show_job(episode)}; }

  static Operation::Model if_run_exists(const Operation::Model& model) {
    return [model](RunModel& run) {
      return run.state == v1::RUN_STATE_UNSPECIFIED ? code_name(Code::kNotFound) : model(run);
    };
  }

  static Call event(Kind kind, const google::protobuf::Message& request,
                    const std::function<Code(RunModel&)>& change) {
    Call call = rally_call(kind, request, true);
    call.model = if_run_exists([change](RunModel& run) {
      const Code code = change(run);
      run.settle();
      return code == Code::kOk ? "ok" : code_name(code);
    });
    return call;
  }

  template <class Request>
  static Request about_node(const Episode& episode, size_t node) {
    Request request;
    request.set_run(run_of(episode));
    request.set_node(std::to_string(node));
    return request;
  }

  void end_after(Episode& episode, Duration time, size_t node, uint64_t RunModel::Node::* field) {
    add_timer(episode, time, [node, field, number = calls_](RunModel& run) {
      if (run.nodes[node].*field == number) run.nodes[node].*field = 0;
      run.settle();
    });
  }

  /// The node stays in the run when this call times out.
  Call join(Episode& episode, size_t node) {
    v1::JoinRequest request = episode.initial.join_request(run_of(episode), node);
    const uint64_t after_round = world_.random.chance(1, 3) ? episode.known["round"] : 0;
    request.set_after_round(after_round);
    Call call = rally_call(Kind::kJoin, request, true, Duration::millis(400));
    const std::string refused = code_name(Code::kFailedPrecondition);
    call.is_repeated = false;  // Members ignore the idempotency key of a join.
    // A member without a leader also sends an agent away whose join it has applied.
    call.errors = {{Code::kUnavailable, kResultUnknown},
                   {Code::kDeadlineExceeded, kResultHeld},
                   {Code::kCancelled, refused}};
    call.model = [=](RunModel& run) {
      const Code code = run.join(node, after_round);
      run.settle();
      return code == Code::kOk ? kResultHeld : refused;
    };
    call.resume = [=](RunModel& run) -> std::string {
      if (run.nodes[node].state == v1::SEATED) return "seat in round " + std::to_string(run.round);
      return run.nodes[node].state == RunModel::kAbsent ? refused : kResultHeld;
    };
    call.show = [&episode](const server::Reply& reply) {
      learn(episode, parse<v1::JoinResponse>(reply).round());
      return "seat in round " + std::to_string(episode.known["round"]);
    };
    return call;
  }

  static void learn(Episode& episode, const v1::Round& round) {
    episode.known["round"] = round.number();
    episode.known["attempt"] = round.attempt();
  }

  /// Without an incarnation it is an operator who removes the node.
  Call leave_run(const Episode& episode, size_t node) {
    auto request = about_node<v1::LeaveRequest>(episode, node);
    request.set_incarnation(world_.random.chance(1, 4) ? 0 : 1);
    return event(Kind::kLeave, request,
                 [=](RunModel& run) { return run.leave(node, request.incarnation() != 0); });
  }

  Call fail(Episode& episode, size_t node) {
    if (episode.known["round"] == 0) return describe(episode);
    auto request = about_node<v1::FailRequest>(episode, node);
    request.set_round(episode.known["round"]);
    end_after(episode, RunModel::kCoolDown, node, &RunModel::Node::cool_down);
    return event(Kind::kFail, request,
                 [=, number = calls_](RunModel& run) { return run.fail(node, request.round(), number); });
  }

  Call promise(Episode& episode, size_t node) {
    auto request = about_node<v1::PromiseRequest>(episode, node);
    request.set_for_ms(static_cast<int64_t>(world_.random.below(5)) * 500);
    end_after(episode, Duration::millis(request.for_ms()), node, &RunModel::Node::promise);
    return event(Kind::kPromise, request, [node, number = request.for_ms() == 0 ? 0 : calls_](RunModel& run) {
      if (run.nodes[node].state == RunModel::kAbsent) return Code::kNotFound;
      run.nodes[node].promise = number;
      return Code::kOk;
    });
  }

  Call report_health(Episode& episode, size_t node) {
    auto request = about_node<v1::HealthRequest>(episode, node);
    request.set_healthy(world_.random.chance(1, 4));
    request.set_valid_ms(static_cast<int64_t>(world_.random.between(300, 2000)));
    end_after(episode, Duration::millis(request.valid_ms()), node, &RunModel::Node::bad_health);
    return event(Kind::kHealth, request, [node, number = request.healthy() ? 0 : calls_](RunModel& run) {
      run.nodes[node].bad_health = number;
      return Code::kOk;
    });
  }

  Call close(const Episode& episode) {
    v1::CloseRequest request;
    request.set_run(run_of(episode));
    request.set_succeeded(world_.random.chance(1, 2));
    return event(Kind::kClose, request, [=](RunModel& run) {
      return run.close(request.succeeded() ? v1::JOB_SUCCEEDED : v1::JOB_FAILED);
    });
  }

  static Call reopen(Episode& episode) {
    episode.known["state"] = v1::FORMING;
    v1::ReopenRequest request;
    request.set_run(run_of(episode));
    return event(Kind::kReopen, request, &RunModel::reopen);
  }

  Call move_job(const Episode& episode) {
    v1::MoveRequest request;
    request.set_job(run_of(episode));
    request.set_to(world_.random.chance(1, 2) ? v1::JOB_CHECKPOINTING : v1::JOB_RUNNING);
    if (world_.random.chance(1, 8)) request.set_to(v1::JOB_CANCELLED);
    return event(Kind::kMoveJob, request, [=](RunModel& run) { return run.move_job(request.to()); });
  }

  /// A worker may write only while its round lasts.
  Call report_step(Episode& episode) {
    if (episode.known["round"] == 0) return describe(episode);
    v1::ReportRequest request;
    request.set_job(run_of(episode));
    request.set_attempt(episode.known["attempt"]);
    return event(Kind::kReport, request, [round = episode.known["round"]](RunModel& run) {
      return run.state == v1::RUNNING && run.round == round ? Code::kOk : Code::kFailedPrecondition;
    });
  }

  static Call show_job(const Episode& episode) {
    v1::ShowRequest request;
    request.set_job(run_of(episode));
    Call call = rally_call(Kind::kShowJob, request, false);
    call.model = if_run_exists([](RunModel& run) { return v1::JobState_Name(run.job); });
    call.show = [](const server::Reply& reply) {
      return v1::JobState_Name(parse<v1::JobResponse>(reply).job().state());
    };
    return call;
  }

  Call describe(Episode& episode) {
    v1::DescribeRequest request;
    request.set_run(run_of(episode));
    Call call = rally_call(Kind::kDescribe, request, false);
    call.model = if_run_exists(&RunModel::text);
    call.show = [this, &episode](const server::Reply& reply) {
      const auto response = parse<v1::RunResponse>(reply);
      learn(episode, response.newest());
      episode.known["state"] = response.run().state();
      count(response);
      return RunModel::text_of(response);
    };
    return call;
  }

  void count(const v1::RunResponse& response) {
    const v1::Run& run = response.run();
    if (run.state() == v1::CLOSED && run.failures() > run.config().restart_budget())
      world_.counters.add("runs seen with a spent budget");
    if (run.announced_deferred()) world_.counters.add("runs seen waiting for a checkpoint");
    for (const v1::Member& member : response.members()) {
      if (member.state() == v1::SPARE) world_.counters.add("nodes seen as spares");
      if (member.state() != v1::WAITING && member.state() != v1::SPARE) continue;
      if (member.unhealthy()) world_.counters.add("nodes seen parked as unhealthy");
      if (member.excluded_until_us() != 0) world_.counters.add("nodes seen parked for flapping");
    }
  }

  uint64_t calls_ = 0;
};

}  // namespace

std::unique_ptr<Workload> make_run_workload(World& world) {
  return std::make_unique<RunWorkload>(world);
}

}  // namespace rallypoint::node_sim
