#include "server/training/state/rally_state.h"

#include <algorithm>

namespace rallypoint::server {

using rendezvous::Answer;
using rendezvous::Kind;
using rendezvous::Part;

namespace {

/// Sets StoreRequest.keep. A field that is appended to an encoded message becomes part of it.
std::string with_keep(std::string request) {
  v1::StoreRequest field;
  field.set_keep(true);
  field.AppendToString(&request);
  return request;
}

}  // namespace

RallyState::RallyState(const rendezvous::JobBook::Limits& job_limits) : jobs_(runs_, job_limits) {
  runs_.set_suspicions([this](std::string_view run) { return jobs_.suspected_verdict(run); });
  runs_.set_step_check([this](std::string_view run) {
    const rendezvous::Job* job = jobs_.find(run);
    return job == nullptr ? 0 : job->rounds_without_step();
  });
}

Part* RallyState::part_of(Kind kind) const {
  const size_t hundred = static_cast<size_t>(kind) / rendezvous::kKindsPerPart;
  return hundred < parts_.size() ? parts_[hundred] : nullptr;
}

void RallyState::set_version(ClusterVersion version) {
  for (Part* part : parts_)
    if (part != nullptr) part->set_version(version);
}

Status RallyState::load(const storage::EngineView& view) {
  for (Part* part : parts_)
    if (part != nullptr) RALLY_RETURN_IF_ERROR(part->load(view));
  // A downgrade ends the interrupted attempts.
  rendezvous::Touched unused;
  for (const auto& change : runs_.take_attempt_changes()) store_.end_attempt(change.run, change.attempt, unused);
  return Status::ok();
}

Answer RallyState::apply(const pb::RallyWrite& write, rendezvous::Moment moment,
                         rendezvous::Touched& touched) {
  if (write.compat_0_2() && moment.version >= since::kCompatWrites) moment.compat = Compat::k0_2;
  const auto kind = static_cast<Kind>(write.kind());
  Part* part = part_of(kind);
  if (part == nullptr)
    return Answer::failed(Status::unimplemented("a request of kind " + std::to_string(write.kind()) +
                                                " is of a later release"));
  const size_t first = touched.size();
  const bool adds_keep = write.keep() && kind == Kind::kStoreCall && moment.version >= since::kKeepForOldClients;
  Answer answer = adds_keep ? part->apply(kind, with_keep(write.request()), moment, touched)
                            : part->apply(kind, write.request(), moment, touched);
  if (kind == Kind::kMoveJob && answer.status.is_ok()) close_cancelled(write, moment, touched);
  if (const std::string run = store_.take_used_run(); !run.empty()) jobs_.store_used(run, moment, touched);
  follow_runs(moment, touched, first);
  RALLY_CHECK(answer.what != Answer::What::kLog, "in the log already, kind", write.kind());
  return answer;
}

Answer RallyState::ask(Kind kind, std::string_view request) const {
  if (kind == Kind::kListStores) return list_stores(request, [](std::string_view) { return true; });
  const Part* part = part_of(kind);
  if (part == nullptr)
    return Answer::failed(Status::unimplemented(
        "a request of kind " + std::to_string(static_cast<uint32_t>(kind)) + " is of a later release"));
  return part->ask(kind, request);
}

Answer RallyState::list_stores(std::string_view bytes,
                               const std::function<bool(std::string_view)>& is_visible) const {
  v1::ListStoresRequest request;
  if (!request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
    return Answer::failed(Status::invalid_argument("malformed ListStoresRequest"));
  v1::ListStoresResponse response = store_.list(request, is_visible);
  for (v1::StoreInfo& store : *response.mutable_stores())
    if (const rendezvous::Job* job = jobs_.find(store.run()))
      store.set_job_state(rendezvous::name_of(job->row().state()));
  return Answer::done(response.SerializeAsString());
}

void RallyState::advance(const rendezvous::Moment& moment, rendezvous::Touched& touched) {
  set_time(moment.now);
  const size_t first = touched.size();
  for (Part* part : parts_) {
    if (part == nullptr) continue;
    if (const auto deadline = part->next_deadline(); deadline && *deadline <= moment.now)
      part->advance(moment, touched);
  }
  fail_hanging(moment, touched);
  follow_runs(moment, touched, first);
}

void RallyState::drop_due(const rendezvous::Moment& moment, rendezvous::Touched& touched) {
  const size_t first = touched.size();
  jobs_.drop_due(moment, touched);
  runs_.drop_due(moment, touched);
  follow_runs(moment, touched, first);
}

void RallyState::follow_runs(const rendezvous::Moment& moment, rendezvous::Touched& touched, size_t first) {
  // A job that is in another state refuses the move, and then stays as it is.
  for (const v1::MoveRequest& move : runs_.take_job_moves()) jobs_.apply(Kind::kMoveJob, move.SerializeAsString(), moment, touched);
  for (const auto& change : runs_.take_attempt_changes()) {
    if (change.began)
      store_.begin_attempt(change.run, change.attempt, touched, moment.wall_us);
    else
      store_.end_attempt(change.run, change.attempt, touched);
  }
  std::string last;
  for (size_t i = first, end = touched.size(); i < end; ++i) {
    // "rr" run, "rm" run 0 node (rendezvous/run/run_book.h); a round's members follow each other.
    std::string_view name = touched[i];
    if (name.size() < 3 || name[0] != 'r') continue;
    name.remove_prefix(2);
    name = name.substr(0, name.find('\0'));
    if (name == last) continue;
    last = name;
    changed_runs_.push_back(last);
    const rendezvous::Run* run = runs_.find(last);
    if (run == nullptr) continue;
    const auto seats = run->round() != nullptr ? static_cast<uint32_t>(run->round()->seats_size()) : 0;
    jobs_.follow(run->row(), seats, moment, touched);
    if (run->row().state() != v1::CLOSED) store_.erase_leftovers(last);  // It is launched again.
  }
  for (const std::string& job : jobs_.take_ended()) {
    const rendezvous::Run* run = runs_.find(job);
    const bool is_for_0_2 = moment.compat <= Compat::k0_2 || (run != nullptr && run->row().compat_0_2());
    store_.end_job(ended_jobs_.emplace_back(job), moment.now, /*may_leave_keys=*/!is_for_0_2);
  }
  for (const std::string& job : jobs_.take_forgotten()) {
    runs_.forget(job, touched);
    store_.erase_leftovers(job);  // What was written since its end belongs to another program.
  }
  limit_leftovers();
}

void RallyState::limit_leftovers() {
  const auto has_leftovers = [this](std::string_view job) { return store_.has_leftovers(job); };
  while (store_.use().leftover_bytes > store_.leftover_bytes_max()) {
    const std::string_view job = jobs_.oldest_ended(&SpaceUse::leftover_bytes, store_.use().leftover_bytes, has_leftovers);
    if (job.empty()) return;
    store_.erase_leftovers(job);
  }
}

void RallyState::fail_hanging(const rendezvous::Moment& moment, rendezvous::Touched& touched) {
  for (const rendezvous::Job::Hang& hang : jobs_.take_hangs()) {
    if (hang.verdict) {
      runs_.hang(hang.job, hang.round, *hang.verdict, hang.reason, moment, touched);
      continue;
    }
    const rendezvous::Run* run = runs_.find(hang.job);
    if (run == nullptr) continue;
    int64_t promised = 0;
    for (const auto& [name, member] : run->nodes()) promised = std::max(promised, member.row.promise_until_us());
    if (promised > moment.now.us) {
      jobs_.excuse(hang.job, promised, touched);
      continue;
    }
    v1::FailRequest fail;
    fail.set_run(hang.job);
    fail.set_node(hang.node);
    fail.set_round(hang.round);
    fail.set_reason(hang.reason);
    runs_.apply(Kind::kFail, fail.SerializeAsString(), moment, touched);
  }
}

void RallyState::close_cancelled(const pb::RallyWrite& write, const rendezvous::Moment& moment,
                                 rendezvous::Touched& touched) {
  v1::MoveRequest move;
  if (!move.ParseFromString(write.request()) || move.to() != v1::JOB_CANCELLED) return;
  const rendezvous::Run* run = runs_.find(move.job());
  if (run == nullptr || run->row().state() == v1::CLOSED) return;
  v1::CloseRequest close;
  close.set_run(move.job());
  close.set_by("the job was cancelled");
  close.set_reason(move.cause());
  runs_.apply(Kind::kClose, close.SerializeAsString(), moment, touched);
}

std::optional<Instant> RallyState::next_deadline() const {
  std::optional<Instant> next;
  for (const Part* part : parts_) {
    if (part == nullptr) continue;
    if (const auto deadline = part->next_deadline()) next = next ? std::min(*next, *deadline) : *deadline;
  }
  return next;
}

void RallyState::collect_changes(storage::WriteBatch& batch) {
  for (Part* part : parts_)
    if (part != nullptr) part->collect_changes(batch);
}

uint64_t RallyState::digest() const {
  uint64_t sum = 0;
  for (const Part* part : parts_)
    if (part != &lighthouses_) sum = sum * 1000003 + (part != nullptr ? part->digest() : 0);
  return sum + lighthouses_.digest();  // It is 0 below cluster version 5, as in the releases that lack it.
}

}  // namespace rallypoint::server
