// All calls of rendezvous/job.proto on a job without a run: parameters, reports, barriers, history and its
// cancellation. run_workload.cc checks how a job follows its run.
#include "rendezvous/job.pb.h"
#include "rendezvous/methods.h"
#include "tests/sim/node/clients/model_workload.h"

namespace rallypoint::node_sim {
namespace {

struct JobModel {
  static constexpr uint32_t kParties = 2;
  struct Parameter {
    std::string value;  ///< empty = missing
    uint64_t version = 0;
    [[nodiscard]] std::string text() const { return value + "@" + std::to_string(version); }
    auto operator<=>(const Parameter&) const = default;
  };
  struct Barrier {
    std::set<std::string> parties;
    uint64_t timer = 0;  ///< the number of the call whose timeout runs
    bool is_broken = false;
    auto operator<=>(const Barrier&) const = default;
  };

  std::string set(const v1::SetParamRequest& request) {
    Parameter& parameter = parameters.at(request.name());
    const uint64_t version = parameter.value.empty() ? 0 : parameter.version;
    if (request.has_expected_version() && request.expected_version() != version)
      return code_name(Code::kAborted);
    if (request.erase() && version == 0) return code_name(Code::kNotFound);
    parameter = {request.value(), parameter.version + 1};
    return parameter.text();
  }

  [[nodiscard]] std::string get(const v1::GetParamRequest& request) const {
    const Parameter& parameter = parameters.at(request.name());
    if (request.has_after_version())
      return parameter.version > request.after_version() ? parameter.text() : kResultHeld;
    return parameter.value.empty() ? code_name(Code::kNotFound) : parameter.text();
  }

  std::string arrive(const v1::BarrierRequest& request, uint64_t call) {
    if (state == v1::JOB_CANCELLED) return code_name(Code::kFailedPrecondition);
    Barrier& barrier = barriers[request.name()];
    if (barrier.is_broken || barrier.parties.contains(request.party())) return await(request);
    if (barrier.parties.size() == kParties) return code_name(Code::kFailedPrecondition);
    barrier.parties.insert(request.party());
    barrier.timer = barrier.parties.size() < kParties && request.timeout_ms() != 0 ? call : 0;
    return await(request);
  }

  [[nodiscard]] std::string await(const v1::BarrierRequest& request) const {
    if (state == v1::JOB_CANCELLED) return code_name(Code::kFailedPrecondition);
    const Barrier& barrier = barriers.at(request.name());
    if (barrier.is_broken) return "given up";
    return barrier.parties.size() == kParties ? "ok" : kResultHeld;
  }

  [[nodiscard]] bool has_timers() const {
    return std::any_of(barriers.begin(), barriers.end(),
                       [](const auto& named) { return named.second.timer != 0; });
  }
  auto operator<=>(const JobModel&) const = default;

  v1::JobState state = v1::JOB_STATE_UNSPECIFIED;  ///< until it is submitted
  std::map<std::string, Parameter> parameters{{"a", {"", 0}}, {"b", {"", 0}}};
  std::map<uint32_t, int64_t> steps;  ///< by rank
  std::map<std::string, Barrier> barriers;
};

class JobWorkload final : public ModelWorkload<JobModel> {
 public:
  explicit JobWorkload(World& world) : ModelWorkload(world, property::kJobModel, "job calls") {}

 private:
  using Kind = rendezvous::Kind;

  static std::string prefix_of(const Episode& episode) { return "queued" + std::to_string(episode.number); }
  static std::string job_of(const Episode& episode) { return prefix_of(episode) + "-job"; }
  static std::string text_of(const v1::Param& param) {
    return JobModel::Parameter{param.value(), param.version()}.text();
  }
  static std::string state_in(const server::Reply& reply) {
    return v1::JobState_Name(parse<v1::JobResponse>(reply).job().state());
  }

  /// `model` applies once the job exists.
  template <class Request>
  static Call job_call(const Episode& episode, Kind kind, Request request, bool logged,
                       const Operation::Model& model, bool is_held = false) {
    request.set_job(job_of(episode));
    Call call = rally_call(kind, request, logged, Duration::seconds(is_held ? 0 : 3));
    call.is_held = is_held;
    call.model = [model](JobModel& job) {
      return job.state == v1::JOB_STATE_UNSPECIFIED ? code_name(Code::kNotFound) : model(job);
    };
    return call;
  }

  Call draw(Episode& episode) override {
    Random& random = world_.random;
    ++calls_;
    if (episode.known["submitted"] == 0 && random.chance(2, 3)) return submit(episode);
    const std::string name = random.chance(1, 2) ? "a" : "b";
    switch (random.below(16)) {
      case 0:
        return random.chance(1, 6) ? cancel(episode) : await_end(episode);
      case 1:
        return random.chance(1, 2) ? history(episode) : list(episode);
      case 2:
        return list_parameters(episode);
      case 3:
        return workers(episode);
      case 4:
      case 5:
        return report(episode);
      case 6:
      case 7:
        return barrier(episode);
      case 8:
      case 9:
      case 10:
        return get_parameter(episode, name);
      default:
        return set_parameter(episode, name);
    }
  }

  std::vector<Call> last_calls(Episode& episode) override {
    return {history(episode), list_parameters(episode), workers(episode)};
  }

  static Call submit(Episode& episode) {
    v1::SubmitRequest request;
    request.set_job(job_of(episode));
    Call call = rally_call(Kind::kSubmit, request, true);
    call.model = [](JobModel& job) -> std::string {
      if (job.state == v1::JOB_CANCELLED) return code_name(Code::kAlreadyExists);
      return v1::JobState_Name(job.state = v1::JOB_QUEUED);
    };
    call.show = [&episode](const server::Reply& reply) {
      episode.known["submitted"] = 1;
      return state_in(reply);
    };
    return call;
  }

  static Call cancel(const Episode& episode) {
    v1::MoveRequest request;
    request.set_to(v1::JOB_CANCELLED);
    return job_call(episode, Kind::kMoveJob, request, true, [](JobModel& job) {
      job.state = v1::JOB_CANCELLED;
      job.barriers.clear();
      return "ok";
    });
  }

  Call await_end(const Episode& episode) {
    v1::WaitJobRequest request;
    request.set_seen(1);
    request.set_ended(world_.random.chance(1, 2));
    const auto model = [](JobModel& job) {
      return job.state == v1::JOB_CANCELLED ? "JOB_CANCELLED" : kResultHeld;
    };
    Call call = job_call(episode, Kind::kWaitJob, request, false, model, true);
    call.show = [this](const server::Reply& reply) {
      world_.counters.add("job ends awaited");
      return state_in(reply);
    };
    return call;
  }

  static Call history(const Episode& episode) {
    Call call = job_call(episode, Kind::kJobHistory, v1::HistoryRequest(), false, [](JobModel& job) {
      return job.state == v1::JOB_QUEUED ? "JOB_QUEUED " : "JOB_QUEUED JOB_CANCELLED ";
    });
    call.show = [](const server::Reply& reply) {
      const auto response = parse<v1::HistoryResponse>(reply);
      std::string text;
      for (const v1::JobEvent& event : response.events()) text += v1::JobState_Name(event.to()) + " ";
      return text;
    };
    return call;
  }

  static Call list(const Episode& episode) {
    v1::ListJobsRequest request;
    request.set_after(prefix_of(episode));
    request.set_limit(1);
    request.set_running(true);
    Call call = rally_call(Kind::kListJobs, request, false);
    call.model = [](JobModel& job) { return job.state == v1::JOB_QUEUED ? "listed" : "not listed"; };
    call.show = [&episode](const server::Reply& reply) {
      const auto response = parse<v1::ListJobsResponse>(reply);
      return response.jobs_size() == 1 && response.jobs(0).id() == job_of(episode) ? "listed" : "not listed";
    };
    return call;
  }

  Call set_parameter(Episode& episode, const std::string& name) {
    v1::SetParamRequest request;
    request.set_name(name);
    request.set_erase(world_.random.chance(1, 6));
    if (!request.erase()) request.set_value("v" + std::to_string(calls_));
    if (world_.random.chance(1, 2))
      request.set_expected_version(world_.random.chance(1, 4) ? 0 : episode.known[name]);
    Call call =
        job_call(episode, Kind::kSetParam, request, true, [=](JobModel& job) { return job.set(request); });
    call.show = [this, &episode](const server::Reply& reply) {
      world_.counters.add("job parameters set");
      const auto response = parse<v1::ParamResponse>(reply);
      episode.known[response.param().name()] = response.param().version();
      return text_of(response.param());
    };
    return call;
  }

  Call get_parameter(Episode& episode, const std::string& name) {
    v1::GetParamRequest request;
    request.set_name(name);
    if (world_.random.chance(2, 3)) request.set_after_version(episode.known[name] + world_.random.below(5));
    const auto model = [=](JobModel& job) { return job.get(request); };
    Call call = job_call(episode, Kind::kGetParam, request, false, model, request.has_after_version());
    call.show = [](const server::Reply& reply) { return text_of(parse<v1::ParamResponse>(reply).param()); };
    return call;
  }

  static Call list_parameters(const Episode& episode) {
    Call call = job_call(episode, Kind::kListParams, v1::ListParamsRequest(), false, [](JobModel& job) {
      std::string text;
      for (const auto& [name, parameter] : job.parameters)
        if (!parameter.value.empty()) text += name + "=" + parameter.text() + " ";
      return text;
    });
    call.show = [](const server::Reply& reply) {
      const auto response = parse<v1::ListParamsResponse>(reply);
      std::string text;
      for (const v1::Param& param : response.params()) text += param.name() + "=" + text_of(param) + " ";
      return text;
    };
    return call;
  }

  /// A numbered report that comes after a newer one changes nothing.
  Call report(const Episode& episode) {
    v1::ReportRequest request;
    request.mutable_worker()->set_rank(static_cast<uint32_t>(world_.random.below(2)));
    request.mutable_worker()->set_step(static_cast<int64_t>(calls_));
    if (world_.profile.is_newest_version()) request.set_number(calls_);
    return job_call(episode, Kind::kReport, request, true, [=](JobModel& job) {
      if (job.state == v1::JOB_CANCELLED) return code_name(Code::kFailedPrecondition);
      int64_t& step = job.steps[request.worker().rank()];
      if (request.number() == 0 || step < request.worker().step()) step = request.worker().step();
      return "ok";
    });
  }

  static Call workers(const Episode& episode) {
    const auto line = [](uint32_t rank, int64_t step) {
      return std::to_string(rank) + ":" + std::to_string(step) + " ";
    };
    Call call = job_call(episode, Kind::kWorkers, v1::WorkersRequest(), false, [=](JobModel& job) {
      std::string text;
      for (const auto& [rank, step] : job.steps) text += line(rank, step);
      return text;
    });
    call.show = [=](const server::Reply& reply) {
      const auto response = parse<v1::WorkersResponse>(reply);
      std::string text;
      for (const v1::Worker& worker : response.workers()) text += line(worker.rank(), worker.step());
      return text;
    };
    return call;
  }

  Call barrier(Episode& episode) {
    v1::BarrierRequest request;
    request.set_name(std::to_string(episode.known["arrivals"]++ / 3));
    request.set_party(std::to_string(world_.random.below(JobModel::kParties + 1)));
    request.set_size(JobModel::kParties);
    request.set_timeout_ms(static_cast<int64_t>(world_.random.below(3)) * 400);
    add_timer(episode, Duration::millis(request.timeout_ms()), [number = calls_](JobModel& job) {
      for (auto& [name, waiting] : job.barriers)
        if (waiting.timer == number) waiting = {.is_broken = true};
    });
    const auto model = [request, number = calls_](JobModel& job) { return job.arrive(request, number); };
    Call call = job_call(episode, Kind::kBarrier, request, true, model, true);
    call.resume = [=](JobModel& job) { return job.await(request); };
    call.is_repeated = false;  // With a key, DeadlineExceeded could also mean a lost answer.
    call.errors[Code::kDeadlineExceeded] = "given up";
    call.show = [this](const server::Reply&) { return world_.counters.add("job barriers passed"), "ok"; };
    return call;
  }

  uint64_t calls_ = 0;
};

}  // namespace

std::unique_ptr<Workload> make_job_workload(World& world) {
  return std::make_unique<JobWorkload>(world);
}

}  // namespace rallypoint::node_sim
