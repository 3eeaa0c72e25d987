// SnapshotStreams: the clients that save the state (Maintenance.Snapshot), and the dump that each one reads.
//
// A client must get everything that this member had applied when its call came. So it shares an existing dump
// only if that is new enough. Otherwise it waits, and all who wait share the next dump. One dump is written
// at a time. A dump is abandoned or deleted when its last client has gone.
//
// Owned by the node loop, single-threaded. The snapshotter carries out the jobs.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <vector>

#include "server/common/threads/snapshotter.h"
#include "server/coordination/calls/replies.h"
#include "server/coordination/calls/waiting_calls.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {

class SnapshotStreams {
 public:
  /// Beyond: ResourceExhausted.
  static constexpr size_t kClientsMax = 64;
  /// Dumps on the disk. Beyond: clients wait.
  static constexpr size_t kDumpsMax = 2;
  /// While one of these limits keeps others out, a client that is kLagMax behind this rate is ended.
  static constexpr int64_t kBytesPerSecondMin = 1 << 20;
  static constexpr Duration kLagMax = Duration::seconds(30);
  /// After a dump was abandoned, the next one starts only for a client that has waited this long. Otherwise a
  /// client that keeps cancelling would keep the disk busy.
  static constexpr Duration kWaitAfterAbandoned = Duration::seconds(1);

  explicit SnapshotStreams(Replies& replies) : replies_(replies) {}

  void add(const Call& call, const RaftPosition& at);
  /// The client is ready for the next part. Unknown calls are ignored, also by cancel().
  void resume(const Call& call);
  void cancel(const Call& call);
  [[nodiscard]] std::vector<Call> calls() const;
  /// Sends a part that the snapshotter has read.
  void send(SnapshotPart&& part, const etcdserverpb::ResponseHeader& header, Instant now,
            const RaftPosition& at);
  /// Call this periodically. It ends slow clients if others wait for them.
  void expire(Instant now, const RaftPosition& at);
  /// What the snapshotter must do now. A new dump is of the state at `applied`.
  std::vector<SnapshotJob> take_jobs(Index applied);

 private:
  struct Client {
    Call call;
    Index needs;         ///< the applied index when the call came
    uint64_t dump = 0;   ///< 0 = it waits for one
    Instant due = {};    ///< when it must have read what it was sent; 0 = it was sent nothing
    Instant since = {};  ///< of the first expire() after its call
    bool has_waited = false;
  };
  struct Dump {
    Index applied;
    std::shared_ptr<SharedDump> shared = std::make_shared<SharedDump>();
    size_t clients = 0;
    bool is_written = false;
  };
  void remove(uint64_t id);

  Replies& replies_;
  std::map<uint64_t, Client> clients_;
  std::map<CallKey, uint64_t> id_of_call_;
  std::map<uint64_t, Dump> dumps_;  ///< by the id of the first client
  std::vector<SnapshotJob> jobs_;
  uint64_t next_id_ = 1;
  bool was_abandoned_ = false;  ///< the last dump ended before it was written
};

}  // namespace rallypoint::server
