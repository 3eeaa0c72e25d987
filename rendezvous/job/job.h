// Job: the state of one run for people and programs that do not take part, with its cause and history; the parameters of the job,
// the newest report of each worker, barriers, and the records of its rounds.
//
//   QUEUED -> FORMING -> RUNNING | DEGRADED -> RESTARTING -> RUNNING ...     follows the run (follow)
//                          \ CHECKPOINTING /                                 asked for by a worker (move)
//   QUEUED -> FAILED                                                         unused for kQueuedFor (expire_queued)
//   any of these -> SUCCEEDED | FAILED (the run is closed) | CANCELLED (move); from there -> FORMING if the run is reopened
//
// Every change of the state is an event with a number, kept as long as the job. The first cause of an end is the root cause; later
// ones do not replace it.
//
// Pure; owned by JobBook, which keeps the rows.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "rendezvous/job.pb.h"
#include "rendezvous/job/job_barriers.h"
#include "rendezvous/job/job_counts.h"
#include "rendezvous/job/job_diagnosis.h"
#include "rendezvous/job/job_rounds.h"
#include "rendezvous/job/job_samples.h"
#include "rendezvous/job/listing.h"
#include "rendezvous/part.h"
#include "rendezvous/job/progress.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/rows.h"

namespace rallypoint::rendezvous {

class Run;
class RunBook;

[[nodiscard]] bool is_final(v1::JobState state);
/// "RUNNING"
[[nodiscard]] std::string name_of(v1::JobState state);

/// Bounds of one job; all of it is in the members' memory.
struct JobLimits {
  static constexpr size_t kIdBytesMax = 256;
  static constexpr size_t kTextBytesMax = 4096;        ///< a cause, a culprit, a name
  static constexpr int64_t kCheckpointMsMax = 24 * 3600 * 1000;
  static constexpr size_t kDataBytesMax = 64 << 10;    ///< of a job or a worker
  static constexpr size_t kParamBytesMax = 1 << 20;
  static constexpr size_t kParamsMax = 4096;
  static constexpr size_t kParamsBytesMax = 64 << 20;  ///< of all values of one job
  static constexpr size_t kEventsMax = 100'000;        ///< beyond, the oldest but the first go
  static constexpr uint32_t kRanksMax = 1 << 20;
  static constexpr size_t kBarriersMax = JobBarriers::kOpenMax;
  static constexpr uint32_t kPartiesMax = 1 << 20;
  /// A queued job fails after this time without use. Jobs of a batch system may wait for weeks.
  static constexpr Duration kQueuedFor = Duration::seconds(int64_t{30} * 24 * 3600);
};

/// The newest events of all jobs, for the member's log. They are not replicated.
struct RecentJobEvents {
  static constexpr size_t kKeptMax = 256;  ///< beyond, the oldest is dropped
  std::deque<std::pair<std::string, v1::JobEvent>> events;  ///< with the job's id
  uint64_t count = 0;                                       ///< of all that were ever added
};

class Job {
 public:
  /// What it shares with the others of its book.
  struct World {
    Rows& rows;
    Touched* touched = nullptr;
    const RunBook* runs = nullptr;  ///< null = jobs know of their runs only through follow()
    ClusterVersion version = ClusterVersion::k1;
    RecentJobEvents recent = {};
    uint64_t counting_nodes = 0;  ///< the sum of Job::counting_nodes()
  };
  Job(v1::Job row, World& world);
  Job(const Job&) = delete;
  Job& operator=(const Job&) = delete;

  // ---- events, out of the log ----
  /// The first event of a job that was submitted before its run exists.
  void queued(const Moment& moment);
  /// The run is so now; `seats` = nodes in its round.
  void follow(const v1::Run& run, uint32_t seats, const Moment& moment);
  Status submit(const v1::SubmitRequest& request, const Moment& moment);
  Status move(const v1::MoveRequest& request, const Moment& moment);
  /// The writes of rendezvous/methods.h that need nothing but an existing job.
  Result<v1::ParamResponse> apply(const v1::SetParamRequest& request, const Moment& moment);
  Result<v1::ReportResponse> apply(const v1::ReportRequest& request, const Moment& moment);
  Result<v1::CountStepsResponse> apply(const v1::CountStepsRequest& request, const Moment& moment);
  Result<v1::SampleResponse> apply(const v1::SampleRequest& request, const Moment& moment);
  /// OK = the party has arrived; ask_barrier() tells whether all have.
  Status arrive(const v1::BarrierRequest& request, const Moment& moment);
  /// A worker that has stopped making steps. It counts as a failure of its node (v1.Rendezvous/Fail).
  struct Hang {
    std::string job, node, reason;
    uint64_t round = 0;
    std::optional<v1::Verdict> verdict = {};  ///< since cluster version 5; `node` may then be empty
  };
  /// Answers with a v1.EvidenceResponse.
  Answer take_evidence(const v1::EvidenceRequest& request, const Moment& moment);
  /// Breaks barriers and ends checkpoints whose time is over, and finds a worker that hangs.
  std::optional<Hang> expire(const Moment& moment);
  /// A node has announced that it will be silent until then; no worker counts as hanging before hang_ms after that.
  void excuse(int64_t until_us);
  /// Of a barrier, of a worker that makes no step, or of the job itself once it has ended; 0 = none.
  [[nodiscard]] int64_t next_deadline() const;
  /// A client has written to the job. If it is queued, it stays so for another kQueuedFor.
  void extend_queue_time(const Moment& moment);
  /// When expire_queued() is due; 0 = never.
  [[nodiscard]] int64_t queue_deadline() const;
  /// Fails the job. A job that was queued before cluster version 5 first gets the whole kQueuedFor.
  void expire_queued(const Moment& moment);
  /// Deletes its rows and wakes the calls that wait for them.
  void forget();
  /// True if the job has ended, and Run::must_be_kept().
  [[nodiscard]] bool must_be_kept() const;
  /// When its keep_ms is over, in cluster time; 0 = it has not ended, or must be kept.
  [[nodiscard]] int64_t forget_deadline() const { return must_be_kept() ? 0 : row_.forgotten_us(); }

  // ---- answers ----
  [[nodiscard]] const v1::Job& row() const { return row_; }
  /// The row, with a straggler's present lag in place of the one in its event.
  [[nodiscard]] v1::Job view() const;
  /// Null if nobody has joined.
  [[nodiscard]] const Run* run() const;
  [[nodiscard]] const JobRounds& rounds() const { return rounds_; }
  [[nodiscard]] const JobBarriers& barriers() const { return barriers_; }
  /// Of the last hangs, oldest first.
  [[nodiscard]] const std::vector<v1::Diagnosis>& diagnoses() const { return diagnosis_.kept(); }
  /// Null unless a hang is suspected now.
  [[nodiscard]] const v1::Diagnosis* suspicion() const;
  /// True if no slow rank can be found in this attempt, because NCCL's timing is off.
  [[nodiscard]] bool lacks_durations() const { return samples_.lacks_durations(); }
  [[nodiscard]] const auto& params_by_name() const { return params_; }
  /// The last report of each rank, also from earlier attempts.
  [[nodiscard]] const auto& workers_by_rank() const { return workers_; }
  /// Of the present attempt.
  [[nodiscard]] const Progress& progress() const { return progress_; }
  /// Null unless the steps of the launch are counted ones.
  [[nodiscard]] const JobCounts* counts() const;
  /// The nodes that report counted steps now.
  [[nodiscard]] uint32_t counting_nodes() const;
  /// See RunWorld::count_rounds_without_step. The job may not have followed the end of that round yet.
  [[nodiscard]] uint32_t rounds_without_step() const;
  /// The attempt that steps() describes: the present one if it has reports, or else the last one that had.
  [[nodiscard]] uint64_t reported_attempt() const;
  [[nodiscard]] Progress::Steps steps() const;
  /// The rank of the slowest worker that is a straggler now.
  [[nodiscard]] std::optional<uint32_t> straggler() const;
  [[nodiscard]] size_t straggling_nodes() const { return stragglers_.size(); }
  /// Pauses of the workers up to this time were announced.
  [[nodiscard]] int64_t excused_until_us() const { return excused_until_us_; }
  /// When the state or the round last changed.
  [[nodiscard]] int64_t state_since_wall_us() const { return state_since_wall_us_; }
  [[nodiscard]] v1::HistoryResponse history(const v1::HistoryRequest& request) const;
  /// nullptr = never set.
  [[nodiscard]] const v1::Param* find_param(const std::string& name) const;
  [[nodiscard]] Listing params() const;   ///< a v1.ListParamsResponse
  [[nodiscard]] Listing workers() const;  ///< a v1.WorkersResponse
  [[nodiscard]] Answer ask_barrier(const v1::BarrierRequest& request) const;
  [[nodiscard]] Answer ask_inquiry(const v1::InquiryRequest& request) const;
  [[nodiscard]] Answer ask_evidence(const v1::EvidenceRequest& request) const;
  [[nodiscard]] Answer ask_sample(const v1::SampleRequest& request) const;
  /// Of all its rows (rendezvous/counted_bytes.h); 0 unless it has ended. O(parameters + barriers).
  [[nodiscard]] uint64_t ended_bytes() const;
  /// FailedPrecondition unless workers of that attempt may still speak.
  [[nodiscard]] Status check_attempt(uint64_t attempt) const;

  // ---- rows ----
  static std::string row_key(std::string_view job);
  static std::string param_key(std::string_view job, std::string_view name);
  static std::string barrier_key(std::string_view job, std::string_view name);
  void load(v1::JobEvent event);
  void load(v1::Param param);
  void load(v1::Worker worker);
  bool load_party(const std::string& barrier, const std::string& party);
  bool load(v1::BarrierState barrier);
  bool load(v1::RoundRecord record) { return rounds_.load(std::move(record)); }
  bool load(uint64_t round, v1::RoundNodes changes) { return rounds_.load(round, std::move(changes)); }
  void load(v1::InquiryState inquiry) { diagnosis_.load(std::move(inquiry)); }
  void load(uint32_t seat, v1::NodeEvidence evidence) { diagnosis_.load(seat, std::move(evidence)); }
  void load(v1::Diagnosis diagnosis) { diagnosis_.load(std::move(diagnosis)); }
  void load(v1::CountedSteps counts) { counts_.load(std::move(counts)); }
  void load(v1::SampleState state) { samples_.load(std::move(state)); }
  void load(uint32_t seat, v1::NodeTimes times) { samples_.load(seat, std::move(times)); }
  /// After all rows are loaded: whether they fit together.
  [[nodiscard]] bool loaded();
  /// Clears the fields that the cluster version in force does not have.
  void drop_newer_fields();

 private:
  void become(v1::JobState state, const std::string& cause, const std::string& culprit, const Moment& moment);
  void keep(v1::JobEvent event);
  void write();
  /// The run, if its rounds are recorded. Opens the record of a round that began before the upgrade.
  const Run* recorded_run(const Moment& moment);
  /// Tells the records of outages of the cluster, and of announced pauses.
  void follow_time(const Moment& moment);
  void end_attempt();
  [[nodiscard]] bool is_interrupted(uint64_t attempt) const { return attempt != 0 && attempt == row_.interrupted_attempt(); }
  /// The interrupted round goes on. `state` is what the run's state means for the job.
  void resume(v1::JobState state, const Moment& moment);
  void follow_cause(const v1::Run& run, const Moment& moment);
  void remember_steps();
  // job_workers.cc
  void write(const v1::Worker& worker);
  bool mark_if_finished(std::shared_ptr<v1::Worker>& worker);
  void count_workers();
  void measure_workers();
  void count(const v1::Worker& worker);
  void erase_workers();
  // job_stragglers.cc
  void note_stragglers(const Moment& moment);
  /// Adds `change` to the stragglers of the worker's node if it is one in the present attempt. Returns their new number.
  uint32_t count_straggler(const v1::Worker& worker, int change);
  void note_recovery(const v1::Worker& worker, const Moment& moment);
  /// When the longest stalled worker is taken to hang; 0 = never.
  [[nodiscard]] int64_t hang_deadline() const;
  [[nodiscard]] int64_t checkpoint_deadline() const;
  // job_hangs.cc
  /// The run, if the cluster version has diagnosis and the job's attempt is running.
  [[nodiscard]] const Run* diagnosed_run() const;
  [[nodiscard]] Result<const Run*> run_of_attempt(uint64_t attempt) const;
  /// True if the workers have announced a pause.
  [[nodiscard]] bool is_paused(const Run& run) const;
  /// True if the request would change something.
  [[nodiscard]] Result<bool> is_news(const v1::EvidenceRequest& request) const;
  [[nodiscard]] Answer evidence_answer(const Result<bool>& is_news) const;
  /// A worker has made a step.
  void dismiss_suspicion(const Moment& moment);
  /// When stall_ms ends a stall that began then; 0 = never.
  [[nodiscard]] int64_t stall_deadline(const Run& run, int64_t since_us) const;
  [[nodiscard]] int64_t refresh_deadline(const Run& run) const;
  /// It takes the place of hang_deadline() in next_deadline().
  [[nodiscard]] int64_t inquiry_deadline(const Run& run) const;
  bool is_step_overdue(const Run& run, const Moment& moment);
  std::optional<Hang> follow_inquiry(const Run& run, const Moment& moment);
  [[nodiscard]] StepEvidence step_evidence(const Run& run, const Moment& moment) const;
  std::optional<Hang> conclude_inquiry(const Run& run, bool is_overdue, const Moment& moment);
  // job_samples.cc
  [[nodiscard]] Result<bool> is_news(const v1::SampleRequest& request) const;
  void follow_samples(const Run& run, const Moment& moment);

  v1::Job row_;
  World& world_;
  std::deque<v1::JobEvent> events_;
  std::map<std::string, std::shared_ptr<v1::Param>> params_;  ///< shared with listings, like workers_
  size_t params_bytes_ = 0;
  std::map<uint32_t, std::shared_ptr<v1::Worker>> workers_;
  uint64_t workers_bytes_ = 0;  ///< valid once the job has ended, because its workers do not change then
  Progress progress_;  ///< of the attempt's
  /// How many workers of a node are behind in the present attempt; without zeros. A worker without a node counts as one.
  std::map<std::string, uint32_t> stragglers_;
  JobBarriers barriers_;
  JobRounds rounds_;
  JobDiagnosis diagnosis_;
  JobCounts counts_;
  JobSamples samples_;
  // These serve answers only.
  Progress::Steps earlier_steps_;  ///< of earlier_attempt_
  uint64_t earlier_attempt_ = 0;   ///< the newest in workers_ when the present attempt began
  int64_t state_since_wall_us_ = 0;
  int64_t excused_until_us_ = 0;
};

}  // namespace rallypoint::rendezvous
