// RunVerdicts: which worker is at fault for the end of a round, from cluster version 5 on.
//
// The first worker to exit is often not the first that failed: a worker that raises may clean up for seconds,
// while the others lose their connections to it and exit. So each agent reports its node's failure before it
// rejoins, and a better report replaces the provisional cause (run_causes.cc). An agent says how long ago its
// worker failed, so the times are all cluster time. They are late by the time that the request took.
#include "rendezvous/run/run_verdicts.h"

#include <algorithm>
#include <utility>

#include "rendezvous/job/evidence.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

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
const v1::Seat* only_finished_seat(const NewestRound& newest, const v1::Round& round) {
  const auto has_finished = [&](const v1::Seat& seat) { return newest.has_finished(seat.node().name()); };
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

int64_t RunVerdicts::raised_time_us(const SeatInRound& place, const v1::FailRequest& request) const {
  return context_.now_us() -
         std::clamp<int64_t>(request.failure().age_us(), 0, context_.now_us() - place.round.began_us());
}

FailureFinding RunVerdicts::judge_failure(const SeatInRound& place, const v1::FailRequest& request) const {
  const v1::WorkerFailure& failure = request.failure();
  v1::Verdict verdict;
  std::string cause = failure_text(request);
  const v1::Verdict* suspicion =
      failure.is_consequence() ? context_.world().find_suspicion(row_.id()) : nullptr;
  const bool is_unexplained = failure.is_consequence() && (suspicion == nullptr || !names_node(*suspicion));
  if (!failure.is_consequence()) {
    verdict = verdict_on_failure(request, place.seat);
  } else if (const v1::Seat* seat = is_unexplained && context_.has(since::kEarlyExitVerdicts)
                                        ? only_finished_seat(round_, place.round)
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
  return {std::move(verdict), std::move(cause)};
}

void RunVerdicts::record_failure(const v1::FailRequest& request, int64_t raised_us, v1::Verdict verdict) {
  if (request.failure().is_consequence()) row_.set_ended_reporter(request.node());
  row_.set_ended_raised_us(raised_us);
  *row_.mutable_ended_verdict() = std::move(verdict);
}

void RunVerdicts::record_plain_failure() {
  if (context_.has(since::kVerdicts)) row_.set_ended_raised_us(context_.now_us());
}

void RunVerdicts::record_hang(const v1::Verdict& verdict) {
  row_.set_ended_hung(true);
  *row_.mutable_ended_verdict() = verdict;
}

void RunVerdicts::clear_verdict() {
  row_.clear_ended_hung();
  row_.clear_ended_reporter();
  row_.clear_ended_verdict();
  row_.clear_ended_raised_us();
}

const std::string& RunVerdicts::charged_node() const {
  const bool has_reporter = row_.ended_round() == row_.last_round() && !row_.ended_reporter().empty();
  return has_reporter ? row_.ended_reporter() : row_.culprit();
}

}  // namespace rallypoint::rendezvous
