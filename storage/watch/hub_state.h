// What the parts of the watch hub share (watch_hub.cc, catch_up.cc, cohorts.cc, walks.cc). Private to storage/watch.
//
// A watcher is in exactly one place:
//   synced   in its group: it has been told everything up to State::published, unless State::has_missed_snapshot()
//   behind   in State::behind: its cohort's `next` is the first revision that it has not been told; history will tell it
//   stalled  in its stream's list: behind, and the stream takes nothing at the moment
//   future   in State::future: `next` is beyond what there is; it hears nothing until then, not even progress
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>

#include "raft/base/check.h"
#include "raft/base/keyed_hash.h"
#include "storage/watch/hash_chains.h"
#include "storage/watch/history_window.h"
#include "storage/watch/response.h"
#include "storage/watch/watch_hub.h"
#include "storage/watch/watcher_set.h"

namespace rallypoint::watch {

struct Cohort;
struct Stream;

struct Watcher {
  enum class Where : uint8_t { kNowhere, kSynced, kBehind, kStalled, kFuture };

  int64_t id = 0;
  Stream* stream = nullptr;
  Group* group = nullptr;
  Instant last_sent;
  Watcher* next_of_hash = nullptr;
  // Of those that are not synced: links and the first revision to be told. Of the others: the place in the group.
  Watcher* before = nullptr;
  Watcher* behind = nullptr;
  union {
    int64_t next = 0;
    size_t place;
    Cohort* cohort;  ///< while it is behind
  };
  Where where = Where::kNowhere;
  bool progress_notify = false;
  bool generation = false;      ///< State::generation when it became synced
  uint32_t event_revision = 0;  ///< The low bits of the revision of its newest event.

  [[nodiscard]] static size_t hash_of(int64_t id) { return KeyedHash()(id); }
  [[nodiscard]] size_t hash() const { return hash_of(id); }
};

/// A doubly linked list through the watchers themselves.
class WatcherQueue {
 public:
  [[nodiscard]] bool empty() const { return first_ == nullptr; }
  [[nodiscard]] Watcher* first() const { return first_; }
  [[nodiscard]] size_t size() const { return size_; }
  void push_back(Watcher& watcher) {
    watcher.before = last_;
    watcher.behind = nullptr;
    (last_ != nullptr ? last_->behind : first_) = &watcher;
    last_ = &watcher;
    ++size_;
  }
  void erase(Watcher& watcher) {
    (watcher.before != nullptr ? watcher.before->behind : first_) = watcher.behind;
    (watcher.behind != nullptr ? watcher.behind->before : last_) = watcher.before;
    --size_;
  }

 private:
  Watcher* first_ = nullptr;
  Watcher* last_ = nullptr;
  size_t size_ = 0;
};

/// The watchers that need the history from the same revision on.
struct Cohort {
  /// Not by address, so that the order of the output is the same in every run.
  struct ByInterest {
    bool operator()(const Group* a, const Group* b) const;
  };
  int64_t next = 0;
  size_t size = 0;
  std::map<const Group*, WatcherQueue, ByInterest> by_group;
};

/// The watchers that are behind. A slice of history visits only those for which it has events; the others move as a whole.
class Cohorts {
 public:
  void add(Watcher& watcher, int64_t next);
  void erase(Watcher& watcher);
  /// All watchers at revision `from` continue at `to`.
  void move(int64_t from, int64_t to);
  /// A watcher at this revision, and of this group if one is given; null = none.
  [[nodiscard]] Watcher* first_at(int64_t next, const Group* group = nullptr) const;
  /// The first revision from this one on that has watchers.
  [[nodiscard]] std::optional<int64_t> at_or_after(int64_t revision) const;
  /// The last revision before this one that has watchers.
  [[nodiscard]] std::optional<int64_t> before(int64_t revision) const;
  /// These two require !empty().
  [[nodiscard]] int64_t oldest() const { return by_next_.begin()->first; }
  [[nodiscard]] int64_t newest() const { return by_next_.rbegin()->first; }
  [[nodiscard]] bool empty() const { return size_ == 0; }
  [[nodiscard]] size_t size() const { return size_; }

 private:
  std::map<int64_t, Cohort> by_next_;  ///< none is empty
  size_t size_ = 0;
};

struct Stream {
  /// The output from this position on stays until the load has finished.
  struct Hold {
    size_t position = 0;
    std::shared_ptr<const mvcc::RowLoad> load;
  };

  /// What is left of WatchHub::cancel_if().
  struct Review {
    WatchHub::CancelReason reason_for;
    size_t bucket = 0;         ///< the next one of `watchers`
    bool is_repeated = false;  ///< the earlier buckets were seen by an older `reason_for`
  };

  StreamId id = 0;
  Stream* next_of_hash = nullptr;
  std::unique_ptr<Review> review;
  bool open = true;
  bool progress_requested = false;
  bool has_output = false;
  bool is_paused = false;        ///< in State::paused
  bool is_resuming = false;      ///< in State::resuming
  uint32_t progress_notify = 0;  ///< watchers that want notes
  size_t not_synced = 0;
  size_t output_bytes = 0;
  uint64_t output_events = 0;    ///< since `output` was last empty
  int64_t next_id = 0;           ///< for the next watcher without an id of its own
  HashChains<Watcher, &Watcher::next_of_hash> watchers;
  WatcherQueue stalled;
  std::vector<Part> output;
  std::vector<Hold> holds;       ///< by position

  [[nodiscard]] size_t hash() const { return id; }
  [[nodiscard]] Watcher* find(int64_t watch_id) const {
    return watchers.find(Watcher::hash_of(watch_id), [&](const Watcher& watcher) { return watcher.id == watch_id; });
  }
};

/// A visit to all watchers of a stream, or of all streams (walks.cc).
struct Walk {
  enum class Kind : uint8_t {
    kNotes,      ///< Those that want progress notes, and have heard nothing since State::notes_since, get one.
    kLastNotes,  ///< WatchHub::send_last_notes()
    kReview,     ///< Stream::review
    kResync,     ///< Those that have missed a snapshot fall behind.
  };
  Kind kind = Kind::kNotes;
  std::optional<StreamId> stream;  ///< Without one, it begins a walk for each stream.
  size_t bucket = 0;               ///< the next one of the watchers or of the streams
};

/// A stream that only waits until its watchers are freed. It takes no events.
struct ClosedStream {
  std::unique_ptr<Stream> stream;
  size_t bucket = 0;  ///< the earlier ones are empty
};

/// Where a slice starts. The three take turns.
enum class SliceStart : uint8_t {
  /// The sweep goes from the oldest watcher to the present and takes along all that it passes. So any number
  /// of cohorts costs one pass over the history. The other two at most triple that.
  kSweep,
  /// The cohort nearest to the present, which needs only a few slices.
  kNewest,
  /// Each cohort in rotation, so that a watcher that was stalled need not wait for the next sweep.
  kRotation,
};

/// The history that has been read for the next slice. A slice consists of whole revisions, so a large
/// revision is read in several steps before it is served.
struct ReadHistory {
  int64_t from = 0;
  mvcc::Revision end;  ///< the first change that is not in `events`
  SliceStart start = SliceStart::kSweep;
  std::vector<mvcc::Event> events;
};

struct WatchHub::State {
  State(const Settings& s, OutputMeter* m) : settings(s), meter(m) {}
  Settings settings;
  OutputMeter* meter;
  WatcherSet set;
  HashChains<Stream, &Stream::next_of_hash> streams;  ///< owned
  Cohorts behind;
  int64_t sweep_at = 0;                      ///< see catch_up.cc
  int64_t rotation_at = 0;
  uint64_t slices = 0;                       ///< since nobody was behind
  std::optional<ReadHistory> unfinished;     ///< it ends inside a revision
  HistoryWindow::Reads reads;                ///< for take_reads()
  HistoryWindow window{settings.prefetch_bytes, reads};  ///< it is cleared when nobody is behind or stalled
  std::deque<std::shared_ptr<const mvcc::RowLoad>> slice_loads;  ///< of the last slices that needed one
  Status failure;                            ///< of a load for which a stream waits
  std::map<int64_t, WatcherQueue> future;    ///< by their first revision
  // These four may name streams that were closed since.
  std::vector<StreamId> with_output;
  std::vector<StreamId> paused;              ///< the meter had no room for them
  std::deque<StreamId> resuming;             ///< they take events again, and have stalled watchers
  std::set<StreamId> progress_requests;      ///< they wait for a note, and something has changed that may allow it
  size_t output_bytes = 0;                   ///< of all streams
  size_t watchers = 0;
  size_t stalled = 0;
  uint64_t events_sent = 0;
  void count_events(Stream& stream, uint64_t events) {
    events_sent += events;
    stream.output_events += events;
  }
  int64_t published = 0;                     ///< what everybody who is synced has been told; 0 = no watcher has been here yet
  Instant looked_for_progress;

  std::deque<Walk> walks;                  ///< they take turns
  std::deque<ClosedStream> closed;
  size_t steps_left = settings.walk_steps;  ///< until the next slice or take_output()
  size_t note_walks = 0, resync_walks = 0; ///< how many of these kinds are not finished
  Instant notes_since;                       ///< of the note walks that run
  std::optional<Instant> next_notes_since;   ///< of those that begin afterwards
  std::vector<StreamId> notified;            ///< for take_notified()
  bool generation = false;                   ///< changes with each snapshot, when no watcher of the older one is left
  int64_t resync_from = 0;                   ///< the first revision that the last snapshot has skipped
  /// True of a synced watcher that has been told only what precedes `resync_from`.
  [[nodiscard]] bool has_missed_snapshot(const Watcher& watcher) const { return watcher.generation != generation; }

  // What a stream is told, in order.
  void send(Stream& stream, int64_t watch_id, Bytes response) {
    if (!stream.has_output) {
      stream.has_output = true;
      with_output.push_back(stream.id);
    }
    stream.output_bytes += response.size();
    output_bytes += response.size();
    if (meter != nullptr && response.size() >= OutputMeter::kLargeBytes) meter->count(stream.id, response.size());
    stream.output.push_back({watch_id, std::move(response)});
  }
  void send(Watcher& watcher, const Response& response, Instant now) {
    Stream& stream = *watcher.stream;
    if (response.load != nullptr && (stream.holds.empty() || stream.holds.back().load != response.load))
      stream.holds.push_back({stream.output.size(), response.load});
    send(watcher, response.bytes, now);
  }
  void send(Watcher& watcher, const Bytes& response, Instant now) {
    watcher.last_sent = now;
    send(*watcher.stream, watcher.id, response);
  }
  /// Takes the stream's output up to its first unfinished hold.
  StreamOutput take_complete(Stream& stream);
  [[nodiscard]] bool has_workers() const { return settings.prefetch_bytes != 0; }
  /// Whether it can be given more events now.
  [[nodiscard]] bool takes(const Stream& stream) const {
    return stream.open && !stream.is_paused && stream.review == nullptr && stream.output_bytes < settings.stream_bytes_max &&
           (output_bytes < settings.output_bytes_max || stream.output_bytes < OutputMeter::kLargeBytes);
  }
  /// The same for events of this size. Pauses the stream if the meter has no room for them.
  bool admit(Stream& stream, size_t bytes);
  /// Must be called whenever takes() may have become true.
  void resume(Stream& stream);
  [[nodiscard]] Stream* find(StreamId id) const {
    return streams.find(id, [id](const Stream& stream) { return stream.id == id; });
  }

  // Where a watcher is.
  void leave_place(Watcher& watcher);
  void set_synced(Watcher& watcher);
  /// Behind, stalled or future.
  void set_next(Watcher& watcher, int64_t next);
  void remove(Watcher& watcher);
  /// Those who wait for revisions up to `last`: the ones that begin with `first` are synced, later ones have to look back.
  void wake_future(int64_t first, int64_t last);
  /// Frees a watcher that starts in `gap`, because its client may have seen changes that are lost.
  void end_in_gap(Watcher& watcher, const mvcc::RevisionGap& gap, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header);

  // watch_hub.cc
  void create(Stream& stream, const etcdserverpb::WatchCreateRequest& request, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  void refuse(Stream& stream, const std::string& reason, int64_t compact_revision, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header);
  void answer_progress(const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header);

  // walks.cc
  class Walker;
  /// A progress note for every watcher that wants one and has heard nothing since `since`.
  void note_progress(Instant since, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  void run_walks(const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  /// Frees watchers of closed streams for so many steps, and returns the steps that are left.
  size_t free_closed(size_t steps);
  /// Freeing a watcher takes as long as so many visits.
  static constexpr size_t kStepsToFree = 8;

  // catch_up.cc
  class Slice;
  void resume_stalled();
  /// `head` is the response's header. The watcher is freed.
  void end_as_compacted(Watcher& watcher, std::string head, int64_t compact_revision);
  /// Cancels watchers whose next revision is compacted. Returns true if none is left.
  bool cancel_compacted(const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header);
  ReadHistory choose_slice();
  [[nodiscard]] bool can_serve() const;
  /// Serves the first of the three kinds of slice whose history is in memory.
  Status serve_next_slice(const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  Status serve_slice(ReadHistory read, const mvcc::LoadedHistory* loaded, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
};

}  // namespace rallypoint::watch
