// Job: the workers that are behind the median. From cluster version 5 on, a node has one event when its first
// worker falls behind, and one when its last worker has caught up. Earlier versions write one event per rank.
#include "raft/base/wrapping.h"
#include "raft/base/yield.h"
#include "rendezvous/job/job.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

std::string straggler_name(const v1::Worker& worker) {
  return worker.node().empty() ? "rank " + std::to_string(worker.rank()) : "node " + worker.node();
}

std::string straggler_cause(const v1::Worker& worker, int64_t median) {
  return "rank " + std::to_string(worker.rank()) + " is " +
         std::to_string(wrapping_subtract(median, worker.step())) + " steps behind the median, " +
         std::to_string(median);
}

}  // namespace

uint32_t Job::count_straggler(const v1::Worker& worker, int change) {
  const bool counts = worker.behind() && worker.attempt() == row_.attempt();
  if (!counts && stragglers_.empty()) return 0;
  const auto it = stragglers_.try_emplace(straggler_name(worker), 0).first;
  if (counts) it->second += static_cast<uint32_t>(change);
  const uint32_t count = it->second;
  if (count == 0) stragglers_.erase(it);
  return count;
}

void Job::note_stragglers(const Moment& moment) {
  for (const uint32_t rank : progress_.stragglers(row_.straggler_steps())) {
    yield_point();  // One report can leave half of the workers behind.
    if (mark_if_finished(workers_.at(rank))) continue;
    v1::Worker& worker = edit_row(workers_.at(rank));
    worker.set_behind(true);
    progress_.report(rank, {worker.step(), worker.progressed_us(), true});
    write(worker);
    if (count_straggler(worker, 1) == 1 || world_.version < since::kStragglerEvents)
      become(row_.state(), straggler_cause(worker, progress_.median()), worker.node(), moment);
  }
}

void Job::note_recovery(const v1::Worker& worker, const Moment& moment) {
  if (world_.version >= since::kStragglerEvents)
    become(row_.state(), straggler_name(worker) + " has caught up", {}, moment);
}

std::optional<uint32_t> Job::straggler() const {
  if (stragglers_.empty() || row_.straggler_steps() == 0) return std::nullopt;
  const Run* const its_run = run();
  return progress_.slowest([&](uint32_t rank) {
    const v1::Worker& worker = *workers_.at(rank);
    return worker.behind() && (its_run == nullptr || !its_run->has_finished(worker.node()));
  });
}

v1::Job Job::view() const {
  v1::Job view = row_;
  const bool is_about_straggler = row_.attempt() != 0 && events_.back().from() == events_.back().to();
  if (!is_about_straggler) return view;
  view.clear_cause();
  view.clear_culprit();
  if (const auto rank = straggler()) {
    view.set_cause(straggler_cause(*workers_.at(*rank), progress_.median()));
    view.set_culprit(workers_.at(*rank)->node());
  }
  return view;
}

}  // namespace rallypoint::rendezvous
