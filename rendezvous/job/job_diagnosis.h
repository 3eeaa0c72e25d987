// JobDiagnosis: the inquiry into a hang of a job's running round, and the diagnoses of its last hangs; from
// cluster version 5 on. The cluster asks all agents at once, so that their evidence is of one moment and is
// sent only once. rendezvous/DIAGNOSIS.md has the rules.
//
//            open()               judge()
//   CLOSED ---------> COLLECTING ---------> SUSPECTED
//     ^                  |   ^-----------------  |     open() again, or late evidence
//     +------------------+-----------------------+
//                     dismiss()
//
// Pure; owned by Job, which decides when a hang ends the round. The rows: rendezvous/job/job_book.h.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "rendezvous/job.pb.h"
#include "rendezvous/job/verdict.h"
#include "rendezvous/part.h"
#include "rendezvous/rows.h"

namespace rallypoint::rendezvous {

class Run;

/// If not, the workers may only have waited for a node that had fallen silent.
inline bool has_heard_all(const v1::Diagnosis& diagnosis) {
  return diagnosis.nodes_heard() == diagnosis.nodes();
}

class JobDiagnosis {
 public:
  /// Beyond this, the oldest diagnosis is dropped.
  static constexpr size_t kKeptMax = 4;
  /// Of the evidence of one inquiry. Further nodes count as if they had not answered.
  static constexpr uint64_t kEvidenceBytesMax = 64 << 20;

  /// `job` is the row of the owner. `touched` is the owner's pointer, which changes with each entry.
  JobDiagnosis(const v1::Job& job, Rows& rows, Touched* const& touched)
      : job_(job), rows_(rows), touched_(touched) {}

  // ---- Events. `run` is running.
  /// Asks all agents for new evidence. A suspicion stays until that is judged.
  void open(const Run& run, Instant now);
  /// Requires wants_evidence(). It replaces what the seat has sent before.
  void add_evidence(const Run& run, uint32_t seat, v1::NodeEvidence evidence, Instant now);
  /// Ends the collection.
  Judgement judge(const Run& run, const StepEvidence& steps, ClusterVersion version);
  /// After judge(): the workers stand still since `since_us`.
  void suspect(const Run& run, v1::Verdict verdict, int64_t since_us, Instant now, ClusterVersion version);
  /// Closes the inquiry. Agents cannot open another one for `pause_ms`, or longer in a large job.
  void dismiss(const Run& run, Instant now, int64_t pause_ms = 0);
  /// Lets agents open an inquiry again if it is time.
  void end_quiet_time(Instant now);
  /// Forgets the inquiry. With `keep`, its suspicion becomes the diagnosis of the round.
  void end_attempt(bool keep);
  /// Deletes the diagnosis of a round that goes on after an interruption. If it still hangs, agents say so.
  void drop_present_round();
  /// Deletes all rows.
  void clear();
  /// For a downgrade to cluster version 5.
  void drop_newer_fields(ClusterVersion version);

  // ---- Answers
  /// 0 = none is open.
  [[nodiscard]] uint64_t number() const { return state_.is_open() ? state_.number() : 0; }
  [[nodiscard]] bool is_collecting() const { return state_.judge_us() != 0; }
  [[nodiscard]] bool accepts_suspicion() const { return !state_.is_open() && state_.quiet_until_us() == 0; }
  [[nodiscard]] bool wants_evidence(uint32_t seat, size_t bytes) const;
  [[nodiscard]] bool has_evidence(uint32_t seat) const { return evidence_.contains(seat); }
  [[nodiscard]] int64_t suspect_after_ms(const Run& run) const;
  /// How long an agent waits before it repeats its suspicion.
  [[nodiscard]] static int64_t retry_ms(const Run& run);
  /// 0 = no evidence is being collected.
  [[nodiscard]] int64_t judge_us() const { return state_.judge_us(); }
  [[nodiscard]] int64_t quiet_until_us() const { return state_.quiet_until_us(); }
  /// When a suspicion needs new evidence. `due_us` is when it would end the round, or 0.
  [[nodiscard]] int64_t refresh_us(int64_t due_us) const;
  /// Null if no hang is suspected.
  [[nodiscard]] const v1::Diagnosis* suspicion() const {
    return state_.has_suspicion() ? &state_.suspicion() : nullptr;
  }
  /// Oldest first.
  [[nodiscard]] const std::vector<v1::Diagnosis>& kept() const { return kept_; }
  /// Held calls wait for this key.
  [[nodiscard]] std::string inquiry_key() const { return key('i'); }
  /// See rendezvous/counted_bytes.h.
  [[nodiscard]] uint64_t bytes() const;

  // ---- Rows
  void load(v1::InquiryState row) { state_ = std::move(row); }
  void load(uint32_t seat, v1::NodeEvidence row);
  void load(v1::Diagnosis row) { kept_.push_back(std::move(row)); }
  /// `run` may be null. Returns false if the rows contradict it.
  [[nodiscard]] bool finish_load(const Run* run);

 private:
  void list_awaited(const Run& run);
  void erase_evidence();
  void drop_oldest();
  void write(bool wakes_agents);
  [[nodiscard]] std::string key(char table) const;
  [[nodiscard]] std::string key(char table, uint64_t number) const;

  const v1::Job& job_;
  Rows& rows_;
  Touched* const& touched_;
  v1::InquiryState state_;
  EvidenceBySeat evidence_;
  uint64_t evidence_bytes_ = 0;
  std::set<uint32_t> awaited_;  ///< the seats whose agents give evidence and have not yet
  std::vector<v1::Diagnosis> kept_;
};

}  // namespace rallypoint::rendezvous
