// V3Writes: the v3 writes of this member from their proposal until their answer, and the quota's alarm.
//
// A large answer is built in slices by LongReads. A write that visits many keys, or reads rows that are not
// cached, first waits in WideWrites.
// Most writes need no state here. There are two exceptions:
//   - A write with a temporary key, such as a place in a lock's queue. If its client leaves before it is
//     applied, the key is deleted again, because it would block the others until its lease ends.
//   - A physical compaction. Its answer waits until the rows are deleted.
//
// Owned by V3Requests, single-threaded.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>

#include "server/node/requests/request_queues.h"

namespace rallypoint::server {

class V3Writes {
 public:
  struct Settings {
    Duration timeout;  ///< of the member's own writes
    int64_t quota_bytes = 0;
  };
  V3Writes(NodeId self, const Settings& settings, RequestQueues& queues)
      : self_(self), settings_(settings), queues_(queues) {}

  /// Proposes the alarm NOSPACE, unless it is raised already.
  void raise_quota_alarm(const RequestContext& context);
  /// At the leader: clears that alarm if there is room again.
  void clear_quota_alarm(const StateMachine& machine, Instant now);

  void propose(V3Write&& write, Instant deadline, const RequestContext& context);
  void write_applied(Call call, mvcc::Outcome outcome, const RequestContext& context);
  /// Fails the call. Returns true if write_applied() is still needed, to delete a temporary key.
  bool write_timed_out(Call call, bool was_proposed, const RaftPosition& at);
  /// Fails a call for which write_applied() will not be called.
  void fail_write(Call call, Status status, const RaftPosition& at);
  /// The client has left. Its write may still be applied.
  void cancel(Call call);
  /// Sends the waiting answers if all compacted rows are deleted.
  void answer_physical_compactions(const StateMachine& machine);

 private:
  [[nodiscard]] bool is_nearly_full(const StateMachine& machine) const;
  void propose_alarm(etcdserverpb::AlarmRequest::AlarmAction action, Instant now);
  void delete_temporary_key(const std::string& key, std::string_view txn_response, Instant now);
  /// Proposes a write for which no client waits.
  void propose_internal(V3WriteKind kind, const google::protobuf::Message& message, Instant now);

  NodeId self_;
  Settings settings_;
  RequestQueues& queues_;
  Instant alarm_proposed_at_;
  std::set<CallKey> abandoned_;                    ///< waiting writes whose client has left or timed out
  std::map<CallKey, std::string> temporary_keys_;  ///< until the write is applied
  std::set<CallKey> physical_compactions_;         ///< until the write is applied
  std::map<CallKey, Bytes> compaction_answers_;    ///< from then until the rows are deleted
};

}  // namespace rallypoint::server
