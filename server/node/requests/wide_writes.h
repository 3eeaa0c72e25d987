// WideWrites: the v3 writes whose compares or deletes visit many keys, until they are proposed.
//
// Every member applies such a write in one step, and all its clients wait meanwhile. So a member proposes one
// at a time and pauses after each (server/node/requests/step_pause.h). Connections take turns, and share the
// pause, so a client gains nothing by reconnecting. The pause does not depend on other activity, because the
// clients of other members are not visible here. There are no pauses while a write has used half of its time.
//
// A cold write, which will read rows that are not cached, also waits here, but only until a worker has loaded
// them. Then the node loop need not wait for the disk when it applies the write.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "server/coordination/calls/fair_queue.h"
#include "server/coordination/calls/proposals.h"
#include "storage/mvcc/engine_read.h"
#include "storage/mvcc/keyspace.h"

namespace rallypoint::server {

class WideWrites {
 public:
  /// A write is wide if it visits more keys, or compares more bytes of stored values.
  static constexpr size_t kNarrowKeysMax = 1024;
  static constexpr size_t kNarrowBytesMax = size_t{4} << 20;

  /// An estimate by the present state. It counts both branches of a transaction.
  [[nodiscard]] static bool is_wide(const etcdserverpb::TxnRequest& write, const mvcc::Keyspace& keyspace);

  explicit WideWrites(Proposals& proposals) : proposals_(proposals) {}

  void add(const Call& call, std::string command, Instant deadline, Instant now, WriteTraits traits = {});
  /// The write waits until on_loaded() is called with the result. If it ends before, its load is cancelled,
  /// so an overloaded disk does not work for clients that have left.
  uint64_t add_cold(const Call& call, std::string command, Instant deadline,
                    std::weak_ptr<mvcc::EngineRead> load, WriteTraits traits = {});
  /// Proposes the write, unless it has ended.
  void on_loaded(uint64_t number);
  /// Drops the write unless it has been proposed. Unknown calls are ignored.
  void cancel(const Call& call);
  /// Removes the writes whose deadline has passed. They have not been proposed.
  std::vector<Call> take_expired(Instant now);
  /// Proposes the next wide write if its time has come. Call this in every turn.
  void propose_if_due(Instant now);
  [[nodiscard]] bool is_due(Instant now);
  /// Entries were applied during this time, and their writes have left Proposals.
  void on_applied(Instant from, Instant to);
  [[nodiscard]] size_t waiting() const { return writes_.size(); }

 private:
  struct Write {
    Call call;
    std::string command;
    Instant deadline;  ///< when it becomes urgent, and after that `fails_at`
    Instant fails_at;
    Charge charge;
    WriteTraits traits;
    std::optional<FairQueue<uint64_t>::Position> queued;  ///< only of a wide write
    std::weak_ptr<mvcc::EngineRead> load = {};            ///< only of a cold write
    bool is_urgent = false;
  };
  Write remove(WaitingCalls<Write>::Iterator it);

  Proposals& proposals_;
  WaitingCalls<Write> writes_;
  FairQueue<uint64_t> queue_;     ///< of the numbers in writes_
  std::optional<Call> proposed_;  ///< until it has been applied
  Instant paused_until_;
  size_t urgent_writes_ = 0;
};

}  // namespace rallypoint::server
