// Run: which worker is at fault for the end of a round, from cluster version 5 on.
//
// The first worker to exit is often not the first that failed: a worker that raises may clean up for seconds,
// while the others lose their connections to it and exit. So each agent reports its node's failure before it
// rejoins, and a better report replaces the provisional cause (run_causes.cc). An agent says how long ago its
// worker failed, so the times are all cluster time. They are late by the time that the request took.
#include <algorithm>
#include <string>

#include "rendezvous/job/evidence.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

/// Failures that are closer than this cannot be told apart, and the first report stays.
constexpr int64_t kRequestDelayUs = 50'000;
/// An agent may notice an exit this much later than other workers lose their connections to it.
constexpr int64_t kExitNoticedUs = 2'000'000;

std::string failure_text(const v1::FailRequest& request) {
  return "a worker on node " + request.node() + " failed" +
         (request.reason().empty() ? "" : ": " + request.reason());
}

std::string hang_text(const v1::Verdict& verdict, const std::string& reason) {
  const std::string why = (reason.empty() ? "" : reason + "; ") + verdict.text();
  if (!names_node(verdict)) return "the workers hang: " + why;
  const std::string who =
      verdict.has_rank() ? "rank " + std::to_string(verdict.rank()) + " hangs" : "its workers hang";
  return "a worker on node " + verdict.node() + " failed: " + who + ": " + why;
}

v1::Verdict verdict_on_failure(const v1::FailRequest& request, const v1::Seat& seat) {
  const v1::WorkerFailure& failure = request.failure();
  v1::Verdict verdict;
  verdict.set_kind(v1::Verdict::FAILED);
  verdict.set_node(request.node());
  if (failure.rank() >= seat.first_rank() &&
      failure.rank() - seat.first_rank() < seat.node().local_world_size())
    verdict.set_rank(failure.rank());
  verdict.set_location(shortened(failure.location(), kLocationBytesMax));
  verdict.set_text(
      (verdict.has_rank() ? "rank " + std::to_string(verdict.rank()) : "a worker") + " on node " +
      request.node() + (verdict.location().empty() ? "" : ", at " + verdict.location()) +
      (failure.has_exception() ? ": it was the first to raise an exception" : ": it was the first to exit"));
  return verdict;
}

/// The seat whose workers have all exited with 0, if there is exactly one.
const v1::Seat* only_finished_seat(const Run& run, const v1::Round& round) {
  const auto has_finished = [&](const v1::Seat& seat) { return run.has_finished(seat.node().name()); };
  if (std::ranges::count_if(round.seats(), has_finished) != 1) return nullptr;
  return &*std::ranges::find_if(round.seats(), has_finished);
}

std::string early_exit_text(const v1::Seat& seat) {
  const uint32_t first = seat.first_rank(), count = seat.node().local_world_size();
  return (count == 1 ? "rank " + std::to_string(first)
                     : "ranks " + std::to_string(first) + '-' + std::to_string(first + count - 1)) +
         " on node " + seat.node().name() + " exited with code 0 before the others had finished";
}

v1::Verdict verdict_on_early_exit(const v1::Seat& seat) {
  v1::Verdict verdict;
  verdict.set_kind(v1::Verdict::FAILED);
  verdict.set_node(seat.node().name());
  if (seat.node().local_world_size() == 1) verdict.set_rank(seat.first_rank());
  verdict.set_text(early_exit_text(seat));
  return verdict;
}

}  // namespace

void Run::clear_verdict() {
  row_.clear_ended_hung();
  row_.clear_ended_reporter();
  row_.clear_ended_verdict();
  row_.clear_ended_raised_us();
}

const std::string& Run::charged_node() const {
  const bool has_reporter = row_.ended_round() == row_.last_round() && !row_.ended_reporter().empty();
  return has_reporter ? row_.ended_reporter() : row_.culprit();
}

/// True if this failure explains the end of the broken round better than its present cause.
bool Run::is_better_cause(const v1::FailRequest& request, int64_t raised_us) const {
  if (row_.ended_round() != row_.last_round()) return false;
  if (row_.cause_doubt() == kAsked) return true;
  const v1::WorkerFailure& failure = request.failure();
  if (row_.cause_doubt() != kWorkerFailed || row_.ended_hung() || failure.is_consequence()) return false;
  if (row_.cause_final_us() == 0 && request.node() != charged_node()) return false;
  if (row_.ended_reporter().empty()) return raised_us + kRequestDelayUs < row_.ended_raised_us();
  // Python shows an exception only after all `finally` blocks, so its time may be known only roughly.
  return failure.has_exception() || raised_us <= row_.ended_raised_us() + kExitNoticedUs;
}

void Run::weigh_failure(NodeRecord& record, const SeatInRound& place, const v1::FailRequest& request) {
  const v1::WorkerFailure& failure = request.failure();
  const int64_t raised_us =
      now_us() - std::clamp<int64_t>(failure.age_us(), 0, now_us() - place.round.began_us());
  const bool breaks = row_.state() == v1::RUNNING;
  if (!breaks && !is_better_cause(request, raised_us)) return;

  v1::Verdict verdict;
  std::string cause = failure_text(request);
  const v1::Verdict* suspicion = failure.is_consequence() ? world_.find_suspicion(row_.id()) : nullptr;
  const bool is_unexplained = failure.is_consequence() && (suspicion == nullptr || !names_node(*suspicion));
  if (!failure.is_consequence()) {
    verdict = verdict_on_failure(request, place.seat);
  } else if (const v1::Seat* seat = is_unexplained && has(since::kEarlyExitVerdicts)
                                        ? only_finished_seat(*this, place.round)
                                        : nullptr) {
    verdict = verdict_on_early_exit(*seat);
    cause = verdict.text() + "; then " + cause;
  } else if (suspicion != nullptr) {
    // PyTorch's own timeout has ended a hang.
    verdict = *suspicion;
    cause = hang_text(verdict, "") + "; then " + cause;
  } else {
    verdict.set_text(
        "the culprit is unknown: the workers only report that another rank went away or was late");
    cause = "the culprit is unknown; as a consequence, " + cause;
  }

  if (breaks) {
    break_round(cause, verdict.node(), v1::RoundEnd::WORKER_FAILED);
    mark_cause_provisional(kWorkerFailed, record);
  } else {
    replace_cause(verdict.node(), cause, kWorkerFailed);
    if (names_node(verdict)) note_failure(record);
    record_end(v1::RoundEnd::WORKER_FAILED);
  }
  if (failure.is_consequence()) row_.set_ended_reporter(request.node());
  row_.set_ended_raised_us(raised_us);
  *row_.mutable_ended_verdict() = std::move(verdict);
}

void Run::end_hang(const v1::Verdict& verdict, const std::string& reason) {
  const auto seated =
      std::ranges::find(roster_, v1::SEATED, [](const auto& named) { return named.second.row.state(); });
  break_round(hang_text(verdict, reason), verdict.node(), v1::RoundEnd::WORKER_FAILED);
  mark_cause_provisional(kWorkerFailed, seated->second);
  row_.set_ended_hung(true);
  *row_.mutable_ended_verdict() = verdict;
}

}  // namespace rallypoint::rendezvous
