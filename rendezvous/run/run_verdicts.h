// RunVerdicts: which worker is at fault for the end of a round. It turns the report of an agent into a
// verdict and a text. RunCauses decides whether that report counts. run_verdicts.cc has the rules.
//
// It alone writes these fields of v1::Run: ended_hung, ended_reporter, ended_verdict and ended_raised_us.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <string>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/run_context.h"

namespace rallypoint::rendezvous {

/// What the report of a failed worker shows.
struct FailureFinding {
  v1::Verdict verdict;
  std::string cause;  ///< of the round's end
};

/// The causes of a round that ends by a failed worker, and by a hang.
std::string failure_text(const v1::FailRequest& request);
std::string hang_text(const v1::Verdict& verdict, const std::string& reason);

class RunVerdicts {
 public:
  RunVerdicts(v1::Run& row, const RunContext& context, const NewestRound& round)
      : row_(row), context_(context), round_(round) {}

  /// When the reported failure began, in cluster time.
  [[nodiscard]] int64_t raised_time_us(const SeatInRound& place, const v1::FailRequest& request) const;
  /// Decides who is at fault, from a report that has `failure`. Call it before the round breaks.
  [[nodiscard]] FailureFinding judge_failure(const SeatInRound& place, const v1::FailRequest& request) const;
  /// Stores the verdict on a report, after its cause was recorded.
  void record_failure(const v1::FailRequest& request, int64_t raised_us, v1::Verdict verdict);
  /// The same for a report without `failure`, of which only the time is known.
  void record_plain_failure();
  /// The same for a hang.
  void record_hang(const v1::Verdict& verdict);
  /// Clears all four fields.
  void clear_verdict();
  /// The node whose agent waits for the final cause, because the failure may count against its restarts.
  [[nodiscard]] const std::string& charged_node() const;

 private:
  v1::Run& row_;
  const RunContext& context_;
  const NewestRound& round_;
};

}  // namespace rallypoint::rendezvous
