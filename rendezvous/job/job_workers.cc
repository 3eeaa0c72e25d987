// Job: the last report of each rank, and its row.
#include "raft/base/byte_order.h"
#include "raft/base/wrapping.h"
#include "raft/base/yield.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/job/job.h"
#include "rendezvous/run/run_book.h"

namespace rallypoint::rendezvous {
namespace {

std::string worker_key(std::string_view job, uint32_t rank) {
  std::string key = "jw" + std::string(job) + '\0';
  append_big_endian<uint32_t>(key, rank);
  return key;
}

}  // namespace

Result<v1::ReportResponse> Job::apply(const v1::ReportRequest& request, const Moment& moment) {
  RALLY_RETURN_IF_ERROR(check_attempt(request.attempt()));
  if (is_interrupted(request.attempt())) return v1::ReportResponse();  // An error would end the worker.
  const uint32_t rank = request.worker().rank();
  const bool knows_numbers = moment.version >= since::kNumberedReports;
  if (const auto known = workers_.find(rank);
      knows_numbers && request.number() != 0 && known != workers_.end() &&
      known->second->attempt() == request.attempt() && known->second->reporter() == request.reporter() &&
      known->second->number() >= request.number())
    return v1::ReportResponse();
  const Progress::Worker* before = progress_.find(rank);
  const bool moved = before == nullptr || before->step != request.worker().step();
  const int64_t median = progress_.median();
  if (rounds_.newest() == nullptr) recorded_run(moment);
  if (moved) follow_time(moment);
  v1::Worker& worker = edit_row(workers_[rank]);
  const bool was_behind = before != nullptr && before->behind;
  count_straggler(worker, -1);
  worker = request.worker();
  if (knows_numbers) {
    worker.set_reporter(request.reporter());
    worker.set_number(request.number());
  }
  if (world_.version >= since::kFinishedWorkers) worker.clear_finished();
  worker.set_reported_us(moment.now.us);
  worker.set_attempt(request.attempt());
  worker.set_progressed_us(moved ? moment.now.us : before->since_us);
  // Caught up: half the distance, or one at the edge would be told of again and again.
  worker.set_behind(was_behind && wrapping_add(worker.step(), row_.straggler_steps() / 2) < median);
  progress_.report(rank, {worker.step(), worker.progressed_us(), worker.behind()});
  write(worker);
  rounds_.note_step(progress_.median(), moment.now.us);
  if (counts() == nullptr) counts_.clear();
  if (moved) dismiss_suspicion(moment);
  if (count_straggler(worker, 1) == 0 && was_behind) note_recovery(worker, moment);
  if (row_.straggler_steps() != 0) note_stragglers(moment);
  return v1::ReportResponse();
}

void Job::write(const v1::Worker& worker) {
  world_.rows.put(worker_key(row_.id(), worker.rank()), worker.SerializeAsString());
}

/// A worker whose node has finished makes no more steps. Returns true if this call has marked it.
bool Job::mark_if_finished(std::shared_ptr<v1::Worker>& worker) {
  if (world_.version < since::kFinishedWorkers || world_.runs == nullptr || worker->finished() ||
      worker->attempt() != row_.attempt())
    return false;
  const Run* run = world_.runs->find(row_.id());
  if (run == nullptr || !run->has_finished(worker->node())) return false;
  edit_row(worker).set_finished(true);
  count(*worker);
  write(*worker);
  return true;
}

/// Those of the present attempt, as after a restart: workers that reported while none was under way count
/// again when none is.
void Job::count_workers() {
  progress_.clear();
  stragglers_.clear();
  for (const auto& [rank, worker] : workers_) {
    count(*worker);
    count_straggler(*worker, 1);
  }
  remember_steps();
}
void Job::count(const v1::Worker& worker) {
  const bool finished = worker.finished() && world_.version >= since::kFinishedWorkers;
  if (worker.attempt() == row_.attempt())
    progress_.report(worker.rank(), {worker.step(), worker.progressed_us(), worker.behind(), finished});
}

void Job::measure_workers() {
  workers_bytes_ = 0;
  for (const auto& [rank, worker] : workers_)
    workers_bytes_ += kSmallRowBytes + row_.id().size() + worker->ByteSizeLong();
}

Listing Job::workers() const {
  v1::WorkersResponse rest;
  rest.set_median_step(progress_.median());
  Listing listing(rest.SerializeAsString());
  for (const auto& [rank, worker] : workers_)
    listing.add(worker, worker->node().size() + worker->data().size());
  return listing;
}

void Job::load(v1::Worker worker) {
  count(worker);
  count_straggler(worker, 1);
  v1::Worker& row = edit_row(workers_[worker.rank()]);
  row = std::move(worker);
}

void Job::erase_workers() {
  for (const auto& [rank, worker] : workers_) {
    yield_point();
    world_.rows.erase(worker_key(row_.id(), rank));
  }
}

}  // namespace rallypoint::rendezvous
