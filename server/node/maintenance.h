// Maintenance: the administrative work of a member. It serves MoveLeader and Defragment, which do not go
// through the log, proposes automatic compactions of the keyspace, deletes the rows of compacted
// revisions, and decides when all stored data is checked.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <optional>
#include <vector>

#include "server/node/replica.h"
#include "server/node/view_publisher.h"

namespace rallypoint::server {

class Maintenance {
 public:
  static constexpr Duration kStateCheckPeriod = Duration::seconds(24 * 3600);
  /// The values that the start has not read are checked after the election.
  static constexpr Duration kFirstCheckDelay = Duration::seconds(1);
  /// After a check that could not finish, for example for lack of file descriptors.
  static constexpr Duration kStateCheckRetry = Duration::seconds(600);

  Maintenance(Replica& replica, Requests& requests, ViewPublisher& view)
      : replica_(replica),
        requests_(requests),
        view_(view),
        auto_compactor_(replica.settings.auto_compaction),
        is_check_urgent_(replica.machine->is_unchecked()),
        state_check_due_(replica.now + (is_check_urgent_ ? kFirstCheckDelay : kStateCheckPeriod)) {}

  /// Starts a leadership transfer. The call is answered when another member leads, or when the transfer
  /// fails.
  void move_leader(const V3MoveLeader& request);
  void on_transfer_result(const Status& status);
  /// Answers when the space of all that was deleted and compacted before the call is free. Only the client's
  /// own deadline applies, and the work goes on after it. Calls that wait together share one defragmentation.
  void defragment(const V3Defragment& request);
  /// The same without a caller.
  void request_defragmentation() {
    wants_defragmentation_ = true;
    defragmentation_failed_at_.reset();
  }
  /// Empty unless one has failed since the last request_defragmentation().
  [[nodiscard]] std::optional<Instant> defragmentation_failed_at() const {
    return defragmentation_failed_at_;
  }
  [[nodiscard]] bool is_defragmenting() const { return is_defragmenting_; }
  void on_defragmented(const Status& status);
  void cancel(Call call);
  /// Fails the calls that wait for a defragmentation.
  void shut_down();

  /// Checks the stored data now, and not when the day is over.
  void request_state_check() { state_check_due_ = replica_.now; }
  /// The same at the higher speed, for data that nothing has read yet.
  void request_urgent_state_check() {
    is_check_urgent_ = true;
    request_state_check();
  }
  /// Stops the member if the data is damaged.
  void on_state_checked(const Status& status);
  /// Stops the member, and makes its next start check all data first.
  void stop_for_damage(const Status& status);

  // The loop calls these at every tick.
  void propose_auto_compaction();
  void delete_compacted_rows(uint64_t room_bytes);
  void answer_leader_moves();
  /// Unless it `is_urgent`, a defragmentation waits until all compacted rows are deleted.
  void advance_defragmentation(bool is_urgent = false);
  void check_state_if_due();

  [[nodiscard]] bool is_idle() const { return !has_rows_to_delete_ && moves_.empty(); }

 private:
  struct LeaderMove {
    Call call;
    Instant deadline;
  };

  struct DefragmentCall {
    Call call;
    std::optional<Instant> deadline;
    bool is_started = false;  ///< the defragmentation that runs began after this call
  };

  /// Answers with a response that has only a header.
  template <class Response>
  void succeed(Call call);
  void fail(Call call, const Status& status);

  Replica& replica_;
  Requests& requests_;
  ViewPublisher& view_;
  AutoCompactor auto_compactor_;
  bool has_rows_to_delete_ = false;
  // These two measure the load between two calls of delete_compacted_rows().
  uint64_t puts_at_tick_ = 0;
  uint64_t served_at_tick_ = 0;  ///< entries and small reads
  std::vector<LeaderMove> moves_;
  std::vector<DefragmentCall> defragment_calls_;
  bool wants_defragmentation_ = false;  ///< a request has come since the last one began
  bool is_defragmenting_ = false;
  std::optional<Instant> defragmentation_failed_at_;
  bool is_checking_state_ = false;
  bool has_seen_damage_ = false;  ///< since the last complete check
  bool is_check_urgent_;          ///< The start has not read the values, or a read has met damage.
  Instant state_check_due_;
};

}  // namespace rallypoint::server
