// Proposals: the writes of this node's clients, from the moment they are taken until they have been applied
// here. They are proposed, proposed again when the log lacks them or the leader changes, and applied once
// however often that happens (server/state/sessions.h).
//
// Bulk writes, the large ones of the v3 API, are proposed a few at a time. So other writes need not wait
// until the disks and links have taken all of them.
//
// Owned by the node loop, single-threaded. Knows neither Raft nor what a write means.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <limits>
#include <optional>
#include <string>
#include <vector>

#include "server/calls/waiting_calls.h"
#include "server/protocol/api.h"

namespace rallypoint::server {

class Proposals {
 public:
  enum class Kind : uint8_t {
    kV2,
    kV3,
    kRally,
    kRenewals,
    kInternal
  };  ///< who waits; kRenewals: server/coordination/lease_renewals.h; kInternal: nobody
  explicit Proposals(NodeId self) : self_(self) {}

  /// Called once per process, when the registration has been applied: from now on writes can be proposed.
  void set_incarnation(uint64_t incarnation) { incarnation_ = incarnation; }
  [[nodiscard]] uint64_t incarnation() const { return incarnation_; }

  /// Sets the time at which writes are added and end, which only durations() depends on.
  void set_time(Instant now) { now_ = now; }
  /// How long the writes of clients took until they were applied or timed out.
  [[nodiscard]] const Histogram::Picture& durations() const { return durations_; }

  /// `body`: an encoded pb::Command that has its body and no origin. Returns the write's sequence.
  uint64_t add(Call call, Kind kind, std::string body, Instant deadline);
  /// For what is true only now, and would do harm behind what is proposed later: it is proposed once. If the
  /// leader does not take it, it is lost. Nobody waits for it.
  void add_once(std::string body);

  /// Commands to hand to the leader now. Empty before the registration.
  std::vector<Bytes> take(Instant now);
  /// True if commands were added since the last take().
  [[nodiscard]] bool has_new() const { return propose_from_ < writes_.next_number() || can_release_bulk(); }
  /// True if take() would propose a bulk write that it has held back.
  [[nodiscard]] bool can_release_bulk() const {
    return !held_.empty() && proposed_bulk_bytes_ < kProposedBulkBytesMax;
  }
  /// Proposes everything outstanding again (the leader changed).
  void again();
  /// Proposes again what is not in the leader's log `retry_after` after its proposal. What `is_logged` finds
  /// there waits for again().
  void retry(Instant now, Duration retry_after, const std::function<bool(uint64_t sequence)>& is_logged);

  struct Waiter {
    Call call;
    Kind kind = Kind::kInternal;
  };
  /// It was applied; whom to tell. nullopt: not ours any more.
  std::optional<Waiter> finish(uint64_t sequence);
  /// Ends those whose deadline has passed; cheap when there are none. `proposed` = it may still be executed.
  /// True: it goes on until it is applied, since something follows from it.
  void expire(Instant now, const std::function<bool(const Waiter&, bool proposed)>& late);
  /// Ends those for which `is_applied` says so: applied by way of a snapshot, so that the answer is lost.
  void finish_if(const std::function<bool(uint64_t sequence)>& is_applied,
                 const std::function<void(const Waiter&)>& ended);

  /// Drops the call's bulk write if it was never proposed, so that it cannot follow a later write of its
  /// client. Returns true then.
  bool withdraw_bulk(const Call& call);
  /// True if the call has a waiting write of this kind.
  [[nodiscard]] bool has(const Call& call, Kind kind) {
    const auto it = writes_.find_call(call);
    return it != writes_.end() && it->second.kind == kind;
  }
  /// Empty if nobody waits for this write.
  [[nodiscard]] Call call_of(uint64_t sequence) {
    const auto it = writes_.find(sequence);
    return it != writes_.end() ? it->second.call : Call();
  }
  [[nodiscard]] size_t waiting() const { return writes_.size(); }
  static constexpr size_t kBulkWriteBytes = 64 << 10;
  /// Of the bulk writes that are proposed and not applied. Later ones wait, for at most half of their time.
  static constexpr size_t kProposedBulkBytesMax = 8 << 20;

 private:
  struct Write {
    Call call;
    Kind kind = Kind::kInternal;
    Bytes command;  ///< without its origin until it is first proposed
    Charge charge;
    Instant deadline;
    Instant added;
    bool proposed = false;
    bool once = false;           ///< see add_once()
    uint32_t times_missing = 0;  ///< how often retry() has not found it in the log of the present leader

    [[nodiscard]] bool is_bulk() const { return charge.bytes() >= kBulkWriteBytes && kind == Kind::kV3; }
  };
  static constexpr Instant kNever{std::numeric_limits<int64_t>::max()};
  Waiter end(WaitingCalls<Write>::Iterator it);

  NodeId self_;
  uint64_t incarnation_ = 0;
  Instant now_;
  Histogram::Picture durations_;
  WaitingCalls<Write> writes_;  ///< by sequence; the first one is the low water
  uint64_t propose_from_ = 1;   ///< the present leader has not been given the writes from this sequence on
  std::vector<uint64_t> lost_;  ///< earlier ones that it must be given again
  /// Earlier bulk writes that were never proposed, and until when they may wait.
  std::deque<std::pair<Instant, uint64_t>> held_;
  size_t proposed_bulk_bytes_ = 0;
  std::deque<std::pair<Instant, uint64_t>>
      to_check_;  ///< when which sequence was proposed, until retry() has looked for it
};

}  // namespace rallypoint::server
