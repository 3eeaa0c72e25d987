// RunBook: all runs of the cluster (v1.Rendezvous), as a part of the replicated state. It parses requests, finds the run, and keeps
// the rows and the digest. The rules of a run are in rendezvous/run/run.h.
//
// Rows:  "r#"               v1.Counters
//        "rr" run           v1.Run
//        "ro" run           v1.Round, the newest one
//        "rm" run 0 node    v1.Member
//        "rd" node          v1.Drain
//        "r!" run           empty; a recovery or a restore has made the run's tokens invalid
// The calls of a node wait for "rm" run 0 node, the calls of observers for "rr" run.
//
// Only the leader knows which agents are alive (server/training/calls/agent_liveness.h), so that living agents cost no log entries. It reports a dead
// agent as kLost.
//
// Pure; owned by the state machine.
#pragma once

#include <algorithm>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "rendezvous/part.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {

/// True if a change between these versions need not read the rows of runs and jobs again, which would take seconds for a
/// large state. Versions 3 to 8 have the same digests and keep the same things in memory.
inline bool can_change_in_place(ClusterVersion from, ClusterVersion to) {
  return from != to && std::min(from, to) >= since::kStableRunRows && std::max(from, to) <= until::kStableRunRows;
}

class RunBook final : public Part {
 public:
  static constexpr size_t kRunsMax =
      100'000;  ///< a join beyond it is refused, so that invented run ids can't fill the members' memory

  /// + run. The next entry ends the round of that run, and deletes the row.
  static constexpr std::string_view kRefoundedRows = "r!";
  static constexpr std::string_view kCountersRow = "r#";

  struct Entry {
    std::unique_ptr<Run> run;
    int64_t deadline = 0;  ///< its entry in deadlines_; 0 = none
    bool changed = false;
    bool is_open = false;       ///< it is in open_
    uint64_t closed_bytes = 0;  ///< its part of closed_bytes_
    uint64_t open_bytes = 0;    ///< its part of open_bytes_
    [[nodiscard]] SpaceUse use() const { return {.bytes = static_cast<int64_t>(open_bytes), .ended_bytes = static_cast<int64_t>(closed_bytes)}; }
  };
  using Runs = std::map<std::string, Entry, std::less<>>;

  Status load(const storage::EngineView& view) override;
  Answer apply(Kind kind, std::string_view request, const Moment& moment, Touched& touched) override;
  [[nodiscard]] Answer ask(Kind kind, std::string_view request) const override;
  void advance(const Moment& moment, Touched& touched) override;
  [[nodiscard]] std::optional<Instant> next_deadline() const override;
  void collect_changes(storage::WriteBatch& batch) override;
  [[nodiscard]] uint64_t digest() const override;

  /// Sets the time of the newest applied entry, from which Describe counts remaining times.
  void set_time(Instant now) { now_ = now; }
  /// Fail asks `find` for the verdict on a hang that is suspected in a run. It returns null if none is.
  void set_suspicions(std::function<const v1::Verdict*(std::string_view run)> find) { world_.find_suspicion = std::move(find); }
  /// See RunWorld::count_rounds_without_step.
  void set_step_check(std::function<uint32_t(std::string_view run)> count) { world_.count_rounds_without_step = std::move(count); }
  /// See Run::hang().
  void hang(std::string_view run, uint64_t round, const v1::Verdict& verdict, const std::string& reason, const Moment& moment, Touched& touched);
  /// Deletes a closed run with all its rows, because its job was forgotten. Does nothing if the run is open or must be kept.
  void forget(std::string_view run, Touched& touched);
  /// In place of advance(), which can't process them: closes the runs that have a due deadline, and forgets closed ones.
  /// One that must be kept loses only the due deadlines.
  void drop_due(const Moment& moment, Touched& touched);

  [[nodiscard]] const Run* find(std::string_view run) const;
  /// Whether workers of the attempt may still write.
  [[nodiscard]] bool is_current(std::string_view run, uint64_t attempt) const;
  /// Attempts that began and ended since the last call, in order.
  std::vector<RunWorld::AttemptChange> take_attempt_changes() {
    return std::exchange(world_.attempt_changes, {});
  }
  /// Agents that came since the last call, for the leader, which watches whether they are alive.
  std::vector<AgentId> take_entered() { return std::exchange(world_.entered, {}); }
  /// What the jobs of runs whose workers have ended a save should become, in order.
  std::vector<v1::MoveRequest> take_job_moves() { return std::exchange(world_.job_moves, {}); }
  [[nodiscard]] const auto& runs() const { return runs_; }
  /// The ids of the runs that are not closed. Only these have agents.
  [[nodiscard]] const std::set<std::string_view>& open_runs() const { return open_; }
  /// Run::bytes() of all open runs.
  [[nodiscard]] uint64_t open_bytes() const { return open_bytes_; }
  /// Run::bytes() of all closed runs.
  [[nodiscard]] uint64_t closed_bytes() const { return closed_bytes_; }
  /// 0 if the run is open or unknown.
  [[nodiscard]] uint64_t closed_bytes(std::string_view run) const;
  [[nodiscard]] size_t size() const { return runs_.size(); }
  /// Aborts if the state contradicts itself. O(all).
  void check_invariants() const;

 private:
  [[nodiscard]] Status too_many_runs() const;
  Runs::iterator create(const std::string& id, const std::string& job_key, const v1::RunConfig& config,
                        const Moment& moment);
  Answer write(const v1::JoinRequest& request, const Moment& moment);
  Answer write(const v1::HealthRequest& request, const Moment& moment);
  Answer write(const v1::Lost& lost, const Moment& moment);
  Answer write(const v1::SetDrainRequest& request, const Moment& moment);
  [[nodiscard]] v1::PreviewDrainResponse preview_drain(const v1::PreviewDrainRequest& request) const;
  /// Any other write: it needs an existing run. Unless it is held, it answers with the run's row.
  template <class Request>
  Answer write(const Request& request, const Moment& moment);
  void changed(Runs::value_type& named);
  /// Brings deadlines_, open_ and the sums of bytes up to date with the run.
  void index(Runs::value_type& named);
  void settle_rows() const;
  void erase_refounded_rows();

  Runs runs_;
  RunWorld world_;
  Instant now_;
  std::set<std::pair<int64_t, std::string_view>> deadlines_;  ///< of runs; views of their ids
  std::set<std::string_view> open_;
  std::vector<std::string> refounded_;  ///< the runs of kRefoundedRows
  uint64_t closed_bytes_ = 0;
  uint64_t open_bytes_ = 0;
  // The digest is of rows, which are made when somebody asks for it or for them.
  mutable std::vector<Entry*> changed_;
  mutable storage::WriteBatch rows_;
  mutable uint64_t digest_ = 0;
  mutable uint64_t counters_hash_ = 0;
  mutable bool counters_changed_ = false;
};

}  // namespace rallypoint::rendezvous
