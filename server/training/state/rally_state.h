// RallyState: the part of the replicated state behind rallypoint.v1: a list of parts (rendezvous/part.h),
// each with its hundred of kinds. What one part decides and another must know is passed on here.
//
// Owned by TrainingState; pure.
#pragma once

#include <array>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "rendezvous/job/job_book.h"
#include "rendezvous/lighthouse/lighthouse_book.h"
#include "rendezvous/part.h"
#include "rendezvous/run/run_book.h"
#include "rendezvous/store/worker_store.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {

class RallyState {
 public:
  RallyState() : RallyState(rendezvous::JobBook::Limits()) {}
  explicit RallyState(const rendezvous::JobBook::Limits& job_limits);
  RallyState(const RallyState&) = delete;  // its list points into it
  RallyState& operator=(const RallyState&) = delete;
  /// Before load().
  void set_version(ClusterVersion version);
  /// See Part::set_meter().
  void set_meter(const SpaceMeter& meter) {
    for (rendezvous::Part* part : parts_)
      if (part != nullptr) part->set_meter(meter);
  }
  void set_chooser(EndedJobChooser chooser) { jobs_.set_chooser(std::move(chooser)); }
  void set_teams(rendezvous::LighthouseBook::TeamOf team_of) { lighthouses_.set_teams(std::move(team_of)); }
  void set_time(Instant now) { runs_.set_time(now); }
  Status load(const storage::EngineView& view);
  /// A request of a kind that nobody knows is an answer, too: Unimplemented.
  rendezvous::Answer apply(const pb::RallyWrite& write, rendezvous::Moment moment,
                           rendezvous::Touched& touched);
  [[nodiscard]] rendezvous::Answer ask(rendezvous::Kind kind, std::string_view request) const;
  /// Answers a v1.ListStoresRequest with the stores of the runs whose names pass the filter.
  [[nodiscard]] rendezvous::Answer list_stores(std::string_view request,
                                               const std::function<bool(std::string_view)>& is_visible) const;
  /// At each entry, before its commands.
  void advance(const rendezvous::Moment& moment, rendezvous::Touched& touched);
  /// In place of advance(), if that crashes the process: closes or forgets the runs and jobs that it would look at.
  void drop_due(const rendezvous::Moment& moment, rendezvous::Touched& touched);
  [[nodiscard]] std::optional<Instant> next_deadline() const;
  /// See WorkerStore::remove_ended().
  bool remove_ended_store_keys(int64_t work_max) { return store_.remove_ended(work_max); }
  void free_ended_store_keys(int64_t work_max) { store_.free_ended(work_max); }
  void collect_changes(storage::WriteBatch& batch);
  [[nodiscard]] uint64_t digest() const;

  [[nodiscard]] const rendezvous::WorkerStore& store() const { return store_; }
  [[nodiscard]] const rendezvous::JobBook& jobs() const { return jobs_; }
  [[nodiscard]] const rendezvous::RunBook& runs() const { return runs_; }
  [[nodiscard]] const rendezvous::LighthouseBook& lighthouses() const { return lighthouses_; }
  /// Agents that came since the last call.
  std::vector<rendezvous::AgentId> take_entered() { return runs_.take_entered(); }
  /// Runs that changed or were forgotten since the last call.
  std::vector<std::string> take_changed_runs() { return std::exchange(changed_runs_, {}); }
  /// Jobs that ended since the last call.
  std::vector<std::string> take_ended_jobs() { return std::exchange(ended_jobs_, {}); }

 private:
  /// The part that a kind belongs to; nullptr = none. The list below must have its hundreds in order.
  [[nodiscard]] rendezvous::Part* part_of(rendezvous::Kind kind) const;

  /// The worker store's tables come and go with the runs' attempts; jobs are what their runs have become. Runs that changed
  /// are those whose keys were touched, from the `first` on.
  void follow_runs(const rendezvous::Moment& moment, rendezvous::Touched& touched, size_t first);
  /// Removes the leftovers of the oldest ended jobs from the worker store, while there are too many.
  void limit_leftovers();
  /// A worker that hangs is a failure of its node, unless a node of the run has promised to be silent.
  void fail_hanging(const rendezvous::Moment& moment, rendezvous::Touched& touched);
  /// A job that was cancelled takes its run with it.
  void close_cancelled(const pb::RallyWrite& write, const rendezvous::Moment& moment, rendezvous::Touched& touched);

  mutable rendezvous::RunBook runs_;
  mutable rendezvous::WorkerStore store_;
  mutable rendezvous::JobBook jobs_;
  mutable rendezvous::LighthouseBook lighthouses_;
  std::vector<std::string> changed_runs_;
  std::vector<std::string> ended_jobs_;
  /// By hundred: 0 is nobody's.
  std::array<rendezvous::Part*, 5> parts_{nullptr, &runs_, &store_, &jobs_, &lighthouses_};
};

}  // namespace rallypoint::server
