// Random calls, runs and restarts against an obvious twin of a job, which keeps plain lists and looks at all of them each time. A
// failure names the seed; RALLY_SEED=n runs that one alone.
#include <algorithm>
#include <cstdlib>
#include <map>
#include <set>

#include "raft/base/random.h"
#include "tests/rendezvous/job/job_support.h"

namespace rallypoint::rendezvous {
namespace {

struct Twin {
  struct Worker {
    std::string node;
    int64_t step = 0;
    int64_t since = 0;  ///< when it came to that step
    uint64_t attempt = 0;
    bool behind = false;
  };
  struct Barrier {
    uint32_t size = 0;
    std::set<std::string> parties;
    int64_t deadline = 0;  ///< 0 = none
    bool broken = false;
  };

  int64_t now = 0;
  bool exists = false;
  v1::JobState state = v1::JOB_STATE_UNSPECIFIED;
  std::string cause, data, history;
  int64_t keep_ms = 7 * 24 * 3600 * 1000LL, forgotten = 0, ended = 0;
  uint64_t round = 0, attempt = 0, succeeded_round = 0;
  bool degraded = false;
  int64_t checkpoint_until = 0, hang_ms = 0, hang_from = 0, straggler_steps = 0;
  std::map<std::string, std::pair<uint64_t, std::string>> params;  ///< version, value; "erased" = erased
  std::map<uint32_t, Worker> workers;
  std::map<std::string, Barrier> barriers;

  static bool is_end(v1::JobState state) { return state == v1::JOB_SUCCEEDED || state == v1::JOB_FAILED || state == v1::JOB_CANCELLED; }
  [[nodiscard]] bool runs() const { return state == v1::JOB_RUNNING || state == v1::JOB_DEGRADED; }

  void become(v1::JobState to, const std::string& why) {
    history += name_of(state) + ">" + name_of(to) + "(" + why + ") ";
    if (state == v1::JOB_CHECKPOINTING) hang_from = now;
    state = to;
    cause = why;
    ended = is_end(to) ? now : 0;
    forgotten = is_end(to) ? now + keep_ms * 1000 : 0;
  }

  // ---- workers ----
  /// Those of the present attempt, by step and rank.
  [[nodiscard]] std::vector<std::pair<int64_t, uint32_t>> present() const {
    std::vector<std::pair<int64_t, uint32_t>> steps;
    for (const auto& [rank, worker] : workers)
      if (worker.attempt == attempt) steps.emplace_back(worker.step, rank);
    std::sort(steps.begin(), steps.end());
    return steps;
  }
  [[nodiscard]] int64_t median() const {
    const auto steps = present();
    return steps.empty() ? 0 : steps[steps.size() / 2].first;
  }
  std::string report(const v1::ReportRequest& request) {
    if (is_end(state) || request.attempt() != attempt) return "FailedPrecondition";
    const int64_t median_before = median();
    Worker& worker = workers[request.worker().rank()];
    const bool is_first = worker.node.empty() || worker.attempt != attempt;
    const int64_t step = request.worker().step();
    const int64_t since = is_first || worker.step != step ? now : worker.since;
    const bool behind = !is_first && worker.behind && step + straggler_steps / 2 < median_before;
    worker = {request.worker().node(), step, since, attempt, behind};
    if (straggler_steps == 0) return "OK";
    for (const auto& [its_step, rank] : present()) {
      if (its_step + straggler_steps > median() || workers[rank].behind) continue;
      workers[rank].behind = true;
      become(state, "rank " + std::to_string(rank) + " is " + std::to_string(median() - its_step) + " steps behind the median, " + std::to_string(median()));
    }
    return "OK";
  }
  /// Since when the worker stands still that does so for longest; 0 = none has made a step.
  [[nodiscard]] int64_t stalled_since() const {
    int64_t first = 0;
    for (const auto& [step, rank] : present())
      if (step > 0 && (first == 0 || workers.at(rank).since < first)) first = workers.at(rank).since;
    return first;
  }
  [[nodiscard]] int64_t hangs_at() const {
    return hang_ms == 0 || !runs() || stalled_since() == 0 ? 0 : std::max(stalled_since(), hang_from) + hang_ms * 1000;
  }

  // ---- barriers ----
  std::string arrive(const v1::BarrierRequest& request) {
    if (is_end(state) || request.attempt() != attempt) return "FailedPrecondition";
    Barrier& barrier = barriers[request.name()];
    if (barrier.size == 0) barrier.size = request.size();
    if (barrier.size != request.size()) return "InvalidArgument";
    if (!barrier.broken && !barrier.parties.contains(request.party())) {
      if (barrier.parties.size() == barrier.size) return "FailedPrecondition";
      barrier.parties.insert(request.party());
      const int64_t deadline = request.timeout_ms() == 0 ? 0 : now + request.timeout_ms() * 1000;
      if (deadline != 0 && (barrier.deadline == 0 || deadline < barrier.deadline)) barrier.deadline = deadline;
    }
    if (barrier.broken) return "DeadlineExceeded";
    return barrier.parties.size() < barrier.size ? "wait" : "OK";
  }

  // ---- time ----
  [[nodiscard]] std::set<int64_t> deadlines() const {
    std::set<int64_t> all{forgotten, hangs_at(), state == v1::JOB_CHECKPOINTING ? checkpoint_until : 0};
    for (const auto& [name, barrier] : barriers)
      if (!barrier.broken && barrier.parties.size() < barrier.size) all.insert(barrier.deadline);
    all.erase(0);
    return all;
  }
  /// Returns whose hang is reported.
  std::string pass(Duration time) {
    now += time.us;
    if (deadlines().empty() || *deadlines().begin() > now) return {};
    if (forgotten != 0 && forgotten <= now) {
      const int64_t then = now;
      *this = Twin();
      now = then;
      return {};
    }
    for (auto& [name, barrier] : barriers)
      if (barrier.deadline != 0 && barrier.deadline <= now && barrier.parties.size() < barrier.size) barrier.broken = true;
    if (state == v1::JOB_CHECKPOINTING && checkpoint_until != 0 && checkpoint_until <= now)
      become(degraded ? v1::JOB_DEGRADED : v1::JOB_RUNNING, "the checkpoint took longer than was said");
    if (hangs_at() == 0 || hangs_at() > now) return {};
    hang_from = now;
    // Of those that have stood still for that long the slowest one: the others wait for it.
    std::optional<std::pair<int64_t, std::pair<int64_t, uint32_t>>> slowest;
    for (const auto& [step, rank] : present()) {
      const std::pair its(step, std::pair(workers[rank].since, rank));
      if (step > 0 && workers[rank].since <= now - hang_ms * 1000 && (!slowest || its < *slowest)) slowest = its;
    }
    return "rank " + std::to_string(slowest->second.second) + " hangs";
  }

  // ---- the run and its people ----
  void follow(const v1::Run& run, uint32_t seats) {
    exists = true;
    const bool is_running = run.state() == v1::RUNNING, is_closed = run.state() == v1::CLOSED;
    const bool is_new_round = is_running && run.last_round() != round;
    if (run.attempt() != attempt) barriers.clear();
    if (run.config().hang_ms() != hang_ms) hang_from = now;
    hang_ms = run.config().hang_ms();
    straggler_steps = run.config().straggler_steps();
    round = run.last_round();
    attempt = run.attempt();
    degraded = is_running && seats < run.config().max_nodes();
    if (is_closed) {
      if (is_end(state)) return;  // the first end counts
      // The run was opened again after a success, soon enough for an agent that came late, and no round came about.
      if (!run.succeeded() && succeeded_round != 0 && succeeded_round == round)
        return become(v1::JOB_SUCCEEDED, "it had; its run was opened again, but no round came about: " + run.cause());
      return become(run.succeeded() ? v1::JOB_SUCCEEDED : v1::JOB_FAILED, run.cause());
    }
    if (is_end(state)) {
      const bool is_soon = now - ended <= run.config().join_timeout_ms() * 1000;
      succeeded_round = state == v1::JOB_SUCCEEDED && is_soon ? round : 0;
    }
    if (is_running) {
      const v1::JobState to = state == v1::JOB_CHECKPOINTING && !is_new_round ? state : degraded ? v1::JOB_DEGRADED : v1::JOB_RUNNING;
      if (to != state || is_new_round) become(to, "");
    } else if (round == 0 || is_end(state) || state == v1::JOB_FORMING) {
      if (state != v1::JOB_FORMING) become(v1::JOB_FORMING, "");
    } else if (state != v1::JOB_RESTARTING || cause != run.cause()) {
      become(v1::JOB_RESTARTING, run.cause());
    }
  }
  std::string submit(const v1::SubmitRequest& request) {
    if (!exists) exists = true, become(v1::JOB_QUEUED, "");
    if (is_end(state) || (!data.empty() && data != request.data())) return "AlreadyExists";
    data = request.data();
    if (request.keep_ms() != 0) keep_ms = request.keep_ms();
    return "OK";
  }
  std::string move(const v1::MoveRequest& request) {
    if (request.to() == v1::JOB_CANCELLED) {
      if (state == v1::JOB_CANCELLED) return "OK";
      if (is_end(state)) return "FailedPrecondition";
      barriers.clear();
      return become(v1::JOB_CANCELLED, "cancelled"), "OK";
    }
    const bool begins = request.to() == v1::JOB_CHECKPOINTING;
    if (begins ? !runs() : state != v1::JOB_CHECKPOINTING) return "FailedPrecondition";
    if (begins) checkpoint_until = request.for_ms() == 0 ? 0 : now + request.for_ms() * 1000;
    return become(begins ? v1::JOB_CHECKPOINTING : degraded ? v1::JOB_DEGRADED : v1::JOB_RUNNING, ""), "OK";
  }
  std::string set_param(const v1::SetParamRequest& request) {
    const auto it = params.find(request.name());
    const bool is_there = it != params.end() && it->second.second != "erased";
    if (request.has_expected_version() && request.expected_version() != (is_there ? it->second.first : 0)) return "Aborted";
    if (request.erase() && !is_there) return "NotFound";
    auto& [version, value] = params[request.name()];
    ++version;
    value = request.erase() ? "erased" : request.value();
    return "OK";
  }

  [[nodiscard]] std::string describe() const {
    if (!exists) return "none";
    std::string text = name_of(state) + "(" + cause + ") round " + std::to_string(round) + " attempt " + std::to_string(attempt) + " median " + std::to_string(median());
    for (const auto& [name, param] : params)
      if (param.second != "erased") text += " " + name + "=" + param.second + "@" + std::to_string(param.first);
    for (const auto& [rank, worker] : workers)
      text += " #" + std::to_string(rank) + ":" + std::to_string(worker.step) + (worker.behind ? "behind" : "") + "@" + std::to_string(worker.since);
    return text + " " + history;
  }
};

/// The same of the real job.
std::string describe(const JobFixture& f) {
  const Job* job = f.book->find("job");
  if (job == nullptr) return "none";
  v1::ListParamsResponse params;
  v1::WorkersResponse workers;
  EXPECT_TRUE(params.ParseFromString(job->params().take()) && workers.ParseFromString(job->workers().take()));
  std::string text = name_of(job->row().state()) + "(" + job->row().cause() + ") round " + std::to_string(job->row().round()) + " attempt " +
                     std::to_string(job->row().attempt()) + " median " + std::to_string(workers.median_step());
  for (const v1::Param& param : params.params()) text += " " + param.name() + "=" + param.value() + "@" + std::to_string(param.version());
  for (const v1::Worker& worker : workers.workers())
    text += " #" + std::to_string(worker.rank()) + ":" + std::to_string(worker.step()) + (worker.behind() ? "behind" : "") + "@" + std::to_string(worker.progressed_us());
  text += " ";
  const auto events = job->history({});
  for (const v1::JobEvent& event : events.events()) text += name_of(event.from()) + ">" + name_of(event.to()) + "(" + event.cause() + ") ";
  return text;
}

class Jobs {
 public:
  explicit Jobs(uint64_t seed) : random_(seed) { twin_.now = job_.now.us; }

  void step() {
    const auto time = Duration::millis(static_cast<int64_t>(random_.below(3000)));
    job_.pass(time);
    const std::string hang = twin_.pass(time);
    const auto hangs = job_.book->take_hangs();
    ASSERT_EQ(hangs.size(), hang.empty() ? 0u : 1u) << hang;
    for (const Job::Hang& one : hangs) ASSERT_TRUE(one.reason.starts_with(hang + ":")) << one.reason << " and not " << hang;
    act();
    ASSERT_EQ(describe(job_), twin_.describe());
    const auto deadlines = twin_.deadlines();
    const auto next = job_.book->next_deadline();
    ASSERT_EQ(next ? next->us : 0, deadlines.empty() ? 0 : *deadlines.begin());
    if (random_.chance(1, 8)) job_.restart();
    if (random_.chance(1, 30)) job_.change_version(static_cast<ClusterVersion>(random_.between(1, 3)));
  }

 private:
  template <class Request>
  void call(Kind kind, Request& request, std::string (Twin::*rule)(const Request&)) {
    request.set_job("job");
    const Answer answer = job_.apply(kind, request);
    const std::string got = answer.what == Answer::What::kWait ? "wait" : answer.status.is_ok() ? "OK" : answer.status.to_string();
    const std::string wanted = twin_.exists || kind == Kind::kSubmit ? (twin_.*rule)(request) : "NotFound";
    ASSERT_TRUE(got.starts_with(wanted)) << got << " and not " << wanted << " for " << request.ShortDebugString();
  }
  /// Mostly the present one; 0 while none is under way.
  uint64_t attempt() { return random_.chance(1, 10) ? random_.below(attempts_ + 2) : attempt_; }

  void act() {
    switch (random_.below(9)) {
      case 0: {
        v1::SubmitRequest request;
        request.set_keep_ms(static_cast<int64_t>(random_.between(1, 20'000)));
        if (random_.chance(1, 4)) request.set_data("{}");
        return call(Kind::kSubmit, request, &Twin::submit);
      }
      case 1: {
        v1::MoveRequest request;
        request.set_to(random_.chance(1, 5) ? v1::JOB_CANCELLED : random_.chance(1, 2) ? v1::JOB_CHECKPOINTING : v1::JOB_RUNNING);
        request.set_for_ms(static_cast<int64_t>(random_.below(3) * 2000));
        return call(Kind::kMoveJob, request, &Twin::move);
      }
      case 2: {
        v1::SetParamRequest request;
        request.set_name("p" + std::to_string(random_.below(3)));
        if (random_.chance(1, 4)) request.set_erase(true);
        else request.set_value(std::string(random_.below(20), 'v'));
        if (random_.chance(1, 3)) request.set_expected_version(random_.below(5));
        return call(Kind::kSetParam, request, &Twin::set_param);
      }
      case 3:
      case 4: {
        auto request = JobFixture::barrier_request("p" + std::to_string(random_.below(5)), random_.chance(1, 20) ? 2 : 3, static_cast<int64_t>(random_.below(3) * 2000), attempt(),
                                                   "b" + std::to_string(random_.below(3)));
        return call(Kind::kBarrier, request, &Twin::arrive);
      }
      case 5:
        return follow();
      default: {
        v1::ReportRequest request;
        request.set_attempt(attempt());
        request.mutable_worker()->set_rank(static_cast<uint32_t>(random_.below(5)));
        request.mutable_worker()->set_node("n");
        request.mutable_worker()->set_step(static_cast<int64_t>(random_.below(12)));
        return call(Kind::kReport, request, &Twin::report);
      }
    }
  }
  /// The run goes on to its next round, breaks, or is closed.
  void follow() {
    const bool runs = attempt_ == 0 && random_.chance(3, 4);
    attempt_ = runs ? ++attempts_ : 0;
    v1::Run run;
    run.set_id("job");
    run.set_state(runs ? v1::RUNNING : random_.chance(1, 3) ? v1::CLOSED : v1::FORMING);
    run.set_last_round(attempts_);
    run.set_attempt(attempt_);
    run.set_succeeded(random_.chance(1, 2));
    if (random_.chance(1, 2)) run.set_cause("cause " + std::to_string(random_.below(3)));
    run.mutable_config()->set_max_nodes(4);
    run.mutable_config()->set_join_timeout_ms(random_.chance(1, 2) ? 5000 : 1);
    run.mutable_config()->set_hang_ms(static_cast<int64_t>(random_.below(3) * 4000));
    run.mutable_config()->set_straggler_steps(static_cast<int64_t>(random_.below(3) * 3));
    const auto seats = static_cast<uint32_t>(random_.between(3, 4));
    job_.touched.clear();
    job_.book->follow(run, seats, {job_.now, job_.now.us, 1}, job_.touched);
    twin_.follow(run, seats);
  }

  Random random_;
  JobFixture job_;
  Twin twin_;
  uint64_t attempt_ = 0, attempts_ = 0;
};

TEST(JobModel, AJobIsWhatItsRulesSayAlsoAfterRestarts) {
  const char* one = std::getenv("RALLY_SEED");
  const uint64_t first = one != nullptr ? std::strtoull(one, nullptr, 10) : 1, last = one != nullptr ? first : 300;
  for (uint64_t seed = first; seed <= last && !testing::Test::HasFailure(); ++seed) {
    SCOPED_TRACE("RALLY_SEED=" + std::to_string(seed));
    Jobs jobs(seed);
    for (int i = 0; i < 200 && !testing::Test::HasFailure(); ++i) jobs.step();
  }
}

}  // namespace
}  // namespace rallypoint::rendezvous
