// WatchHub: who watches which keys, and what each stream must be told. Watchers that are up to date are found by interval
// and told at once, from events that are encoded once for all of them; the others catch up from the keyspace's history in
// slices. One ordered queue per stream, progress notes included: a note never overtakes an event that it vouches for.
//
// Pure: no clock, no sockets. Owned by the node loop; single-threaded. The rules are etcd's.
// Memory: a stream that does not keep up is held back by set_flow(false); then only the next revision of each of its
// watchers is kept, and the events are read again from history when it drains. So memory is bounded by watchers, not events.
//
// Disk: with workers, the hub never reads the engine. A watcher whose previous pair is not cached stays up to date, and its stream's
// queue stops at that response until a worker has completed it. So the stream gets the same responses as otherwise, only later.
//
// Work for all watchers of a stream, such as closing it, is done at once only if it is short. The rest runs in the slices of catch_up().
//
// A progress request is answered when all of its stream's watchers are up to date (etcd drops it if they are not). A watcher
// that waits for a future revision is not: it hears nothing, neither events nor progress, below its start_revision.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/option_defaults.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "storage/etcd_api/rpc.pb.h"
#include "storage/mvcc/event.h"
#include "storage/mvcc/keyspace.h"

namespace rallypoint::watch {

using StreamId = uint64_t;

/// An encoded WatchResponse of which only watch_id (field 2) is missing; shared by all watchers that get the same.
struct Part {
  int64_t watch_id = 0;  ///< -1: of the whole stream, or of a watcher that never was
  Bytes response;
};
struct StreamOutput {
  StreamId stream = 0;
  std::vector<Part> parts;  ///< in order
  size_t counted_bytes = 0;  ///< what the OutputMeter was told of them
};

/// Counts the large responses that clients have not read yet.
class OutputMeter {
 public:
  /// The hub neither counts smaller responses nor asks for room for them.
  static constexpr size_t kLargeBytes = 16 << 10;
  [[nodiscard]] virtual bool has_room(StreamId stream) const = 0;
  virtual void count(StreamId stream, size_t bytes) = 0;

 protected:
  ~OutputMeter() = default;
};

class WatchHub {
 public:
  struct Settings {
    size_t fragment_bytes = option_defaults::kMaxRequestBytes;  ///< larger responses are cut between revisions; inside one only with `fragment`
    Duration progress_every = option_defaults::kWatchProgressNotifyInterval;
    size_t catch_up_bytes = 64 << 10;             ///< history read per slice
    size_t stream_bytes_max = 16 << 20;           ///< a stream gets no more events between two take_output() once above it
    size_t output_bytes_max = 32 << 20;           ///< the same for all streams together, but each may get OutputMeter::kLargeBytes
    size_t watchers_per_stream_max = 100'000;     ///< more: canceled with a reason
    size_t long_range_bytes_max = 64 << 20;       ///< of all keys above 1 KiB that are watched; beyond, such watchers are canceled
    size_t prefetch_bytes = 0;                    ///< history that workers load ahead; 0 = there are none, and the hub waits for the disk
    size_t walk_steps = 512;                     ///< so many watchers are visited in a slice, or between two take_output()
  };
  /// `meter` must outlive the hub; null = there is always room.
  explicit WatchHub(Settings settings, OutputMeter* meter = nullptr);
  ~WatchHub();

  /// A message of a client; the stream is made by its first one. Answers are in take_output().
  void handle(StreamId stream, const etcdserverpb::WatchRequest& request, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header,
              Instant now);
  /// Answers a create request with this cancel reason, in place of handle().
  void refuse(StreamId stream, const std::string& reason, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header);
  /// Returns why a watcher of this range must end; empty = it continues.
  using CancelReason = std::function<std::string(std::string_view key, std::string_view range_end)>;
  /// The stream gets no events until `reason_for` has seen all its watchers. That may be later, and include newer watchers.
  void cancel_if(StreamId stream, CancelReason reason_for, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  /// The stream has no more output, and its id is free. watchers() counts its watchers until they are freed.
  void close(StreamId stream);
  /// false: the stream's queue is full, produce nothing more for it; true: it has drained.
  void set_flow(StreamId stream, bool open);

  /// New events, after they have taken effect. All of a revision come in one call.
  void publish(const std::vector<mvcc::Event>& events, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  /// The keyspace is about to be compacted at `revision`: watchers that are up to date get a progress note first, so that
  /// they know a place from which they can resume (etcd#20262). Those that stay behind are canceled with compact_revision
  /// when they next look for history.
  void compacting(int64_t revision, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  /// A snapshot replaced the keyspace: everybody goes on from the revision that they were told last (etcd#15271).
  void state_replaced(const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  /// One slice of history for those who are behind, and of the other work that is left. Returns has_work(). An engine error stops the node.
  Result<bool> catch_up(const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  /// The work for workers. The caller must run and finish each, in any order. publish() and catch_up() add to it.
  std::vector<std::shared_ptr<mvcc::EngineRead>> take_reads();
  /// True if catch_up() has something to do. take_output() may make it so.
  [[nodiscard]] bool has_work() const;
  /// True if the meter has had no room for some streams. They get no events until retry_paused() finds room.
  [[nodiscard]] bool waits_for_memory() const;
  void retry_paused();
  /// Answers the progress requests that have become answerable.
  void answer_progress(const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header);
  /// Sends a note to each watcher of the stream that is up to date, also if it has not asked for notes.
  void send_last_notes(StreamId stream, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  /// The streams for which send_last_notes() has finished since the last call.
  std::vector<StreamId> take_notified();
  /// Periodic progress notes.
  void tick(Instant now, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header);

  /// What the streams must be told since the last call, as far as it is complete.
  std::vector<StreamOutput> take_output();

  [[nodiscard]] size_t watchers() const;
  [[nodiscard]] size_t slow_watchers() const;  ///< those behind
  [[nodiscard]] size_t streams() const;
  [[nodiscard]] uint64_t events_sent() const;  ///< since the start, each as often as there were watchers for it
  [[nodiscard]] uint64_t events_pending() const;  ///< those of them in queues that take_output() has not emptied

 private:
  struct State;
  std::unique_ptr<State> state_;
};

}  // namespace rallypoint::watch
