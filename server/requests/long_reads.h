// LongReads: decides which reads are answered at once, and runs the others in slices
// (server/requests/long_read.h). Connections take turns, so a client gains nothing by sending many reads.
//
//   queued --> running --> joining its pieces --> answered
//     ^                          |
//     +---- V3More ---- parked <-+  (a part of a stream was sent)
//
// The size of an answer is not known beforehand. So reads pause when the answers being built have reached
// their limit, except for one, which runs to its end. Reads also pause while their connection has no room for
// unsent answers (server/requests/output_budget.h).
//
// Owned by the node loop, single-threaded.
#pragma once

#include <cstdint>
#include <deque>
#include <list>
#include <map>
#include <memory>
#include <optional>

#include "server/calls/replies.h"
#include "server/calls/waiting_calls.h"
#include "server/requests/long_read.h"
#include "server/requests/output_budget.h"

namespace rallypoint::server {

class LongReads {
 public:
  struct Limits {
    /// A read that visits more keys is never answered at once.
    size_t at_once_keys_max = 128;
    /// Of all answers being built. Those below OutputBudget::Limits::light_connection_bytes may use as much
    /// again.
    size_t building_bytes_max = size_t{32} << 20;
    /// Of the requests that wait here. Beyond: ResourceExhausted.
    size_t connection_request_bytes_max = size_t{16} << 20;
    size_t request_bytes_max = size_t{128} << 20;
    OutputBudget::Limits unsent;
  };
  /// A read fails when it has kept compaction from deleting rows for this long.
  static constexpr Duration kCompactionDelayMax = Duration::seconds(60);
  /// The reads of a connection fail when all of them have waited for memory for this long.
  static constexpr Duration kPausedMax = Duration::seconds(60);
  /// A stream fails when its client has not taken a part for this long.
  static constexpr Duration kParkedMax = Duration::seconds(600);

  LongReads(const Limits& limits, Replies& replies)
      : limits_(limits), replies_(replies), unsent_(limits.unsent) {}

  /// True if a read that visits so many keys and bytes is to be answered at once. If not, add() it.
  bool admit_at_once(const Call& call, size_t keys, size_t bytes);
  /// For the answers that are made elsewhere.
  OutputBudget& unsent() { return unsent_; }
  /// Renews the allowance of admit_at_once().
  void end_turn() { turn_bytes_ = 0; }

  /// The call gets its answer or an error, unless it is cancelled.
  void add(const Call& call, std::unique_ptr<LongRead> read, size_t request_bytes, const RaftPosition& at);
  /// The same for the answer of a write that was applied. Every error says that the write was executed.
  void add_write_answer(const Call& call, std::shared_ptr<mvcc::Reader> reader, const RaftPosition& at);
  /// The client of a stream is ready for the next part. Unknown calls are ignored, also by cancel().
  void resume(const Call& call);
  void cancel(const Call& call);
  /// The calls that must end if their caller may have lost a permission. Not writes: their clients would
  /// repeat them.
  [[nodiscard]] std::vector<Call> revocable_calls() const;
  [[nodiscard]] const Limits& limits() const { return limits_; }

  [[nodiscard]] bool has_work() const { return !ready_.empty(); }
  /// Runs at most one slice. Requires has_work().
  void run_slice(const ReadContext& context, Instant now);
  /// Reports the time of the last slice. If it built a large answer in one step, the next such read of its
  /// connection waits (server/requests/step_pause.h).
  void on_slice_ended(Instant from, Instant to);
  [[nodiscard]] bool waits_for_memory() const { return !paused_.empty(); }
  /// Lets the reads that wait for memory try again.
  void retry_paused();
  /// Ends the reads that have passed kCompactionDelayMax or kParkedMax.
  void expire(int64_t compacted, Instant now, const RaftPosition& at);
  /// Ends the reads that have begun on the former state.
  void state_replaced(const RaftPosition& at);

  /// How many reads of a few keys were admitted since the start.
  [[nodiscard]] uint64_t small_reads() const { return small_reads_; }

 private:
  struct Job {
    Call call;
    std::unique_ptr<LongRead> read;
    size_t request_bytes = 0;
    bool answers_write = false;
    mvcc::Pieces pieces;
    LongRead::Progress progress = LongRead::Progress::kIncomplete;
    size_t bytes = 0;                                 ///< its share of building_bytes_
    std::optional<std::list<Job*>::iterator> queued;  ///< in its connection's queue, unless it is parked
    std::optional<std::list<Job*>::iterator> begun;   ///< in begun_
    std::optional<Instant> parked_since, delays_compaction_since;
  };
  /// One connection. It is forgotten when it has no jobs and is not scheduled.
  struct Client {
    std::list<Job*> queue;  ///< the first kRunningMax take turns
    size_t request_bytes = 0;
    bool is_scheduled = false;  ///< it is in ready_ or paused_
    std::optional<Instant> paused_since;
  };

  /// Returns null if too many requests wait.
  Job* add_job(const Call& call, std::unique_ptr<LongRead> read, size_t request_bytes);
  void enqueue(Job& job);
  [[nodiscard]] bool is_in_step_pause(const Job& job, Instant now) const;
  /// May make the job the one that exceeds the limit.
  bool claim_memory(const Job& job);
  void pause(const ConnectionKey& connection, Instant now, const RaftPosition& at);
  void advance(Job& job, const ReadContext& context);
  void send(Job& job, const RaftPosition& at);
  /// Takes the job out of its queue, and releases its share of the memory.
  void dequeue(Job& job);
  void remove(Job& job);
  void fail(Job& job, Status status, const RaftPosition& at);

  const Limits limits_;
  Replies& replies_;
  OutputBudget unsent_;
  std::map<CallKey, Job> jobs_;
  std::list<Job*> begun_;
  std::map<ConnectionKey, Client> clients_;
  std::deque<ConnectionKey> ready_, paused_;
  /// The connection for which the last slice built a large answer in one step.
  std::optional<ConnectionKey> long_step_of_;
  std::map<ConnectionKey, Instant> step_pauses_;  ///< their ends; expire() removes those that have passed
  const Job* over_limit_ = nullptr;               ///< the one job that does not pause
  size_t building_bytes_ = 0;
  size_t request_bytes_ = 0;
  size_t turn_bytes_ = 0;
  uint64_t small_reads_ = 0;
};

}  // namespace rallypoint::server
