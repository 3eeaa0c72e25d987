#include "rendezvous/job/job_book.h"

#include "raft/base/byte_order.h"
#include "raft/base/yield.h"
#include "rendezvous/dispatch.h"
#include "rendezvous/run/run_book.h"

namespace rallypoint::rendezvous {
namespace {

/// What one entry forgets and expires at most, apart from one larger job. Each takes a few milliseconds. These are replicated rules.
constexpr uint64_t kSliceBytes = 1 << 20;
constexpr size_t kSliceQueuedJobs = 256;

/// Moves the id from the time `from` to the time `to`; 0 = it is not in the index.
void move_in(std::set<std::pair<int64_t, std::string_view>>& index, std::string_view id, int64_t& from, int64_t to) {
  if (from == to) return;
  if (from != 0) index.erase({from, id});
  if (to != 0) index.emplace(to, id);
  from = to;
}

template <class Request>
bool parse(Request& request, std::string_view bytes) {
  return request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
}
constexpr const char* kMalformedJobRequest = "malformed request";
Answer malformed() { return Answer::failed(Status::invalid_argument(kMalformedJobRequest)); }

template <class Message>
Answer answer_of(const Message& message) {
  return Answer::done(message.SerializeAsString());
}
Answer answer_of(const Job& job) {
  v1::JobResponse response;
  *response.mutable_job() = job.row();
  return Answer::done(response.SerializeAsString());
}

/// Of "jX" job 0 rest: job and rest. False = there is no zero.
bool split(std::string_view key, std::string& job, std::string& rest) {
  key.remove_prefix(2);
  const size_t end = key.find('\0');
  if (end == std::string_view::npos) return false;
  job = key.substr(0, end);
  rest = key.substr(end + 1);
  return true;
}

}  // namespace

const Job* JobBook::find(std::string_view job) const {
  const auto it = jobs_.find(job);
  return it == jobs_.end() ? nullptr : it->second.job.get();
}

const v1::Verdict* JobBook::suspected_verdict(std::string_view job) const {
  const Job* found = find(job);
  const v1::Diagnosis* suspicion = found == nullptr ? nullptr : found->suspicion();
  return suspicion == nullptr ? nullptr : &suspicion->verdict();
}

std::vector<const Job*> JobBook::failed_since(int64_t since_us, size_t most) const {
  std::vector<const Job*> failed;
  for (auto it = failed_.rbegin(); it != failed_.rend() && it->first >= since_us && most-- != 0; ++it)
    failed.push_back(find(it->second));
  return failed;
}

Answer JobBook::none(std::string_view job) {
  return Answer::failed(Status::not_found("there is no job '" + std::string(job) + "': nobody has submitted it or joined its run, or it was forgotten after its end"));
}

Result<JobBook::Jobs::iterator> JobBook::find_or_add(const std::string& id, const Moment& moment, NewJob kind) {
  if (const auto it = jobs_.find(id); it != jobs_.end()) return it;
  // A closed run is forgotten with its job, so it must get one.
  const bool needs_room = kind != NewJob::kOfClosedRun || world_.version < since::kJobsOfAllRuns;
  if (needs_room && jobs_.size() - ended_.size() >= limits_.jobs_max)
    return Status::resource_exhausted("there are " + std::to_string(jobs_.size() - ended_.size()) + " jobs that have not ended; cancel those that are not needed any more");
  v1::Job row;
  row.set_id(id);
  const auto it = jobs_.emplace(id, Entry{std::make_unique<Job>(std::move(row), world_)}).first;
  not_ended_.insert(it->first);
  runs_without_job_.erase(id);
  if (kind == NewJob::kQueued) it->second.job->queued(moment);
  return it;
}

void JobBook::count_as(Entry& entry, v1::JobState state) {
  const v1::JobState before = std::exchange(entry.state, state);
  if (before == state) return;
  if (before != v1::JOB_STATE_UNSPECIFIED) --counts_.at(static_cast<size_t>(before));
  if (state != v1::JOB_STATE_UNSPECIFIED) ++counts_.at(static_cast<size_t>(state));
  ++state_changes_;
  if (is_final(before) || is_final(state)) ++ended_changes_;
}

void JobBook::changed(Jobs::iterator it) {
  Entry& entry = it->second;
  count_as(entry, entry.job->row().state());
  const std::string_view id = it->first;
  world_.counting_nodes -= std::exchange(entry.counting_nodes, entry.job->counting_nodes());
  world_.counting_nodes += entry.counting_nodes;
  move_in(deadlines_, id, entry.deadline, entry.job->next_deadline());
  if (entry.ended == 0 && entry.job->row().ended_us() != 0) just_ended_.emplace_back(id);
  move_in(ended_, id, entry.ended, entry.job->row().ended_us());
  move_in(failed_, id, entry.failed, entry.state == v1::JOB_FAILED ? entry.ended : 0);
  move_in(queued_, id, entry.queued, entry.job->queue_deadline());
  const uint64_t bytes = entry.job->ended_bytes();
  if (bytes != 0 && entry.bytes == 0) not_ended_.erase(id);
  if (bytes == 0 && entry.bytes != 0) not_ended_.insert(id);
  const SpaceUse before = entry.use();
  kept_ -= std::exchange(entry.must_be_kept, entry.job->must_be_kept()) ? 1U : 0U;
  kept_ += entry.must_be_kept ? 1U : 0U;
  ended_bytes_ += bytes - std::exchange(entry.bytes, bytes);
  open_bytes_ -= std::exchange(entry.open_bytes, bytes == 0 ? row_bytes(id) : 0);
  open_bytes_ += entry.open_bytes;
  report_use(id, entry.use() - before);
}

void JobBook::used(Jobs::iterator it, const Moment& moment) {
  it->second.job->extend_queue_time(moment);
  changed(it);
}

void JobBook::store_used(std::string_view job, const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  if (const auto it = jobs_.find(job); it != jobs_.end() && it->second.queued != 0) used(it, moment);
}

void JobBook::forget(Jobs::iterator it) {
  it->second.job->forget();
  count_as(it->second, v1::JOB_STATE_UNSPECIFIED);
  forgotten_.push_back(it->first);
  deadlines_.erase({it->second.deadline, it->first});
  ended_.erase({it->second.ended, it->first});
  kept_ -= it->second.must_be_kept ? 1U : 0U;
  failed_.erase({it->second.failed, it->first});
  queued_.erase({it->second.queued, it->first});
  not_ended_.erase(it->first);
  ended_bytes_ -= it->second.bytes;
  world_.counting_nodes -= it->second.counting_nodes;
  open_bytes_ -= it->second.open_bytes;
  report_use(it->first, SpaceUse() - it->second.use());
  jobs_.erase(it);
}

std::string_view JobBook::oldest_ended(int64_t SpaceUse::*amount, uint64_t total, const RunFilter& is_candidate) const {
  for (const RunFilter& is_chosen : {chooser_ ? chooser_(amount, static_cast<int64_t>(total)) : nullptr, RunFilter([](auto) { return true; })}) {
    if (!is_chosen) continue;
    for (const auto& [ended_us, id] : ended_) {
      yield_point();
      if (is_chosen(id) && is_candidate(id)) return id;
    }
  }
  return {};
}

JobBook::Jobs::iterator JobBook::next_to_forget(int64_t SpaceUse::*amount, uint64_t total) {
  return jobs_.find(oldest_ended(amount, total, [this](std::string_view id) { return !jobs_.find(id)->second.must_be_kept; }));
}

void JobBook::forget_surplus() {
  while (count_forgettable() > limits_.ended_max) forget(next_to_forget(&SpaceUse::ended_jobs, count_forgettable()));
}

uint64_t JobBook::ended_bytes() const { return ended_bytes_ + (world_.runs == nullptr ? 0 : world_.runs->closed_bytes()); }

bool JobBook::has_too_many_bytes(uint64_t freed) const {
  return world_.version >= since::kRetentionLimits && count_forgettable() > 1 && ended_bytes() - freed > limits_.ended_bytes_max;
}

void JobBook::forget_slice() {
  // The owner forgets the runs only after this call, so their bytes are still in ended_bytes().
  const auto run_bytes = [&](std::string_view id) { return world_.runs == nullptr ? 0 : world_.runs->closed_bytes(id); };
  uint64_t freed = 0;
  for (const std::string& id : forgotten_) freed += run_bytes(id);
  for (uint64_t work = 0; work < kSliceBytes;) {
    if (!runs_without_job_.empty()) {
      forgotten_.push_back(std::move(runs_without_job_.extract(runs_without_job_.begin()).value()));
    } else if (has_too_many_bytes(freed)) {
      const auto oldest = next_to_forget(&SpaceUse::ended_bytes, ended_bytes());
      work += oldest->second.bytes;
      forget(oldest);
    } else {
      return;
    }
    const uint64_t bytes = run_bytes(forgotten_.back());
    freed += bytes;
    work += bytes;
  }
}

void JobBook::follow(const v1::Run& run, uint32_t seats, const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  runs_without_job_.erase(run.id());  // It gets a job, or it is open again.
  auto found = find_or_add(run.id(), moment, run.state() == v1::CLOSED ? NewJob::kOfClosedRun : NewJob::kOfOpenRun);
  if (!found.is_ok()) return;  // more runs than jobs may be: the run goes on without
  (*found)->second.job->follow(run, seats, moment);
  changed(*found);
  forget_surplus();
}

Answer JobBook::write(const v1::SubmitRequest& request, const Moment& moment) {
  auto found = find_or_add(request.job(), moment, NewJob::kQueued);
  if (!found.is_ok()) return Answer::failed(found.status());
  Job& job = *(*found)->second.job;
  if (Status status = job.submit(request, moment); !status.is_ok()) return Answer::failed(std::move(status));
  used(*found, moment);
  return answer_of(job);
}

template <class Request>
Answer JobBook::write(const Request& request, const Moment& moment) {
  const auto it = jobs_.find(request.job());
  return it == jobs_.end() ? none(request.job()) : write_to(it, request, moment);
}

Answer JobBook::write_to(Jobs::iterator it, const v1::MoveRequest& request, const Moment& moment) {
  if (Status status = it->second.job->move(request, moment); !status.is_ok()) return Answer::failed(std::move(status));
  changed(it);
  const Answer answer = answer_of(*it->second.job);
  forget_surplus();
  return answer;
}

Answer JobBook::write_to(Jobs::iterator it, const v1::BarrierRequest& request, const Moment& moment) {
  if (Status status = it->second.job->arrive(request, moment); !status.is_ok()) return Answer::failed(std::move(status));
  used(it, moment);
  return it->second.job->ask_barrier(request);
}

Answer JobBook::write_to(Jobs::iterator it, const v1::EvidenceRequest& request, const Moment& moment) {
  Answer answer = it->second.job->take_evidence(request, moment);
  changed(it);
  return answer;
}

template <class Request>
Answer JobBook::write_to(Jobs::iterator it, const Request& request, const Moment& moment) {
  const auto response = it->second.job->apply(request, moment);
  if (!response.is_ok()) return Answer::failed(response.status());
  used(it, moment);
  return answer_of(*response);
}

Answer JobBook::apply(Kind kind, std::string_view bytes, const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  auto answer = dispatch<Handler::kJobs>(kind, bytes, world_.version, kMalformedJobRequest, [&]<class Row>(Row, const auto& request) {
    if constexpr (Row::kRow.logged == Logged::kNever) return ask(kind, bytes);  // a question that came through the log
    else return write(request, moment);
  });
  return answer ? std::move(*answer) : malformed();
}

Answer JobBook::ask(Kind kind, std::string_view bytes) const {
  const Overloads read_job{
      [&](const Job& job, const v1::ShowRequest&) { return show(job); },
      [](const Job& job, const v1::HistoryRequest& request) { return answer_of(job.history(request)); },
      [](const Job& job, const v1::GetParamRequest& request) { return get_param(job, request); },
      [](const Job& job, const v1::ListParamsRequest&) { return Answer::done(job.params().take()); },
      [](const Job& job, const v1::WorkersRequest&) { return Answer::done(job.workers().take()); },
      [](const Job& job, const v1::BarrierRequest& request) { return job.ask_barrier(request); },
      [](const Job& job, const v1::InquiryRequest& request) { return job.ask_inquiry(request); },
      [](const Job& job, const v1::EvidenceRequest& request) { return job.ask_evidence(request); },
      [](const Job& job, const v1::SampleRequest& request) { return job.ask_sample(request); }};
  const Overloads read{
      [&](auto, const v1::ListJobsRequest& request) { return list(request, [](std::string_view) { return true; }); },
      [&](auto, const v1::WaitJobRequest& request) { return wait(request); },
      [&]<class Row>(Row, const auto& request) {
        if constexpr (Row::kRow.is_only_applied()) {
          return Answer::log();
        } else {
          const Job* job = find(request.job());
          return job == nullptr ? none(request.job()) : read_job(*job, request);
        }
      }};
  auto answer = dispatch<Handler::kJobs>(kind, bytes, kNewestClusterVersion, kMalformedJobRequest, read);
  return answer ? std::move(*answer) : malformed();
}

Result<Listing> JobBook::list_rows(Kind kind, std::string_view bytes) const {
  const auto list = [&](auto request, Listing (Job::*rows)() const) -> Result<Listing> {
    if (!parse(request, bytes)) return malformed().status;
    RALLY_RETURN_IF_ERROR(validate(request));
    const Job* job = find(request.job());
    if (job == nullptr) return none(request.job()).status;
    return (job->*rows)();
  };
  return kind == Kind::kListParams ? list(v1::ListParamsRequest(), &Job::params) : list(v1::WorkersRequest(), &Job::workers);
}

v1::Job JobBook::view_of(const Job& job) const {
  v1::Job view = job.view();
  const Run* run = job.run();
  view.set_no_agents(run != nullptr && run->is_empty());
  return view;
}

Answer JobBook::show(const Job& job) const {
  v1::JobResponse response;
  *response.mutable_job() = view_of(job);
  return answer_of(response);
}

Answer JobBook::list(const v1::ListJobsRequest& request, const std::function<bool(std::string_view)>& is_visible) const {
  constexpr uint32_t kMost = 1000;
  const auto limit = static_cast<int>(request.limit() == 0 ? kMost : std::min(request.limit(), kMost));
  v1::ListJobsResponse response;
  const auto add = [&](const Job& job) {
    if (!is_visible(job.row().id())) return;
    if (response.jobs_size() == limit) response.set_more(true);
    else *response.add_jobs() = view_of(job);
  };
  if (request.running()) {
    for (auto it = not_ended_.upper_bound(request.after()); it != not_ended_.end() && !response.more(); ++it) add(*find(*it));
  } else {
    for (auto it = jobs_.upper_bound(request.after()); it != jobs_.end() && !response.more(); ++it) add(*it->second.job);
  }
  return answer_of(response);
}

Answer JobBook::wait(const v1::WaitJobRequest& request) const {
  const Job* job = find(request.job());
  const std::string key = Job::row_key(request.job());
  // Who waits for a job may well be there before it.
  if (job == nullptr) return request.seen() != 0 ? none(request.job()) : Answer::wait({key}, "job '" + request.job() + "', which does not exist yet");
  if (request.ended() ? is_final(job->row().state()) : job->row().events() > request.seen()) {
    v1::JobResponse response;
    *response.mutable_job() = job->view();
    return answer_of(response);
  }
  return Answer::wait({key}, "job '" + request.job() + "', which is " + name_of(job->row().state()));
}

Answer JobBook::get_param(const Job& job, const v1::GetParamRequest& request) {
  const v1::Param* param = job.find_param(request.name());
  v1::ParamResponse response;
  if (request.has_after_version()) {
    if (param == nullptr || param->version() <= request.after_version())
      return Answer::wait({Job::param_key(request.job(), request.name()), Job::row_key(request.job())}, "parameter '" + request.name() + "' of job '" + request.job() + "'");
  } else if (param == nullptr || param->erased()) {
    return Answer::failed(Status::not_found("job '" + request.job() + "' has no parameter '" + request.name() + "'"));
  }
  *response.mutable_param() = *param;
  return answer_of(response);
}

void JobBook::advance(const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  while (!deadlines_.empty() && deadlines_.begin()->first <= moment.now.us) {
    const auto it = jobs_.find(deadlines_.begin()->second);
    const int64_t forgotten = it->second.job->forget_deadline();
    if (forgotten != 0 && forgotten <= moment.now.us) {
      forget(it);
      continue;
    }
    if (auto hang = it->second.job->expire(moment)) hangs_.push_back(std::move(*hang));
    changed(it);
    RALLY_CHECK(it->second.deadline == 0 || it->second.deadline > moment.now.us, "deadline", it->second.deadline, "now", moment.now.us);
  }
  for (size_t i = 0; i < kSliceQueuedJobs && !queued_.empty() && queued_.begin()->first <= moment.now.us; ++i) {
    const auto it = jobs_.find(queued_.begin()->second);
    it->second.job->expire_queued(moment);
    changed(it);
    forget_surplus();
  }
  forget_slice();
}

void JobBook::drop_due(const Moment& moment, Touched& touched) {
  world_.touched = &touched;
  while (!deadlines_.empty() && deadlines_.begin()->first <= moment.now.us) forget(jobs_.find(deadlines_.begin()->second));
}

void JobBook::excuse(std::string_view job, int64_t until_us, Touched& touched) {
  const auto it = jobs_.find(job);
  if (it == jobs_.end()) return;
  world_.touched = &touched;
  it->second.job->excuse(until_us);
  changed(it);
}

std::optional<Instant> JobBook::next_deadline() const {
  if (!runs_without_job_.empty() || has_too_many_bytes()) return Instant{1};  // at once
  const int64_t next = earliest_set({deadlines_.empty() ? 0 : deadlines_.begin()->first, queued_.empty() ? 0 : queued_.begin()->first});
  if (next == 0) return std::nullopt;
  return Instant{next};
}

Status JobBook::load(const storage::EngineView& view) {
  if (!can_change_in_place(std::exchange(world_.version, version_), version_)) RALLY_RETURN_IF_ERROR(read_rows(view));
  for (auto it = jobs_.begin(); it != jobs_.end(); ++it) {
    yield_point();
    it->second.job->drop_newer_fields();
    changed(it);
  }
  just_ended_.clear();  // They had ended before.
  ++ended_changes_;     // A downgrade removes their records.
  runs_without_job_.clear();
  if (version_ < since::kJobsOfAllRuns || world_.runs == nullptr) return Status::ok();
  for (const auto& [id, run] : world_.runs->runs())
    if (!run.is_open && !run.run->must_be_kept() && !jobs_.contains(id)) runs_without_job_.insert(id);
  return Status::ok();
}

Status JobBook::read_rows(const storage::EngineView& view) {
  jobs_.clear();
  rows_.clear();
  rows_.set_version(version_);
  deadlines_.clear();
  ended_.clear();
  kept_ = 0;
  failed_.clear();
  queued_.clear();
  not_ended_.clear();
  ended_bytes_ = open_bytes_ = world_.counting_nodes = 0;
  counts_ = {};
  // Of each table in turn, jobs first; a barrier's parties lie before it.
  std::string id, rest, damage;
  const auto scan = [&](const char* table, const auto& take) {
    const std::string from = table;
    std::string to = from;
    ++to.back();
    return view.scan(from, to, [&](std::string_view key, std::string_view value) {
      yield_point();
      const auto job = from != "jj" && split(key, id, rest) ? jobs_.find(id) : jobs_.end();
      if ((from != "jj" && job == jobs_.end()) || !take(job, key, value)) return damage = "a row of table " + from + " of the jobs is malformed", false;
      rows_.loaded(key, value);
      return true;
    });
  };
  const auto of = [&]<class Row>(Row row, Job& job, std::string_view value) {
    if (!parse(row, value)) return false;
    job.load(std::move(row));
    return true;
  };
  RALLY_RETURN_IF_ERROR(scan("jj", [&](auto, std::string_view key, std::string_view value) {
    v1::Job row;
    if (!parse(row, value) || row.id() != key.substr(2) || !v1::JobState_IsValid(row.state())) return false;
    jobs_.emplace(row.id(), Entry{std::make_unique<Job>(row, world_)});
    return true;
  }));
  RALLY_RETURN_IF_ERROR(scan("je", [&](auto it, auto, std::string_view value) { return of(v1::JobEvent(), *it->second.job, value); }));
  RALLY_RETURN_IF_ERROR(scan("jp", [&](auto it, auto, std::string_view value) { return of(v1::Param(), *it->second.job, value); }));
  RALLY_RETURN_IF_ERROR(scan("jw", [&](auto it, auto, std::string_view value) { return of(v1::Worker(), *it->second.job, value); }));
  RALLY_RETURN_IF_ERROR(scan("ja", [&](auto it, auto, auto) {
    const size_t end = rest.find('\0');
    return end != std::string::npos && it->second.job->load_party(rest.substr(0, end), rest.substr(end + 1));
  }));
  RALLY_RETURN_IF_ERROR(scan("jb", [&](auto it, auto, std::string_view value) {
    v1::BarrierState row;
    return parse(row, value) && it->second.job->load(std::move(row));
  }));
  RALLY_RETURN_IF_ERROR(scan("jr", [&](auto it, auto, std::string_view value) {
    v1::RoundRecord row;
    return parse(row, value) && it->second.job->load(std::move(row));
  }));
  RALLY_RETURN_IF_ERROR(scan("jn", [&](auto it, auto, std::string_view value) {
    v1::RoundNodes row;
    return rest.size() == 8 && parse(row, value) && it->second.job->load(big_endian_at<uint64_t>(rest), std::move(row));
  }));
  RALLY_RETURN_IF_ERROR(scan("ji", [&](auto it, auto, std::string_view value) { return of(v1::InquiryState(), *it->second.job, value); }));
  RALLY_RETURN_IF_ERROR(scan("jd", [&](auto it, auto, std::string_view value) { return of(v1::Diagnosis(), *it->second.job, value); }));
  RALLY_RETURN_IF_ERROR(scan("jc", [&](auto it, auto, std::string_view value) { return of(v1::CountedSteps(), *it->second.job, value); }));
  RALLY_RETURN_IF_ERROR(scan("jv", [&](auto it, auto, std::string_view value) {
    v1::NodeEvidence row;
    if (rest.size() != 8 || !parse(row, value)) return false;
    it->second.job->load(static_cast<uint32_t>(big_endian_at<uint64_t>(rest)), std::move(row));
    return true;
  }));
  RALLY_RETURN_IF_ERROR(scan("js", [&](auto it, auto, std::string_view value) { return of(v1::SampleState(), *it->second.job, value); }));
  RALLY_RETURN_IF_ERROR(scan("jt", [&](auto it, auto, std::string_view value) {
    v1::NodeTimes row;
    if (rest.size() != 4 || !parse(row, value)) return false;
    it->second.job->load(big_endian_at<uint32_t>(rest), std::move(row));
    return true;
  }));
  if (!damage.empty()) return Status::data_loss(damage);
  for (auto it = jobs_.begin(); it != jobs_.end(); ++it) {
    if (!it->second.job->loaded()) return Status::data_loss("the rows of job '" + it->first + "' do not fit together");
    not_ended_.insert(it->first);  // until changed() has seen it
  }
  return Status::ok();
}

}  // namespace rallypoint::rendezvous
