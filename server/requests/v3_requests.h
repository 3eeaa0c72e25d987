// V3Requests: the clients of etcd's v3 API that wait at this node: writes on their way through the log, reads at their
// turn, watch streams, answers that come in parts. server/requests/requests.h owns it and does what v2 shares with it.
//
// Owned by the node loop, single-threaded. It decides and answers; it knows neither Raft nor sockets.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <memory>
#include <string>
#include <unordered_map>
#include <utility>

#include "server/calls/proposals.h"
#include "server/calls/replies.h"
#include "server/coordination/lease_coordinator.h"
#include "server/requests/long_reads.h"
#include "server/requests/snapshot_streams.h"
#include "server/state/state_machine.h"
#include "storage/watch/watch_hub.h"

namespace rallypoint::server {

class V3Requests final : private watch::OutputMeter {
 public:
  struct Settings {
    uint64_t cluster_id = 0;
    Duration timeout = Duration::seconds(7);      ///< as etcd's: 5 s and two election timeouts
    int64_t quota_bytes = int64_t{2} << 30;       ///< of live bytes; beyond it nothing is stored
    size_t part_bytes = 512 << 10;                ///< of an answer that comes in parts
    watch::WatchHub::Settings watch;
    OutputBudget::Limits unsent_events;
    LongReads::Limits reads;
  };
  V3Requests(NodeId self, const Settings& settings, Proposals& proposals, Replies& replies);

  [[nodiscard]] Instant deadline(Duration caller_waits, Instant now) const;
  void write(V3Write&& request, const StateMachine& machine, Instant now, const RaftPosition& at);
  /// Serves a read on the state as it is, at this cluster time. A long one is left to run_slice().
  void read(V3Read&& request, StateMachine& machine, Instant cluster_time, const RaftPosition& at);
  void watch(const V3WatchMessage& request, const StateMachine& machine, Instant now, const RaftPosition& at);
  void flow(const V3WatchFlow& request);
  void more(const V3More& request);
  SnapshotStreams& snapshots() { return snapshots_; }
  void snapshot_part(SnapshotPart&& part, const StateMachine& machine, Instant now, const RaftPosition& at);
  /// Those of v2 as well, so that the limits hold for both together.
  LongReads& long_reads() { return long_reads_; }
  [[nodiscard]] const LongReads& long_reads() const { return long_reads_; }
  /// Nobody waits for it any more. What it writes for its caller (V3Write::temporary_key) goes as well, when it is applied; true = there
  /// is such a thing.
  bool caller_gone(Call call);
  /// It is over.
  void cancel(Call call);

  /// A write of this node was applied.
  void written(Call call, mvcc::Outcome outcome, const StateMachine& machine, Instant now, const RaftPosition& at);
  /// Entries were applied.
  void applied(const Effects& effects, const StateMachine& machine, Instant now, const RaftPosition& at);
  void state_replaced(const StateMachine& machine, Instant now, const RaftPosition& at);
  /// True if long reads, or watchers that are behind, can make progress.
  [[nodiscard]] bool has_slices() const { return long_reads_.has_work() || hub_.has_work(); }
  /// One slice of either, in turn. An error must stop the node.
  Status run_slice(const StateMachine& machine, Instant now, const v2::Clock& clock, const RaftPosition& at);
  /// Nothing tells the node when a client has read. So retry_paused() must be called at every tick while this is true.
  [[nodiscard]] bool waits_for_memory() const { return long_reads_.waits_for_memory() || hub_.waits_for_memory(); }
  void retry_paused();
  void answer_progress(const StateMachine& machine, const RaftPosition& at) { hub_.answer_progress(machine.v3().keyspace(), header(at)); }
  void tick(const StateMachine& machine, Instant now, const RaftPosition& at);
  /// Hands what the watch streams must be told to the replies.
  void collect();
  /// A leader lets go of an alarm that the quota raised, when there is room again.
  void clear_quota_alarm(const StateMachine& machine, Instant now);

  [[nodiscard]] const watch::WatchHub& hub() const { return hub_; }
  [[nodiscard]] int64_t quota_bytes() const { return settings_.quota_bytes; }

 private:
  [[nodiscard]] bool has_room(watch::StreamId stream) const override { return unsent_events_.has_room(call_of_stream_.at(stream)); }
  Bytes count(watch::StreamId stream, Bytes response) override { return unsent_events_.count(call_of_stream_.at(stream), std::move(response)); }
  [[nodiscard]] mvcc::HeaderInfo header(const RaftPosition& at) const { return {settings_.cluster_id, self_.value(), at.term.value()}; }
  void answer(Call call, mvcc::Outcome outcome, const StateMachine& machine, const RaftPosition& at);
  void propose_alarm(bool activate, Instant now);
  /// For which no client waits.
  void propose_own(V3WriteKind kind, const google::protobuf::Message& message, Instant now);
  void compact_physically(const V3Write& request);
  void delete_temporary(const std::string& key, std::string_view made_by, Instant now);
  void answer_physical(const StateMachine& machine);
  void read_keys(V3Read&& request, const StateMachine& machine, const RaftPosition& at);
  void read_leases(const V3Read& request, const ReadContext& context);
  void read_in_slices(V3Read&& request, const RaftPosition& at);
  void fail_engine(Call call, const Status& status, const RaftPosition& at);

  NodeId self_;
  Settings settings_;
  Proposals& proposals_;
  Replies& replies_;
  watch::WatchHub hub_;
  uint64_t next_stream_ = 1;
  std::map<CallKey, watch::StreamId> stream_of_call_;
  std::unordered_map<watch::StreamId, Call> call_of_stream_;
  OutputBudget unsent_events_;
  LongReads long_reads_;
  bool reads_next_ = false;                                  ///< whether the next slice is for a read or for watchers
  SnapshotStreams snapshots_;
  Instant alarm_proposed_at_;
  struct Temporary {
    std::string key;
    bool caller_gone = false;
  };
  std::map<CallKey, Temporary> temporary_;                   ///< by the write that makes it
  std::set<CallKey> physical_;                               ///< compactions that wait for the rows to be gone as well
  std::map<CallKey, Bytes> physical_answers_;                ///< ... and are applied
};

}  // namespace rallypoint::server
