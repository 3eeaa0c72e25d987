// LongReads: decides which reads are answered at once, and runs the others in slices
// (server/node/requests/long_read.h). Connections take turns, so a client gains nothing by sending many
// reads.
//
//   queued --> running --> joining its pieces --> answered
//     ^                          |
//     +---- V3More ---- parked <-+  (a part of a stream was sent)
//
// A read worker joins the pieces if that needs the disk, or if they are large and a core is free for it.
// It also loads the rows that a running read must look at, such as values to sort or compare.
//
// The size of an answer is not known beforehand. So a read pauses while there is no room to build it or to
// send it (server/common/protocol/memory_account.h). If it turns out too large beside the unread answers of
// others, it frees what it has built, and begins again when they have been read.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <cstdint>
#include <list>
#include <map>
#include <memory>
#include <optional>

#include "server/coordination/calls/fair_queue.h"
#include "server/coordination/calls/replies.h"
#include "server/coordination/calls/waiting_calls.h"
#include "server/node/requests/long_read.h"
#include "storage/mvcc/engine_read.h"

namespace rallypoint::server {

/// The part of a read that a worker does. It owns all that it uses, so any thread may run it.
/// Only the node loop may destroy it.
struct ReadTask {
  CallKey call;
  uint64_t number = 0;  ///< tells it from a task of an earlier read of the call
  mvcc::Pieces pieces;
  Charge charge;
  std::shared_ptr<const LongRead> read;  ///< It pins the rows, also after the call is cancelled.
  std::shared_ptr<void> state;           ///< See LongReads::keep_ranges().
  std::shared_ptr<mvcc::EngineRead> prefetch = nullptr;  ///< Instead of a call and its pieces.
  Result<bool> is_complete = false;

  [[nodiscard]] bool is_long() const { return pieces.size() > mvcc::Keyspace::kSliceBytes; }
  void run();
};

/// Hears when the execution of a range begins and ends, for the metrics. Nothing depends on its times.
class RangeObserver {
 public:
  [[nodiscard]] virtual Instant begin_range() const = 0;
  virtual void end_range(Instant began, bool is_ok) = 0;

 protected:
  ~RangeObserver() = default;
};

/// The execution of one range. The default one stands for any other read.
struct ObservedRange {
  RangeObserver* observer = nullptr;
  Instant began = observer != nullptr ? observer->begin_range() : Instant();

  void end(bool is_ok) const {
    if (observer != nullptr) observer->end_range(began, is_ok);
  }
};

class LongReads {
 public:
  struct Limits {
    /// A read that visits more keys is never answered at once.
    size_t at_once_keys_max = 128;
    bool has_workers = false;  ///< The owner runs the results of take_tasks().
    bool has_spare_cores = false;
    RangeObserver* range_observer = nullptr;
  };
  /// A read fails when it has kept compaction from deleting rows for this long.
  static constexpr Duration kCompactionDelayMax = Duration::seconds(60);
  /// A read fails when it has kept a replaced state in memory and on disk for this long.
  static constexpr Duration kFormerStateMax = Duration::seconds(10);
  /// The reads of a connection fail when all of them have waited for memory for this long, and no
  /// client has read the answers that they wait for.
  static constexpr Duration kPausedMax = Duration::seconds(60);
  /// A stream fails when its client has not taken a part for this long.
  static constexpr Duration kParkedMax = Duration::seconds(600);

  LongReads(const Limits& limits, Replies& replies) : limits_(limits), replies_(replies) {}

  /// True if a read that visits so many keys and bytes is to be answered at once. If not, add() it.
  bool admit_at_once(const Call& call, size_t keys, size_t bytes);
  /// Renews the allowance of admit_at_once().
  void end_turn() { turn_bytes_ = 0; }

  /// The call gets its answer or an error, unless it is cancelled.
  void add(const Call& call, std::unique_ptr<LongRead> read, const RaftPosition& at,
           ObservedRange range = {});
  /// The same for a read that was admitted at once but needs the disk. It waits for no other read.
  void start_now(const Call& call, std::unique_ptr<LongRead> read, const ReadContext& context,
                 ObservedRange range = {});
  /// The same for the answer of a write that was applied. Every error says that the write was executed.
  void add_write_answer(const Call& call, std::shared_ptr<mvcc::Reader> reader, const RaftPosition& at);
  /// The client of a stream is ready for the next part. Unknown calls are ignored, also by cancel().
  void resume(const Call& call);
  void cancel(const Call& call);
  /// The calls that must end if their caller may have lost a permission. Not writes: their clients would
  /// repeat them.
  [[nodiscard]] std::vector<Call> revocable_calls() const;
  [[nodiscard]] const Limits& limits() const { return limits_; }

  [[nodiscard]] bool has_work() const { return queue_.has_ready(); }
  /// Runs at most one slice. Requires has_work().
  void run_slice(const ReadContext& context, Instant now);
  /// Reports the time of the last slice. If it built a large answer in one step, the next such read of its
  /// connection waits (server/node/requests/step_pause.h).
  void on_slice_ended(Instant from, Instant to);
  /// Each must be run and then given to on_task_done().
  std::vector<ReadTask> take_tasks() { return std::exchange(tasks_, {}); }
  void on_task_done(ReadTask task, const ReadContext& context);
  /// Makes a task of it.
  void prefetch(std::shared_ptr<mvcc::EngineRead> read);
  [[nodiscard]] bool waits_for_memory() const { return queue_.has_paused(); }
  /// Lets the reads that wait for memory try again.
  void retry_paused() { queue_.resume_all(); }
  /// Ends the reads that have passed kCompactionDelayMax or kParkedMax.
  void expire(int64_t compacted, Instant now, const RaftPosition& at);
  /// Lets the ranges that have begun go on for kFormerStateMax, although their state is being replaced.
  /// The caller must keep that state until the result has expired.
  std::weak_ptr<void> keep_ranges(Instant now);
  /// Ends all other reads that have begun on the former state.
  void state_replaced(const RaftPosition& at);

  /// How many reads of a few keys were admitted since the start.
  [[nodiscard]] uint64_t small_reads() const { return small_reads_; }

 private:
  struct Job {
    Call call;
    std::shared_ptr<LongRead> read;
    Charge waiting, building;
    ObservedRange range;
    bool answers_write = false;
    bool is_short = false;        ///< from start_now()
    uint64_t task = 0;            ///< the number of the task for which it waits; 0 = none
    std::shared_ptr<void> state;  ///< state_ when it began
    mvcc::Pieces pieces;
    LongRead::Progress progress = LongRead::Progress::kIncomplete;
    std::optional<FairQueue<Job*>::Position>
        queued;  ///< in its connection's queue, unless it is parked or a worker has its pieces
    std::optional<std::list<Job*>::iterator> begun;  ///< in begun_
    std::optional<Instant> parked_since, delays_compaction_since, kept_since;
    std::optional<Instant> paused_since;  ///< only of the first job of a line
    size_t paused_behind_bytes = 0;       ///< Account::blocking_bytes() at that time
    size_t expected_bytes = 0;            ///< it waits until the member can hold such an answer
  };

  Job& add_job(const Call& call, std::unique_ptr<LongRead> read, size_t held_bytes);
  void begin(Job& job);
  void enqueue(Job& job);
  [[nodiscard]] bool is_in_step_pause(const Job& job, Instant now) const;
  /// May make the job the one that exceeds the limit.
  static bool claim_memory(Job& job);
  void pause(std::list<Job*>& line, Instant now, const RaftPosition& at);
  void advance(Job& job, const ReadContext& context);
  Status build_slice(Job& job, const ReadContext& context);
  /// Makes the job wait for room for its answer. Returns true if it has freed all that it had built.
  bool postpone(Job& job);
  void join(Job& job, const ReadContext& context);
  void send(Job& job, const RaftPosition& at);
  /// Takes the job out of its queue, and releases its share of the memory.
  void dequeue(Job& job);
  void remove(Job& job);
  void fail(Job& job, Status status, const RaftPosition& at);

  const Limits limits_;
  Replies& replies_;
  std::map<CallKey, Job> jobs_;
  std::list<Job*> begun_;
  FairQueue<Job*> queue_;  ///< the first kRunningMax of a line take turns
  /// The connection for which the last slice built a large answer in one step.
  std::optional<Account> long_step_of_;
  std::map<Account, Instant> step_pauses_;  ///< their ends; expire() removes those that have passed
  std::vector<ReadTask> tasks_;
  uint64_t tasks_started_ = 0;
  std::shared_ptr<void> state_ = std::make_shared<char>();  ///< It counts the readers of the present state.
  size_t turn_bytes_ = 0;
  uint64_t small_reads_ = 0;
};

}  // namespace rallypoint::server
