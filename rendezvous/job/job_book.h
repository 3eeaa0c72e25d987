// JobBook: all jobs of the cluster (v1.Jobs), as a part of the replicated state. It reads requests, finds the job and keeps the
// rows; what happens in a job is the job's own business (rendezvous/job/job.h). A job has the id of its run, and follows it.
//
// Rows (ids and names have no zero in them):
//   "jj" job                   v1.Job
//   "je" job 0 number:u64      v1.JobEvent
//   "jp" job 0 name            v1.Param
//   "jw" job 0 rank:u32        v1.Worker
//   "ja" job 0 barrier 0 party -
//   "jb" job 0 barrier         v1.BarrierState
//   "jr" job 0 round:u64       v1.RoundRecord; since cluster version 5, like the next
//   "jn" job 0 round:u64       v1.RoundNodes, unless it is empty
//   "ji" job 0                 v1.InquiryState of the running attempt; since cluster version 5, like the next two
//   "jv" job 0 group rank:u64  v1.NodeEvidence for the open inquiry
//   "jd" job 0 round:u64       v1.Diagnosis
//   "jc" job 0                 v1.CountedSteps; since cluster version 6
//   "js" job 0                 v1.SampleState of the running attempt; since cluster version 8, like the next
//   "jt" job 0 group rank:u32  v1.NodeTimes for the sample that is being collected
// Calls wait for the rows of jobs, parameters, barriers, inquiries and samples.
//
// An ended job is forgotten after keep_ms, or earlier, oldest first, when there are more than Limits::ended_max. From cluster
// version 5 on the oldest also go while ended jobs and closed runs exceed Limits::ended_bytes_max, and queued jobs expire. An older
// version can leave gigabytes of this work, so each entry does one slice of it, and next_deadline() is due until all is done.
// From version 8 on, none of this forgets a job whose run must be kept (Run::must_be_kept()). Such a job does not count for
// Limits::ended_max, so RunBook::kRunsMax bounds their number.
//
// Pure; owned by the state machine.
#pragma once

#include <array>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "rendezvous/job/job.h"
#include "rendezvous/part.h"

namespace rallypoint::rendezvous {

class JobBook final : public Part {
 public:
  struct Limits {
    size_t jobs_max = 100'000;   ///< that have not ended
    size_t ended_max = 20'000;   ///< beyond, the one that ended first is forgotten
    /// Likewise (rendezvous/counted_bytes.h). The job that ended last stays, however large, so that its agents learn of the end.
    uint64_t ended_bytes_max = 256 << 20;
  };
  JobBook() = default;
  explicit JobBook(const Limits& limits) : limits_(limits) {}
  /// Jobs look up in `runs` which nodes have finished or are gone. It must outlive the book.
  explicit JobBook(const RunBook& runs) { world_.runs = &runs; }
  JobBook(const RunBook& runs, const Limits& limits) : limits_(limits) { world_.runs = &runs; }

  /// Without a chooser, the oldest of all ended jobs is forgotten at a limit.
  void set_chooser(EndedJobChooser chooser) { chooser_ = std::move(chooser); }
  /// The run has changed; `seats` = nodes in its round. Makes its job if there is none.
  void follow(const v1::Run& run, uint32_t seats, const Moment& moment, Touched& touched);

  Status load(const storage::EngineView& view) override;
  Answer apply(Kind kind, std::string_view request, const Moment& moment, Touched& touched) override;
  [[nodiscard]] Answer ask(Kind kind, std::string_view request) const override;
  void advance(const Moment& moment, Touched& touched) override;
  /// In place of advance(), which can't process them: forgets the jobs that have a due deadline.
  void drop_due(const Moment& moment, Touched& touched);
  [[nodiscard]] std::optional<Instant> next_deadline() const override;
  void collect_changes(storage::WriteBatch& batch) override { rows_.collect_changes(batch); }
  [[nodiscard]] uint64_t digest() const override { return rows_.digest(); }

  /// Workers found to hang since the last call.
  std::vector<Job::Hang> take_hangs() { return std::exchange(hangs_, {}); }
  /// Jobs that were forgotten since the last call: their runs go with them.
  std::vector<std::string> take_forgotten() { return std::exchange(forgotten_, {}); }
  /// Jobs that ended since the last call. They may be forgotten already.
  std::vector<std::string> take_ended() { return std::exchange(just_ended_, {}); }
  /// The ended job that must give way because `amount` is at its limit (see EndedJobChooser): the oldest that passes the
  /// filter. Empty if there is none.
  [[nodiscard]] std::string_view oldest_ended(int64_t SpaceUse::*amount, uint64_t total, const RunFilter& is_candidate) const;
  /// A client has written to the worker store of the job, if there is such a job. See Job::extend_queue_time().
  void store_used(std::string_view job, const Moment& moment, Touched& touched);
  /// See Job::excuse().
  void excuse(std::string_view job, int64_t until_us, Touched& touched);
  /// Answers a v1.ListJobsRequest with the jobs whose ids pass the filter.
  [[nodiscard]] Answer list(const v1::ListJobsRequest& request, const std::function<bool(std::string_view)>& is_visible) const;
  /// Answers kListParams or kWorkers like ask(), but does not encode the response yet.
  [[nodiscard]] Result<Listing> list_rows(Kind kind, std::string_view request) const;
  [[nodiscard]] const Job* find(std::string_view job) const;
  /// The verdict on the hang that is suspected in the job; null = none is.
  [[nodiscard]] const v1::Verdict* suspected_verdict(std::string_view job) const;
  /// The last `most` jobs that have failed at `since_us` or later, newest first.
  [[nodiscard]] std::vector<const Job*> failed_since(int64_t since_us, size_t most) const;
  /// The answer for a job that find() does not know.
  static Answer none(std::string_view job);
  [[nodiscard]] size_t size() const { return jobs_.size(); }
  /// What counts against Limits::ended_bytes_max.
  [[nodiscard]] uint64_t ended_bytes() const;
  /// Of all rows of one job, as quotas count them.
  [[nodiscard]] uint64_t row_bytes(std::string_view job) const { return rows_.bytes_of(job); }
  [[nodiscard]] const Limits& limits() const { return limits_; }
  /// row_bytes() of the jobs that have not ended, without their runs.
  [[nodiscard]] uint64_t open_bytes() const { return open_bytes_; }
  /// The number of jobs in that state. O(1).
  [[nodiscard]] size_t count(v1::JobState state) const { return counts_.at(static_cast<size_t>(state)); }
  /// The ids of the jobs that have not ended.
  [[nodiscard]] const std::set<std::string_view>& unfinished() const { return not_ended_; }
  /// Grows when a job comes, goes or changes its state. The second counts this only for jobs that have or had ended.
  [[nodiscard]] uint64_t state_changes() const { return state_changes_; }
  [[nodiscard]] uint64_t ended_changes() const { return ended_changes_; }
  [[nodiscard]] const RecentJobEvents& recent_events() const { return world_.recent; }

  struct Entry {
    std::unique_ptr<Job> job;
    int64_t deadline = 0;  ///< its entry in deadlines_; 0 = none
    int64_t ended = 0;     ///< its entry in ended_; 0 = none
    int64_t failed = 0;    ///< its entry in failed_; 0 = none
    int64_t queued = 0;    ///< its entry in queued_; 0 = none
    uint64_t bytes = 0;    ///< its part of ended_bytes_
    uint64_t open_bytes = 0;  ///< its part of open_bytes_
    v1::JobState state = v1::JOB_STATE_UNSPECIFIED;  ///< its part of counts_
    bool must_be_kept = false;    ///< its part of kept_
    uint32_t counting_nodes = 0;  ///< its part of Job::World::counting_nodes
    [[nodiscard]] SpaceUse use() const {
      return {.bytes = static_cast<int64_t>(open_bytes), .jobs = open_bytes != 0 ? 1 : 0,
              .ended_jobs = bytes != 0 && !must_be_kept ? 1 : 0, .ended_bytes = static_cast<int64_t>(bytes)};
    }
  };
  using Jobs = std::map<std::string, Entry, std::less<>>;
  [[nodiscard]] const Jobs& all() const { return jobs_; }

 private:
  /// The views point to keys of jobs_.
  using ByTime = std::set<std::pair<int64_t, std::string_view>>;
  enum class NewJob : uint8_t { kQueued, kOfOpenRun, kOfClosedRun };

  Status read_rows(const storage::EngineView& view);
  Result<Jobs::iterator> find_or_add(const std::string& job, const Moment& moment, NewJob kind);
  Answer write(const v1::SubmitRequest& request, const Moment& moment);
  /// Looks the job up, for one of the four functions below.
  template <class Request>
  Answer write(const Request& request, const Moment& moment);
  Answer write_to(Jobs::iterator it, const v1::MoveRequest& request, const Moment& moment);
  Answer write_to(Jobs::iterator it, const v1::BarrierRequest& request, const Moment& moment);
  Answer write_to(Jobs::iterator it, const v1::EvidenceRequest& request, const Moment& moment);
  template <class Request>
  Answer write_to(Jobs::iterator it, const Request& request, const Moment& moment);
  void changed(Jobs::iterator it);
  void count_as(Entry& entry, v1::JobState state);
  /// A client has changed it.
  void used(Jobs::iterator it, const Moment& moment);
  void forget(Jobs::iterator it);
  /// The number of ended jobs that a limit may forget.
  [[nodiscard]] size_t count_forgettable() const { return ended_.size() - kept_; }
  /// There must be such a job.
  Jobs::iterator next_to_forget(int64_t SpaceUse::*amount, uint64_t total);
  /// The oldest ended ones, while there are too many.
  void forget_surplus();
  /// Forgets one slice of the runs without a job and of the jobs beyond Limits::ended_bytes_max.
  void forget_slice();
  /// `freed`: the bytes of runs that are about to be forgotten.
  [[nodiscard]] bool has_too_many_bytes(uint64_t freed = 0) const;
  /// The row of the job, and what only its run knows.
  [[nodiscard]] v1::Job view_of(const Job& job) const;
  [[nodiscard]] Answer show(const Job& job) const;
  [[nodiscard]] Answer wait(const v1::WaitJobRequest& request) const;
  [[nodiscard]] static Answer get_param(const Job& job, const v1::GetParamRequest& request);

  Limits limits_;
  EndedJobChooser chooser_;
  Rows rows_;
  Job::World world_{rows_};
  Jobs jobs_;
  std::vector<Job::Hang> hangs_;
  std::vector<std::string> forgotten_;
  std::vector<std::string> just_ended_;
  ByTime deadlines_;
  ByTime ended_;
  ByTime failed_;                        ///< a part of ended_
  ByTime queued_;                        ///< by Job::queue_deadline()
  std::set<std::string_view> not_ended_;
  size_t kept_ = 0;                      ///< the jobs in ended_ that must be kept
  uint64_t ended_bytes_ = 0;             ///< of jobs, without their runs
  uint64_t open_bytes_ = 0;
  std::array<size_t, v1::JobState_ARRAYSIZE> counts_{};
  uint64_t state_changes_ = 0;
  uint64_t ended_changes_ = 0;
  /// Closed runs that found no room for a job before cluster version 5. Empty in those versions.
  std::set<std::string> runs_without_job_;
};

}  // namespace rallypoint::rendezvous
