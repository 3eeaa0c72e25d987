// Maintenance: the administrative work of a member. It serves MoveLeader and Defragment, which do not go
// through the log, proposes automatic compactions of the keyspace, and deletes the rows of compacted
// revisions.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <vector>

#include "server/node/replica.h"

namespace rallypoint::server {

class Maintenance {
 public:
  Maintenance(Replica& replica, Requests& requests)
      : replica_(replica), requests_(requests), auto_compactor_(replica.settings.auto_compaction) {}

  /// Starts a leadership transfer. The call is answered when another member leads, or when the transfer
  /// fails.
  void move_leader(const V3MoveLeader& request);
  void on_transfer_result(const Status& status);
  /// Starts a compaction of the engine in the background, and answers at once.
  void defragment(const V3Defragment& request);

  // The loop calls these at every tick.
  void propose_auto_compaction();
  void delete_compacted_rows();
  void answer_leader_moves();

  [[nodiscard]] bool is_idle() const { return !has_rows_to_delete_ && moves_.empty(); }

 private:
  struct LeaderMove {
    Call call;
    Instant deadline;
  };

  /// Answers with a response that has only a header.
  template <class Response>
  void succeed(Call call);
  void fail(Call call, const Status& status);

  Replica& replica_;
  Requests& requests_;
  AutoCompactor auto_compactor_;
  bool has_rows_to_delete_ = false;
  std::vector<LeaderMove> moves_;
};

}  // namespace rallypoint::server
