// StoreReplies sends the replies of the worker store. After a write has changed a key that agents may have
// cached, it delays all replies about that run until the agents' leases have ended, and keeps their order
// (rendezvous/tcpstore/cache_rules.h). It also logs that a store is full, which TCPStore clients can't be
// told.
//
// It keeps at most one reply for each call, for about kRevocationDelay. Owned by RallyRequests;
// single-threaded.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "rendezvous/store/worker_store.h"
#include "server/common/protocol/api.h"
#include "server/coordination/calls/replies.h"
#include "server/node/requests/long_reads.h"

namespace rallypoint::server {

class StoreReplies {
 public:
  StoreReplies(Replies& replies, LongReads& long_reads) : replies_(replies), long_reads_(long_reads) {}

  /// Copying this much takes about 0.3 ms. Beyond it, a connection has no room until the next turn.
  static constexpr size_t kConnectionBytesPerTurn = size_t{512} << 10;

  /// False while the connection has too many bytes in replies that are delayed, unread or of this turn.
  [[nodiscard]] bool has_room(const Call& call) const;
  /// An answer of this size was built in this turn.
  void count(const Call& call, size_t bytes) {
    if (bytes >= MemoryPlan::kSmallAnswerBytes) turn_bytes_[call.account] += bytes;
  }
  /// True if an equal response was just sent, so that this one would take no further memory.
  [[nodiscard]] bool is_shared(std::string_view response) const { return shared_.contains(response); }
  /// Returns true if a connection has reached kConnectionBytesPerTurn in this turn.
  bool end_turn();

  /// Begins a delay for each run with a new revocation. Must be called between a change of the store and
  /// add().
  void notice_revocations(const rendezvous::WorkerStore& store, Instant now);
  /// The store was replaced by one that counts its revocations anew.
  void store_replaced() { revocations_seen_ = 0; }
  /// Sends the final answer of a call, now or after its run's delay.
  void add(const RallyCall& call, rendezvous::Answer answer, Instant now, const RaftPosition& at);
  /// Takes the call if it lists a large store. It gets the present keys from a long read, which begins now or
  /// after its run's delay.
  bool add_long_list(const RallyCall& call, const rendezvous::WorkerStore& store, Instant now,
                     const RaftPosition& at);
  /// Sends the replies whose delay is over.
  void expire(Instant now, const RaftPosition& at);
  [[nodiscard]] bool is_delaying() const { return !delays_.empty(); }

 private:
  struct Delay {
    std::string run;
    Instant noticed;
    /// Set at the first later reading of the clock, because `noticed` may have been read before the commit.
    std::optional<Instant> until;
    std::vector<std::tuple<Call, Result<Bytes>, Charge>> replies;
    std::vector<std::pair<Call, std::unique_ptr<LongRead>>> lists;
  };

  Delay* find_delay(const RallyCall& call);
  Result<Bytes> share(rendezvous::Answer answer);
  void send(Call call, Result<Bytes> response, const RaftPosition& at);

  Replies& replies_;
  LongReads& long_reads_;
  std::map<Account, size_t> turn_bytes_;  ///< without small replies
  uint64_t revocations_seen_ = 0;
  std::deque<Delay> delays_;  ///< oldest first
  /// The large responses since the last expire(), so that ranks that read one value share its memory.
  std::map<std::string_view, Bytes> shared_;
  std::optional<Instant> warned_at_;
};

}  // namespace rallypoint::server
