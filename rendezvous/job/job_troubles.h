// What can be wrong with a job. Each value of v1.JobSummary.Trouble has one row in job_troubles.cc.
// Answers and metrics carry the row's status, tone and sentences, so a client can show a trouble that it does
// not know.
//
// Pure; nothing here is replicated.
#pragma once

#include <string>
#include <string_view>

#include "rendezvous/job/job_figures.h"

namespace rallypoint::rendezvous {

/// The order of a list multiplies a severity by 2^56.
inline constexpr int kTroubleSeverityMax = 127;

struct TroubleRow {
  using Detector = bool (&)(const Job&, const JobFigures&);
  using Why = std::string (&)(const Job&, const JobFigures&);
  using Predicate = std::string (*)(const v1::JobSummary&);

  /// Without a constructor, a row could leave out a column.
  constexpr TroubleRow(v1::JobSummary::Trouble trouble, int severity, std::string_view status,
                       v1::JobSummary::Tone tone, Detector applies, Why why, Predicate predicate)
      : trouble(trouble),
        severity(severity),
        status(status),
        tone(tone),
        applies(applies),
        why(why),
        predicate(predicate) {}

  v1::JobSummary::Trouble trouble;
  /// A job with a higher one comes first in lists, and keeps its time series longer. Rows may share one.
  int severity;
  std::string_view status;  ///< as in v1.JobSummary
  v1::JobSummary::Tone tone;
  /// It runs for each job of a list, so it must not visit all nodes. The job may have no run and no round.
  Detector applies;
  Why why;              ///< Gives v1.JobSummary.why. It is called only if the row applies.
  Predicate predicate;  ///< Gives the words that follow the job's id in its verdict.
};

/// Returns the most severe trouble that applies. All other fields of `figures` must be set.
[[nodiscard]] v1::JobSummary::Trouble find_trouble(const Job& job, const JobFigures& figures);
/// Null for NONE.
[[nodiscard]] const TroubleRow* trouble_row(v1::JobSummary::Trouble trouble);
/// 0 for NONE, and above 0 for each trouble of a job that has not ended.
[[nodiscard]] int trouble_severity(v1::JobSummary::Trouble trouble);
/// One word, also for a job without trouble; see v1.JobSummary.status.
[[nodiscard]] std::string status_of(const JobFigures& figures);
/// The slow rank of a round that has one, with its sentence.
[[nodiscard]] v1::SlowRank shown_slow_rank(const v1::RoundRecord& round);
/// The worker of JobFigures::troubled_rank; may be null.
[[nodiscard]] const v1::Worker* troubled_worker(const Job& job, const JobFigures& figures);

}  // namespace rallypoint::rendezvous
