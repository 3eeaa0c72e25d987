#include "rendezvous/job/job.h"

#include <algorithm>

#include "raft/base/byte_order.h"
#include "raft/base/reason.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/run/run_book.h"

namespace rallypoint::rendezvous {
namespace {

constexpr int64_t kKeepDefaultMs = int64_t{7} * 24 * 3600 * 1000;
/// The end of a job's time in the queue is rounded up to this, so that few uses rewrite its row.
constexpr int64_t kQueueStepUs = int64_t{3600} * 1'000'000;

/// Row of a job's own things: names have no zero in them.
std::string part_key(char table, std::string_view job) {
  std::string key{'j', table};
  key += job;
  key.push_back('\0');
  return key;
}
std::string event_key(std::string_view job, uint64_t number) {
  std::string key = part_key('e', job);
  append_big_endian<uint64_t>(key, number);
  return key;
}

/// What the run's state is for the job, unless that has a word of its own.
v1::JobState state_of(const v1::Run& run, bool degraded) {
  switch (run.state()) {
    case v1::RUNNING: return degraded ? v1::JOB_DEGRADED : v1::JOB_RUNNING;
    case v1::CLOSED: return run.succeeded() ? v1::JOB_SUCCEEDED : v1::JOB_FAILED;
    default: return run.last_round() == 0 ? v1::JOB_FORMING : v1::JOB_RESTARTING;
  }
}

}  // namespace

bool is_final(v1::JobState state) { return state == v1::JOB_SUCCEEDED || state == v1::JOB_FAILED || state == v1::JOB_CANCELLED; }
std::string name_of(v1::JobState state) {
  const std::string name = v1::JobState_Name(state);
  return name.starts_with("JOB_") ? name.substr(4) : name;
}

std::string Job::row_key(std::string_view job) { return "jj" + std::string(job); }
std::string Job::param_key(std::string_view job, std::string_view name) { return part_key('p', job) + std::string(name); }
std::string Job::barrier_key(std::string_view job, std::string_view name) { return JobBarriers::row_key(job, name); }

Job::Job(v1::Job row, World& world) : row_(std::move(row)), world_(world), barriers_(row_.id(), world.rows), rounds_(row_, world.rows, world.version),
      diagnosis_(row_, world.rows, world.touched), counts_(row_, world.rows), samples_(row_, world.rows, world.touched) {
  if (row_.keep_ms() == 0) row_.set_keep_ms(kKeepDefaultMs);
}

void Job::write() {
  world_.rows.put(row_key(row_.id()), row_.SerializeAsString());
  world_.touched->push_back(row_key(row_.id()));
}

void Job::keep(v1::JobEvent event) {
  if (events_.empty() || event.from() != event.to() || event.round() != events_.back().round()) state_since_wall_us_ = event.wall_us();
  if (event.from() == v1::JOB_CHECKPOINTING) excused_until_us_ = event.at_us();
  events_.push_back(std::move(event));
}

void Job::become(v1::JobState state, const std::string& cause, const std::string& culprit, const Moment& moment) {
  v1::JobEvent event;
  event.set_number(row_.events() + 1);
  event.set_from(row_.state());
  event.set_to(state);
  event.set_cause(cause);
  event.set_culprit(culprit);
  event.set_round(row_.round());
  event.set_attempt(row_.attempt());
  event.set_at_us(moment.now.us);
  event.set_wall_us(moment.wall_us);
  world_.rows.put(event_key(row_.id(), event.number()), event.SerializeAsString());
  if (events_.size() >= JobLimits::kEventsMax) {
    world_.rows.erase(event_key(row_.id(), events_[1].number()));
    events_.erase(events_.begin() + 1);
  }
  RecentJobEvents& recent = world_.recent;
  if (recent.events.size() == RecentJobEvents::kKeptMax) recent.events.pop_front();
  recent.events.emplace_back(row_.id(), event);
  ++recent.count;
  keep(std::move(event));

  if (row_.state() == v1::JOB_CHECKPOINTING) row_.set_hang_from_us(moment.now.us);
  row_.set_state(state);
  row_.set_cause(cause);
  row_.set_culprit(culprit);
  row_.set_events(row_.events() + 1);
  row_.set_changed_wall_us(moment.wall_us);
  row_.set_ended_us(is_final(state) ? moment.now.us : 0);
  row_.set_forgotten_us(is_final(state) ? moment.now.us + row_.keep_ms() * 1000 : 0);
  if (state != v1::JOB_QUEUED) row_.clear_queued_until_us();
  follow_time(moment);
  if (is_final(state)) {
    measure_workers();
    rounds_.end_job(moment);
  }
  write();
}

void Job::queued(const Moment& moment) {
  row_.set_created_wall_us(moment.wall_us);
  become(v1::JOB_QUEUED, {}, {}, moment);
}

void Job::extend_queue_time(const Moment& moment) {
  if (queue_deadline() == 0) return;
  const int64_t until_us = ((moment.now + JobLimits::kQueuedFor).us / kQueueStepUs + 1) * kQueueStepUs;
  if (until_us == row_.queued_until_us()) return;
  row_.set_queued_until_us(until_us);
  write();
}

int64_t Job::queue_deadline() const {
  if (world_.version < since::kQueueDeadlines || row_.state() != v1::JOB_QUEUED) return 0;
  return std::max<int64_t>(row_.queued_until_us(), 1);
}

void Job::expire_queued(const Moment& moment) {
  if (row_.queued_until_us() == 0) return extend_queue_time(moment);
  become(v1::JOB_FAILED, "expired in the queue: no agent joined it, and no client wrote to it for 30 days", {}, moment);
  end_attempt();
}

/// Records the root cause of the job's round. The event that reveals it may also start the next round or close the run.
void Job::follow_cause(const v1::Run& run, const Moment& moment) {
  if (run.ended_round() == 0 || run.ended_round() != row_.round()) return;
  if (row_.state() == v1::JOB_RESTARTING) {
    if (run.ended_cause() == row_.cause()) return;
    if (v1::JobEvent& earlier = events_.back(); !earlier.culprit().empty() && earlier.culprit() != run.ended_culprit()) {
      earlier.set_cause("a consequence of the next event: " + earlier.cause());
      earlier.clear_culprit();
      world_.rows.put(event_key(row_.id(), earlier.number()), earlier.SerializeAsString());
    }
  } else if (row_.attempt() == 0 || run.state() != v1::RUNNING || (run.ended_culprit().empty() && world_.version < since::kVerdicts)) {
    return;
  }
  row_.set_attempt(0);
  become(v1::JOB_RESTARTING, run.ended_cause(), run.ended_culprit(), moment);
}

void Job::follow_time(const Moment& moment) {
  if (world_.version < since::kCountedSteps) return;
  rounds_.follow_clock(moment);
  if (const Run* its_run = run()) rounds_.note_announced_pause(is_paused(*its_run), moment);
}

const Run* Job::recorded_run(const Moment& moment) {
  follow_time(moment);
  const Run* recorded = world_.version >= since::kRoundRecords ? run() : nullptr;
  if (recorded != nullptr && rounds_.adopt_running_round(*recorded, moment)) {
    const Progress::Steps steps = progress_.steps();
    rounds_.note_step(steps.median, steps.median_since_us);
  }
  return recorded;
}

void Job::resume(v1::JobState state, const Moment& moment) {
  v1::JobEvent& loss = events_.back();
  loss.clear_culprit();
  world_.rows.put(event_key(row_.id(), loss.number()), loss.SerializeAsString());
  // No client would end the checkpoint of a planned save, which the interruption has called off.
  const bool may_be_planned = run() != nullptr && run()->row().save().phase() == v1::SaveState::CALLED_OFF;
  if (loss.from() == v1::JOB_CHECKPOINTING && row_.checkpoint_until_us() > moment.now.us && !may_be_planned) state = v1::JOB_CHECKPOINTING;
  row_.set_attempt(row_.interrupted_attempt());
  row_.clear_interrupted_attempt();
  count_workers();
  // The workers were frozen, which is no hang.
  row_.set_hang_from_us(moment.now.us);
  rounds_.resume_round();
  if (world_.version >= since::kKeptHangs) diagnosis_.drop_present_round();
  become(state, "all agents are back with their workers, so the round goes on", {}, moment);
}

void Job::follow(const v1::Run& run, uint32_t seats, const Moment& moment) {
  const bool degraded = run.state() == v1::RUNNING && seats < run.config().max_nodes();
  v1::JobState state = state_of(run, degraded);
  if (is_interrupted(run.attempt())) resume(state, moment);
  if (const Run* recorded = recorded_run(moment)) rounds_.follow(*recorded, moment);
  if (row_.created_wall_us() == 0) row_.set_created_wall_us(moment.wall_us);
  const bool new_round = run.state() == v1::RUNNING && run.last_round() != row_.round();
  const bool new_attempt = run.attempt() != row_.attempt();
  const bool same_interruption = run.interrupted_attempt() == row_.interrupted_attempt();
  row_.set_interrupted_attempt(run.interrupted_attempt());
  if (new_attempt || !same_interruption) end_attempt();
  follow_cause(run, moment);
  const bool same_numbers = run.attempt() == row_.attempt() && run.last_round() == row_.round() && degraded == row_.degraded() &&
                            run.config().hang_ms() == row_.hang_ms() && run.config().straggler_steps() == row_.straggler_steps();
  if (run.config().hang_ms() != row_.hang_ms()) row_.set_hang_from_us(moment.now.us);
  row_.set_hang_ms(run.config().hang_ms());
  row_.set_straggler_steps(run.config().straggler_steps());
  row_.set_round(run.last_round());
  row_.set_attempt(run.attempt());
  if (new_attempt) count_workers();
  row_.set_degraded(degraded);
  // What a worker said holds for its round; what ended the job first holds for good, until the run is open again.
  if (row_.state() == v1::JOB_CHECKPOINTING && run.state() == v1::RUNNING && !new_round) state = v1::JOB_CHECKPOINTING;
  if (is_final(row_.state()) && run.state() == v1::CLOSED) state = row_.state();
  if (is_final(row_.state()) && state == v1::JOB_RESTARTING) state = v1::JOB_FORMING;
  if (row_.state() == v1::JOB_FORMING && state == v1::JOB_RESTARTING) state = v1::JOB_FORMING;  // opened again
  std::string cause = state == v1::JOB_RESTARTING || is_final(state) ? run.cause() : std::string();
  // An agent that comes late, after the others have finished, opens the run again and finds nobody: that undoes nothing.
  if (is_final(row_.state()) && !is_final(state)) {
    const bool is_late = moment.now.us - row_.ended_us() <= run.config().join_timeout_ms() * 1000;  // later it is another launch
    row_.set_succeeded_round(row_.state() == v1::JOB_SUCCEEDED && is_late ? run.last_round() : 0);
  }
  if (state == v1::JOB_FAILED && !is_final(row_.state()) && row_.succeeded_round() != 0 && row_.succeeded_round() == run.last_round()) {
    state = v1::JOB_SUCCEEDED;
    cause = "it had; its run was opened again, but no round came about: " + cause;
  }
  const bool found_out = state == v1::JOB_RESTARTING && state == row_.state() && cause != row_.cause();  // why the round broke
  if (state != row_.state() || new_round || found_out) {
    become(state, cause, cause.empty() ? std::string() : run.culprit(), moment);
  } else if (!same_numbers || !same_interruption) {
    write();
  }
}

Status Job::submit(const v1::SubmitRequest& request, const Moment& moment) {
  if (is_final(row_.state())) {
    const bool has_no_run = world_.version >= since::kJobsOfAllRuns && world_.runs != nullptr && world_.runs->find(row_.id()) == nullptr;
    return Status::already_exists("job '" + row_.id() + "' has ended (" + name_of(row_.state()) + "); " +
                                  (has_no_run ? "start its agents" : "reopen its run") + ", or choose another id");
  }
  if (!row_.data().empty() && row_.data() != request.data())
    return Status::already_exists("job '" + row_.id() + "' exists with other data; choose another id");
  row_.set_data(request.data());
  if (request.keep_ms() != 0) row_.set_keep_ms(request.keep_ms());
  row_.set_changed_wall_us(moment.wall_us);
  write();
  return Status::ok();
}

Status Job::move(const v1::MoveRequest& request, const Moment& moment) {
  const auto refused = [&](const std::string& why) {
    return Status::failed_precondition("job '" + row_.id() + "' is " + name_of(row_.state()) + " and can't become " + name_of(request.to()) + ": " + why);
  };
  const v1::JobState now = row_.state();
  switch (request.to()) {
    case v1::JOB_CANCELLED:
      if (now == v1::JOB_CANCELLED) return Status::ok();  // asked for again
      if (is_final(now)) return refused("it has ended");
      recorded_run(moment);
      become(v1::JOB_CANCELLED, request.cause().empty() ? "cancelled" : request.cause(), request.culprit(), moment);
      end_attempt();
      return Status::ok();
    case v1::JOB_CHECKPOINTING:
      if (now != v1::JOB_RUNNING && now != v1::JOB_DEGRADED) return refused("only what runs writes a checkpoint");
      row_.set_checkpoint_until_us(request.for_ms() == 0 ? 0 : moment.now.us + request.for_ms() * 1000);
      become(v1::JOB_CHECKPOINTING, request.cause(), request.culprit(), moment);
      return Status::ok();
    case v1::JOB_RUNNING:
      if (row_.interrupted_attempt() != 0) {
        row_.clear_checkpoint_until_us();  // so that the job does not resume in its checkpoint
        write();
        return Status::ok();
      }
      if (now != v1::JOB_CHECKPOINTING) return refused("that follows the run");
      if (const Run* saving = run(); saving != nullptr && saving->row().save().phase() == v1::SaveState::SAVING)
        return refused("its planned save has not ended");
      become(row_.degraded() ? v1::JOB_DEGRADED : v1::JOB_RUNNING, request.cause(), request.culprit(), moment);
      return Status::ok();
    default: return refused("only CANCELLED, CHECKPOINTING and RUNNING can be asked for; the others follow the run");
  }
}

Result<v1::ParamResponse> Job::apply(const v1::SetParamRequest& request, const Moment&) {
  const auto it = params_.find(request.name());
  const bool there = it != params_.end() && !it->second->erased();
  const uint64_t version = it == params_.end() ? 0 : it->second->version();
  if (request.has_expected_version() && request.expected_version() != (there ? version : 0))
    return Status(Code::kAborted, "parameter '" + request.name() + "' of job '" + row_.id() + "' " +
                                      (there ? "has version " + std::to_string(version) : "is not there") + ", not " +
                                      (request.expected_version() == 0 ? "missing" : "version " + std::to_string(request.expected_version())));
  if (request.erase() && !there) return Status::not_found("job '" + row_.id() + "' has no parameter '" + request.name() + "'");
  const size_t old_bytes = it == params_.end() ? 0 : it->second->value().size();
  if (it == params_.end() && params_.size() >= JobLimits::kParamsMax)
    return Status::resource_exhausted("job '" + row_.id() + "' has " + std::to_string(params_.size()) + " parameters, which is the most");
  if (params_bytes_ - old_bytes + request.value().size() > JobLimits::kParamsBytesMax)
    return Status::resource_exhausted("the parameters of job '" + row_.id() + "' would be more than " + std::to_string(JobLimits::kParamsBytesMax) + " bytes");
  v1::Param& param = edit_row(params_[request.name()]);
  param.set_job(row_.id());
  param.set_name(request.name());
  param.set_value(request.erase() ? std::string() : request.value());
  param.set_version(version + 1);
  param.set_erased(request.erase());
  params_bytes_ += param.value().size() - old_bytes;
  const std::string key = param_key(row_.id(), param.name());
  world_.rows.put(key, param.SerializeAsString());
  world_.touched->push_back(key);
  v1::ParamResponse response;
  *response.mutable_param() = param;
  return response;
}

Status Job::check_attempt(uint64_t attempt) const {
  if (is_final(row_.state())) return Status::failed_precondition("job '" + row_.id() + "' has ended: " + name_of(row_.state()) + (row_.cause().empty() ? "" : ", " + row_.cause()));
  if (attempt == row_.attempt() || is_interrupted(attempt)) return Status::ok();
  return Status::failed_precondition("attempt " + std::to_string(attempt) + " of job '" + row_.id() + "' " +
                                     (row_.attempt() == 0 ? "is over, or has never begun: none is under way"
                                      : attempt < row_.attempt() ? "is over: attempt " + std::to_string(row_.attempt()) + " is under way"
                                                                 : "has not begun: attempt " + std::to_string(row_.attempt()) + " is under way"))
      .with_reason(row_.attempt() == 0 || attempt < row_.attempt() ? Reason::kAttemptOver : Reason::kNone);
}

int64_t Job::hang_deadline() const {
  if (row_.hang_ms() == 0 || (row_.state() != v1::JOB_RUNNING && row_.state() != v1::JOB_DEGRADED)) return 0;
  const auto stalled = progress_.longest_stalled();
  return stalled ? std::max(stalled->since_us, row_.hang_from_us()) + row_.hang_ms() * 1000 : 0;
}

int64_t Job::checkpoint_deadline() const { return row_.state() == v1::JOB_CHECKPOINTING ? row_.checkpoint_until_us() : 0; }

void Job::excuse(int64_t until_us) {
  row_.set_hang_from_us(until_us);
  write();
}

Status Job::arrive(const v1::BarrierRequest& request, const Moment& moment) {
  RALLY_RETURN_IF_ERROR(check_attempt(request.attempt()));
  return barriers_.arrive(request, moment, *world_.touched);
}

std::optional<Job::Hang> Job::expire(const Moment& moment) {
  barriers_.expire(moment, *world_.touched);
  if (const int64_t ends = checkpoint_deadline(); ends != 0 && ends <= moment.now.us)
    become(row_.degraded() ? v1::JOB_DEGRADED : v1::JOB_RUNNING, "the checkpoint took longer than was said", {}, moment);
  if (const Run* run = diagnosed_run()) {
    follow_samples(*run, moment);
    return follow_inquiry(*run, moment);
  }
  const auto is_hang_due = [&] { return hang_deadline() != 0 && hang_deadline() <= moment.now.us; };
  if (!is_hang_due()) return std::nullopt;
  // One pass here covers all nodes that have finished; a pass for each of them would take quadratic time.
  for (auto& [rank, worker] : workers_) mark_if_finished(worker);
  if (!is_hang_due()) return std::nullopt;
  // It is told once in hang_ms, should nobody act on it.
  row_.set_hang_from_us(moment.now.us);
  write();
  const uint32_t rank = progress_.culprit(moment.now.us - row_.hang_ms() * 1000).value_or(progress_.longest_stalled()->rank);
  const v1::Worker& worker = *workers_.at(rank);
  const std::string reason = "rank " + std::to_string(rank) + " hangs: no step for " + seconds_text(moment.now.us - worker.progressed_us()) + "; it is at step " +
                             std::to_string(worker.step()) + ", the median at " + std::to_string(progress_.median());
  return Hang{row_.id(), worker.node(), reason, row_.round()};
}

bool Job::must_be_kept() const {
  const Run* its_run = row_.ended_us() != 0 ? run() : nullptr;
  return its_run != nullptr && its_run->must_be_kept();
}

int64_t Job::next_deadline() const {
  int64_t next = forget_deadline();
  const Run* run = diagnosed_run();
  for (const int64_t at : {run != nullptr ? earliest_set({inquiry_deadline(*run), samples_.next_deadline()}) : hang_deadline(), checkpoint_deadline(),
                           barriers_.next_deadline()})
    if (at != 0 && (next == 0 || at < next)) next = at;
  return next;
}

/// Barriers are the attempt's. What its workers said last is kept: it is what people look for afterwards.
void Job::end_attempt() {
  if (row_.interrupted_attempt() == 0) barriers_.clear(*world_.touched);
  samples_.clear();
  const Run* ended = run();
  const bool has_failed = ended != nullptr && (ended->row().ended_hung() || !ended->row().ended_reporter().empty());
  const v1::Diagnosis* hang = diagnosis_.suspicion();
  const bool was_wait_for_lost_node = ended != nullptr && ended->row().ended_kind() == v1::RoundEnd::NODE_LOST && hang != nullptr && !has_heard_all(*hang);
  // A time limit or a person ends most hangs, and the stacks are read afterwards.
  diagnosis_.end_attempt(/*keep=*/has_failed || (world_.version >= since::kKeptHangs && !was_wait_for_lost_node));
}

uint64_t Job::ended_bytes() const {
  if (!is_final(row_.state())) return 0;
  uint64_t bytes = counted_bytes(row_) + workers_bytes_ + params_bytes_ + barriers_.bytes() + rounds_.bytes() + diagnosis_.bytes() + counts_.bytes();
  for (const auto& [name, param] : params_) bytes += name.size();
  for (const v1::JobEvent& event : events_) bytes += event.culprit().size() + counted_cause_bytes(event);
  return bytes + (events_.size() + params_.size()) * (kSmallRowBytes + row_.id().size());
}

void Job::forget() {
  row_.clear_interrupted_attempt();
  end_attempt();
  rounds_.clear();
  diagnosis_.clear();
  counts_.clear();
  for (const v1::JobEvent& event : events_) world_.rows.erase(event_key(row_.id(), event.number()));
  for (const auto& [name, param] : params_) {
    world_.rows.erase(param_key(row_.id(), name));
    world_.touched->push_back(param_key(row_.id(), name));
  }
  erase_workers();
  world_.rows.erase(row_key(row_.id()));
  world_.touched->push_back(row_key(row_.id()));
}

// ---- answers ------------------------------------------------------------------------------------------------

const v1::Param* Job::find_param(const std::string& name) const {
  const auto it = params_.find(name);
  return it == params_.end() ? nullptr : it->second.get();
}

Listing Job::params() const {
  Listing listing;
  for (const auto& [name, param] : params_)
    if (!param->erased()) listing.add(param, name.size() + param->value().size());
  return listing;
}

Answer Job::ask_barrier(const v1::BarrierRequest& request) const {
  if (Status status = check_attempt(request.attempt()); !status.is_ok()) return Answer::failed(std::move(status));
  Answer answer = barriers_.ask(request);
  if (answer.what == Answer::What::kWait) answer.keys.push_back(row_key(row_.id()));
  return answer;
}

// ---- rows ---------------------------------------------------------------------------------------------------

void Job::load(v1::JobEvent event) { keep(std::move(event)); }
void Job::load(v1::Param param) {
  params_bytes_ += param.value().size();
  v1::Param& row = edit_row(params_[param.name()]);
  row = std::move(param);
}
bool Job::load_party(const std::string& barrier, const std::string& party) { return barriers_.load_party(barrier, party); }
bool Job::load(v1::BarrierState row) { return barriers_.load(std::move(row)); }
bool Job::loaded() {
  if (!barriers_.finish_load(world_.version) || !diagnosis_.finish_load(run()) || !samples_.fits(run())) return false;
  if (is_final(row_.state())) measure_workers();
  remember_steps();
  rounds_.finish_load(run());
  return events_.size() <= row_.events() && !events_.empty() && events_.back().number() == row_.events();
}
void Job::drop_newer_fields() {
  diagnosis_.drop_newer_fields(world_.version);
  if (world_.version < since::kSlowRanks) {
    samples_.clear();
    rounds_.drop_slow_ranks();
  }
  if (world_.version < since::kInterruptions && row_.interrupted_attempt() != 0) {
    Touched unused;
    barriers_.clear(unused);
    row_.clear_interrupted_attempt();
    world_.rows.put(row_key(row_.id()), row_.SerializeAsString());
  }
  if (world_.version < since::kCountedSteps) {
    rounds_.drop_version_6_fields();
    counts_.clear();
  }
  if (world_.version >= since::kRoundRecords) return;
  rounds_.clear();
  diagnosis_.clear();
  if (row_.queued_until_us() == 0) return;
  row_.clear_queued_until_us();
  world_.rows.put(row_key(row_.id()), row_.SerializeAsString());
}

}  // namespace rallypoint::rendezvous
