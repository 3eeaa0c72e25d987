// JobCounts: the optimizer steps that the agents of one job have counted (v1.Jobs/CountSteps), from cluster
// version 6 on.
//
// All ranks of a synchronous job make the same steps, so a few nodes are enough to follow the job. The first
// kNodesMax nodes that report in an attempt go on, and the others are told to stop. The step of the job is
// the highest that one of them has seen.
//
// Each report is a write. So the answers set a pace at which the whole cluster gets a fixed number per
// second. A slow pace loses nothing, because a report has the times of its steps, and an agent reports a
// pause at once.
//
// Pure; owned by Job. The row: rendezvous/job/job_book.h.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "rendezvous/job.pb.h"
#include "rendezvous/job/round_steps.h"
#include "rendezvous/rows.h"

namespace rallypoint::rendezvous {

class JobCounts {
 public:
  static constexpr int kNodesMax = 16;
  /// Of a request.
  static constexpr int kCountsMax = 64;
  static constexpr int kMarksMax = 64;
  static constexpr int64_t kCountMax = int64_t{1} << 53;
  using Workers = std::map<uint32_t, std::shared_ptr<v1::Worker>>;

  /// `job` is the row of the owner.
  JobCounts(const v1::Job& job, Rows& rows) : job_(job), rows_(rows) {}

  /// False if enough other nodes report in that attempt.
  [[nodiscard]] bool wants(const v1::CountStepsRequest& request) const;
  /// When the nodes of this job report next, if `nodes` report in the whole cluster. They report together.
  [[nodiscard]] int64_t next_report_us(uint64_t nodes, int64_t now_us) const;
  /// Keeps the report, and returns its marks as steps of the job. `steps_before` applies if it is the first
  /// of its attempt. Requires wants() and a mark.
  std::vector<TimedStep> add(const v1::CountStepsRequest& request, uint32_t first_rank, int64_t steps_before,
                             int64_t now_us, int64_t due_us);
  /// Deletes the row.
  void clear();
  void load(v1::CountedSteps row) { row_ = std::move(row); }

  [[nodiscard]] const v1::CountedSteps& row() const { return row_; }
  /// Up to when the steps are known. If the reports are overdue, that is `now_us`, so that silence is a
  /// stall.
  [[nodiscard]] int64_t known_until_us(int64_t now_us) const;
  /// True if a worker was seen to move at `since_us` or later.
  [[nodiscard]] bool is_busy(int64_t since_us) const;
  /// The job's step, when it came to it, and the number of workers that were counted.
  struct Newest {
    int64_t step = 0;
    int64_t at_us = 0;
    uint32_t workers = 0;
  };
  [[nodiscard]] Newest newest() const;
  /// The workers of the nodes whose counts are about as new as the job's step. Older ones would seem to lag.
  [[nodiscard]] Workers workers() const;
  /// See rendezvous/counted_bytes.h.
  [[nodiscard]] uint64_t bytes() const;

 private:
  [[nodiscard]] std::string key() const { return "jc" + job_.id() + '\0'; }

  const v1::Job& job_;
  Rows& rows_;
  v1::CountedSteps row_;
};

}  // namespace rallypoint::rendezvous
