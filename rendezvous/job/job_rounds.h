// JobRounds: the records of a job's rounds (v1.RoundRecord), from cluster version 5 on.
//
// A record is opened when its round begins, follows the median step of the workers, and takes over the cause
// of the round's end until the next round begins. The nodes that came and went are in a row of their own,
// because the record is written at each step. The seats of the newest round and these differences give the
// nodes of every round.
//
// Pure; owned by Job. The rows: rendezvous/job/job_book.h.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "rendezvous/job/job_account.h"
#include "rendezvous/job/round_steps.h"
#include "rendezvous/job_status.pb.h"
#include "rendezvous/part.h"
#include "rendezvous/rows.h"

namespace rallypoint::rendezvous {

class Run;

class JobRounds {
 public:
  /// Beyond either limit the oldest record is dropped. The newest two always stay.
  static constexpr size_t kRecordsMax = 256;
  static constexpr uint64_t kBytesMax = 2 << 20;
  /// Causes and errors are cut to this.
  static constexpr size_t kTextBytesMax = 1024;

  struct Round {
    v1::RoundRecord record;
    v1::RoundNodes changes;
  };

  /// `job` is the row of the owner, which has not followed the run yet when follow() is called.
  JobRounds(const v1::Job& job, Rows& rows, const ClusterVersion& version)
      : job_(job), rows_(rows), version_(version) {}

  /// Opens a record for the job's running round if that began before cluster version 5. Returns true if so.
  bool adopt_running_round(const Run& run, const Moment& moment);
  /// Ends, corrects or opens a record after the run has changed.
  void follow(const Run& run, const Moment& moment);
  /// Takes back the end of the newest round, which goes on after an interruption.
  void resume_round();
  /// The median step of the running round is `step` since `at_us`. Steps below 1 are ignored.
  void note_step(int64_t step, int64_t at_us);
  /// The job has made these counted steps in the newest round, which may have ended. Older ones are ignored.
  void note_counted_steps(const std::vector<TimedStep>& steps, bool are_absolute);
  /// Cluster time stands still in an outage, but workers do not. So this moves the times of the launch back
  /// by the length of an outage. Call it before anything else that has a `moment`.
  void follow_clock(const Moment& moment);
  /// Whether the workers are in a pause that they have announced.
  void note_announced_pause(bool is_paused, const Moment& moment);
  /// The newest sample of the running round has this result.
  void note_slow_rank(const std::optional<v1::SlowRank>& slow);
  /// The job's row has just got a final state.
  void end_job(const Moment& moment);
  /// Deletes all records.
  void clear();
  void drop_version_6_fields();
  void drop_slow_ranks();

  /// Oldest first.
  [[nodiscard]] const std::vector<Round>& all() const { return rounds_; }
  /// Null if there is none.
  [[nodiscard]] const v1::RoundRecord* newest() const {
    return rounds_.empty() ? nullptr : &rounds_.back().record;
  }
  /// The seats of the newest record's round; may be null.
  [[nodiscard]] const v1::Round* seats() const { return seats_.get(); }
  /// What the end of each round in all() has cost.
  [[nodiscard]] std::vector<Lost> costs(const Present& present) const;
  /// The newest rounds of the launch that have failed and pass the test, up to the first that does not.
  /// Rounds with a planned end and a new step end the series too.
  struct Failures {
    uint32_t rounds = 0;
    const v1::RoundRecord* oldest = nullptr;
    const v1::RoundRecord* newest = nullptr;
    int64_t longest_us = 0;  ///< of the newest three
  };
  [[nodiscard]] Failures failures_in_a_row(bool (*test)(const v1::RoundRecord&)) const;
  /// See rendezvous/counted_bytes.h. O(1).
  [[nodiscard]] uint64_t bytes() const { return bytes_; }

  /// Records are loaded first, in order. These return false if the rows contradict each other.
  bool load(v1::RoundRecord record);
  bool load(uint64_t round, v1::RoundNodes changes);
  /// `run` may be null.
  void finish_load(const Run* run);

 private:
  void open(const Run& run, const Moment& moment);
  void follow_end(const v1::Run& run, const Moment& moment);
  void drop_oldest();
  void write(const v1::RoundRecord& record);
  [[nodiscard]] std::string key(char table, uint64_t round) const;

  const v1::Job& job_;
  Rows& rows_;
  const ClusterVersion& version_;
  std::vector<Round> rounds_;
  std::shared_ptr<const v1::Round> seats_;
  uint64_t bytes_ = 0;
};

}  // namespace rallypoint::rendezvous
