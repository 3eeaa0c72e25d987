// V3Requests: the calls of etcd's v3 API at this member. server/node/requests/requests.h shows their steps.
// It admits all calls and executes the reads. Writes continue in V3Writes, watches in WatchStreams, snapshots
// in SnapshotStreams, and lease renewals in LeaseRenewals (LeaseCoordinator at cluster version 1).
//
// Owned by Requests, single-threaded.
#pragma once

#include <cstdint>
#include <utility>

#include "raft/base/cluster_id.h"
#include "raft/base/option_defaults.h"
#include "server/coordination/lease_coordinator.h"
#include "server/coordination/lease_renewals.h"
#include "server/node/requests/directory_counts.h"
#include "server/node/requests/published_policy.h"
#include "server/node/requests/request_queues.h"
#include "server/node/requests/snapshot_streams.h"
#include "server/node/requests/v3_writes.h"
#include "server/node/requests/watch_streams.h"

namespace rallypoint::server {

class V3Requests {
 public:
  struct Settings {
    ClusterId cluster_id = {};
    Duration timeout = Duration::seconds(7);  ///< as in etcd: 5 s and two election timeouts
    /// The quota of live bytes; beyond it nothing is stored.
    int64_t quota_bytes = option_defaults::kQuotaBackendBytes;
    size_t part_bytes = 512 << 10;  ///< of one message of a RangeStream
    watch::WatchHub::Settings watch;
    LongReads::Limits reads;
  };
  V3Requests(NodeId self, const Settings& settings, RequestQueues& queues,
             LeaseCoordinator& lease_coordinator, LeaseRenewals& renewals);

  void admit(V3Write&& write, const RequestContext& context);
  void admit(V3Read&& read, const RequestContext& context, const v2::Clock& clock);
  void admit(const V3KeepAlive& renewal, const RequestContext& context);
  void admit(const V3WatchMessage& message, const RequestContext& context);
  void admit(const V3Snapshot& snapshot, const RequestContext& context);

  /// Reads the present state. A large read is left to run_slice().
  void execute_read(V3Read&& read, const RequestContext& context, const v2::Clock& clock);
  /// Answers the renewal, or proposes it if it needs a log entry by now.
  void execute_read(const V3KeepAlive& renewal, Instant deadline, const RequestContext& context);

  V3Writes& writes() { return writes_; }
  /// Notifies watchers and waiting lease questions.
  void entries_applied(const Effects& effects, const RequestContext& context);
  void state_replaced(const RequestContext& context);
  /// Ends the calls that have lost a permission. Many watchers are checked in slices, each against the policy
  /// that is `published` by then.
  void policy_changed(const PolicyChange& change, const PublishedPolicy& published,
                      const RequestContext& context);
  /// Answers a request to create a watcher. The stream stays open.
  void refuse_watch(Call call, const Status& refusal, const RequestContext& context);
  /// Releases the state of a call whose client has left. Unknown calls are ignored.
  void cancel(Call call);
  void tick(const RequestContext& context);
  void clear_quota_alarm(const StateMachine& machine, Instant now) {
    writes_.clear_quota_alarm(machine, now);
  }

  // Streams.
  void set_flow(const V3WatchFlow& flow) { watches_.set_flow(flow.call, flow.open); }
  /// The client of a RangeStream or a snapshot is ready for the next part.
  void resume(Call call);
  /// Answers the progress requests of watch streams.
  void answer_progress(const StateMachine& machine, const RaftPosition& at);
  /// Tells the watchers of the stream where they can resume. A later flush_watches() then ends it.
  void send_watch_away(Call call, const RequestContext& context) {
    watches_.send_away(call, context.machine.v3().keyspace(), header(context.at), context.now);
  }
  void flush_watches(Freshness freshness) { watches_.flush(queues_.replies, freshness); }
  SnapshotStreams& snapshots() { return snapshots_; }
  void snapshot_part(SnapshotPart&& part, const StateMachine& machine, Instant now, const RaftPosition& at);

  // Work in slices: long reads, including those of v2, and what the watch hub has left.
  [[nodiscard]] bool has_slices() const { return queues_.long_reads.has_work() || hub().has_work(); }
  /// Runs one slice. Reads and watchers alternate. An error must stop the member.
  Status run_slice(const StateMachine& machine, Instant now, const v2::Clock& clock, const RaftPosition& at);
  /// No event says that a client has read its answers, so call retry_paused() at every tick while this is
  /// true.
  [[nodiscard]] bool waits_for_memory() const {
    return queues_.long_reads.waits_for_memory() || hub().waits_for_memory();
  }
  void retry_paused();

  /// When a call times out. A `client_timeout` of 0 means Settings::timeout.
  [[nodiscard]] Instant deadline(Duration client_timeout, Instant now) const;
  [[nodiscard]] const watch::WatchHub& hub() const { return watches_.hub(); }
  [[nodiscard]] int64_t quota_bytes() const { return settings_.quota_bytes; }

 private:
  [[nodiscard]] mvcc::HeaderInfo header(const RaftPosition& at) const {
    return {settings_.cluster_id, self_.value(), at.term.value()};
  }
  [[nodiscard]] etcdserverpb::ResponseHeader response_header(const RequestContext& context) const;
  void read_keys(V3Read&& read, const RequestContext& context);
  void read_in_slices(V3Read&& read, const RaftPosition& at, ObservedRange range = {});
  void read_alarms(const V3Read& read, const RequestContext& context);
  void start_watch_reads();
  void renew(const V3KeepAlive& renewal, Instant deadline, const RequestContext& context);
  /// Continues the questions that wait in LeaseCoordinator under the rules of cluster version 2.
  void take_over_lease_questions(const RequestContext& context);

  NodeId self_;
  Settings settings_;
  RequestQueues& queues_;
  LeaseCoordinator& lease_coordinator_;
  LeaseRenewals& renewals_;
  V3Writes writes_;
  WatchStreams watches_;
  SnapshotStreams snapshots_;
  DirectoryCounts directory_counts_;
  bool next_slice_is_read_ = false;
};

}  // namespace rallypoint::server
