// JobSamples: the samples of the steps of a job's running attempt (v1.Jobs/Sample), from cluster version 8
// on. A worker stands still while its flight recorder is read, so the cluster asks all agents at once.
// Otherwise each of these short stalls would delay all ranks.
//
//          open()                end_collection()
//   OFF ---------> COLLECTING <---------------------> WAITING
//                                    open()
//
// It stays off until an agent offers samples, so other jobs have no deadline and no row.
//
// Pure; owned by Job, which judges each sample. The rows: rendezvous/job/job_book.h.
#pragma once

#include <cstdint>
#include <string>
#include <utility>

#include "rendezvous/job.pb.h"
#include "rendezvous/job/slow_rank.h"
#include "rendezvous/part.h"
#include "rendezvous/rows.h"

namespace rallypoint::rendezvous {

class Run;

class JobSamples {
 public:
  /// Of one node. Agents count the steps of no more workers.
  static constexpr int kRanksMax = 64;

  /// `job` is the row of the owner. `touched` is the owner's pointer, which changes with each entry.
  JobSamples(const v1::Job& job, Rows& rows, Touched* const& touched)
      : job_(job), rows_(rows), touched_(touched) {}

  // ---- Events. `nodes` are those of the running round.
  /// Asks all agents for a sample. Requires that none is being collected.
  void open(uint32_t nodes, Instant now);
  /// Requires wants().
  void add(uint32_t seat, v1::NodeTimes times, uint32_t nodes, Instant now);
  /// Returns what the agents have sent.
  TimesBySeat end_collection();
  void note_missing_durations();
  /// Deletes all rows.
  void clear();

  // ---- Answers
  /// Of the newest sample; 0 = it is off.
  [[nodiscard]] uint64_t number() const { return state_.number(); }
  [[nodiscard]] bool is_collecting() const { return state_.judge_us() != 0; }
  [[nodiscard]] bool wants(uint64_t number, uint32_t seat) const {
    return is_collecting() && number == state_.number() && !times_.contains(seat);
  }
  [[nodiscard]] bool lacks_durations() const { return state_.lacks_durations(); }
  /// When the collection ends, or else when the next one begins; 0 = never.
  [[nodiscard]] int64_t next_deadline() const {
    return is_collecting() ? state_.judge_us() : state_.next_us();
  }
  /// Held calls wait for this key.
  [[nodiscard]] std::string state_key() const { return "js" + job_.id() + '\0'; }

  // ---- Rows
  void load(v1::SampleState row) { state_ = std::move(row); }
  void load(uint32_t seat, v1::NodeTimes row) { times_[seat] = std::move(row); }
  /// `run` may be null. Returns false if the loaded rows contradict it.
  [[nodiscard]] bool fits(const Run* run) const;

 private:
  void write() { rows_.put(state_key(), state_.SerializeAsString()); }
  TimesBySeat take_times();
  [[nodiscard]] std::string times_key(uint32_t seat) const;

  const v1::Job& job_;
  Rows& rows_;
  Touched* const& touched_;
  v1::SampleState state_;
  TimesBySeat times_;  ///< empty unless a sample is being collected
};

}  // namespace rallypoint::rendezvous
