// V2Requests: the calls of etcd's v2 keys API at this member. server/node/requests/requests.h shows their
// steps.
//
// A write whose condition fails on this member's state needs no log entry. It is treated as a linearizable
// read, and is proposed only if its condition holds at the read index.
//
// Owned by Requests, single-threaded.
#pragma once

#include <cstdint>
#include <map>
#include <unordered_map>

#include "server/node/requests/request_queues.h"
#include "storage/v2/v2_watchers.h"

namespace rallypoint::server {

class V2Requests {
 public:
  struct Settings {
    Duration timeout;
    size_t at_once_nodes_max = 0;  ///< a read of more nodes runs in slices
    int64_t quota_bytes = 0;       ///< of the tree
  };
  V2Requests(const Settings& settings, RequestQueues& queues) : settings_(settings), queues_(queues) {}

  void admit(V2Write&& write, const RequestContext& context);
  void admit(V2Read&& read, const RequestContext& context, const v2::Clock& clock);
  void admit(const V2Watch& watch, const RequestContext& context);

  /// Reads the present state.
  void execute_read(const V2Read& read, const RequestContext& context, const v2::Clock& clock);
  /// Checks the condition again, and then fails or proposes the write.
  void execute_read(const V2Write& write, Instant deadline, const RequestContext& context);

  void write_applied(Call call, v2::Outcome outcome, const RequestContext& context);
  /// Sends the events to the watchers.
  void entries_applied(const Effects& effects, const RequestContext& context);
  /// Ends all watches, because they have missed events.
  void state_replaced(const RequestContext& context);
  /// Ends the calls that have lost a permission.
  void policy_changed(const PolicyChange& change, const RequestContext& context);
  /// Drops the call's read or watch. Unknown calls are ignored.
  void cancel(Call call);

  [[nodiscard]] size_t watchers() const { return hub_.size(); }

 private:
  struct Watch {
    Call call;
    uint64_t etcd_index = 0;  ///< at its registration
    v2::WatchRequest request;
  };

  void propose(const V2Write& write, Instant deadline);
  void reply(Call call, v2::Outcome outcome, const RequestContext& context);
  void send_event(const Watch& watch, v2::EventPtr event, Bytes encoded, bool is_last,
                  const RaftPosition& at);

  Settings settings_;
  RequestQueues& queues_;
  v2::WatcherHub hub_;
  uint64_t next_watch_id_ = 1;
  std::unordered_map<uint64_t, Watch> watches_;  ///< by their id in hub_
  std::map<CallKey, uint64_t> watch_of_call_;
};

}  // namespace rallypoint::server
