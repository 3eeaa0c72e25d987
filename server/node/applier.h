// Applier: applies committed entries and received snapshots to the state machine, and informs the parts that
// depend on the state.
//
// A write is acknowledged from here: apply() passes its result to Requests::applied(). It is durable by then,
// because Raft commits an entry only after a majority has synced it to its log. The engine is not synced;
// after a crash the member applies the log again.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "server/coordination/member_requests.h"
#include "server/node/log_compactor.h"
#include "server/node/replica.h"
#include "server/node/time_keeper.h"
#include "server/node/view_publisher.h"

namespace rallypoint::server {

class Applier {
 public:
  /// The parts that are informed when the state changes.
  struct Observers {
    Requests& requests;
    MemberRequests& member_requests;
    DigestChecker& digests;
    TimeKeeper& time_keeper;
    LogCompactor& log_compactor;
    ViewPublisher& view;
  };
  Applier(Replica& replica, Observers observers) : replica_(replica), observers_(observers) {}

  /// Has workers load the values that these new entries compare, so that they are usually cached by the time
  /// of the commit. Every member needs them, but only the one that got the call has loaded them before.
  void look_ahead(const std::vector<raft::Entry>& appended);
  void enqueue(std::vector<raft::Entry>&& committed);
  [[nodiscard]] bool can_apply() const { return !queue_.empty() && !replica_.is_loading(); }
  [[nodiscard]] bool has_queued_entry_of(Term term) const {
    return !queue_.empty() && queue_.back().term == term;
  }
  /// Applies all queued entries. Requires can_apply().
  void apply();
  [[nodiscard]] bool is_applying() const { return is_applying_; }
  /// Small changes wait in memory, because each write to the engine costs as much as several puts. Call this
  /// at each tick, and before anything scans the engine.
  void write_changes();
  /// Replaces the state, and drops the queued entries that the snapshot contains.
  void install(SnapshotInstalled& snapshot);
  /// Closes replaced states whose last read has ended. Call this at each tick.
  void retire_former_states();

  /// Starts or stops the timers of leases and of the service, which only an established leader runs.
  void update_leader_timers();
  /// Stops this member because it was removed from the cluster.
  void on_removed(const std::string& why);

 private:
  struct FormerState {
    std::unique_ptr<StateMachine> machine;
    std::weak_ptr<void> readers;
  };

  Effects execute(const std::vector<raft::Entry>& entries);
  void adopt_registration();
  void on_members_changed();

  Replica& replica_;
  const Observers observers_;
  std::vector<raft::Entry> queue_;  ///< empty between turns, unless a snapshot is being loaded
  std::deque<FormerState> former_states_;
  size_t unwritten_bytes_ = 0;  ///< an estimate; 0 only if the engine has all changes
  size_t loads_ = 0;            ///< of look_ahead(), not finished
  bool is_applying_ = false;
  bool removed_ = false;
};

}  // namespace rallypoint::server
