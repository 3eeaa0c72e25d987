// Estimates how many bytes of the disk a write takes, in the log and in the engine, until it is compacted.
//
// A short request can cost much, so an estimate is an upper bound with four parts:
//
// 1. The request is in the log, and its values are in rows.
// 2. Each row that it adds or deletes repeats its names.
// 3. It may write old rows again: for example a value that it keeps.
// 4. With an idempotency key its answer is a row too, with the values that it reads.
//
// The estimates read this member's state and its unapplied writes, so they are no replicated rules.
// tests/server/node/write_cost_bound_test.cc compares them with the real batches of every RPC.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "server/common/protocol/v3_kinds.h"
#include "server/state/state_machine.h"
#include "server/state/unapplied_writes.h"

namespace rallypoint::server {

struct WriteCost {
  /// 0 for the small writes that the cluster needs to run and to free space, such as renewals, alarms and
  /// compactions.
  uint64_t bytes = 0;
  uint64_t deleted_keys = 0;
  bool adds_rows = false;  ///< False if it only deletes.
  /// The part of `bytes` that few such writes take. The disk must
  /// have room for it, but it does not make the write a large one.
  uint64_t rare_bytes = 0;
  /// True for a leader's own report. It only reduces the room of other writes.
  bool is_never_refused = false;
  /// Names the old rows that are part of `bytes` and that an entry writes only once. Empty if there are none.
  std::string rewritten_rows = {};
  /// For UnappliedWrites::add().
  std::vector<UnappliedBytes> unapplied = {};

  /// Adds the amounts, and leaves the last three fields alone.
  WriteCost& operator+=(const WriteCost& other);
};

/// WriteCost::rewritten_rows of the earlier commands of an entry.
using PaidRows = std::set<std::string>;

struct ServiceWrite {
  service::Kind kind;
  std::string_view request;
  WriteKey key;
  const PaidRows& paid;
  bool is_of_member = false;  ///< The member proposes it in its own name.
};

class WriteCosts {
 public:
  /// What the engine writes for a row besides its key and value, with the marks that delete it later.
  static constexpr uint64_t kRowBytes = 96;
  /// A write that the cluster needs is free if its estimate is at most this.
  static constexpr uint64_t kFreeBytesMax = 4096;

  /// Counting ends soon after `bytes_max`. The state and `unapplied` must not change while this object
  /// exists. Null means that all writes are applied.
  WriteCosts(const StateMachine& machine, uint64_t bytes_max, const UnappliedWrites* unapplied = nullptr)
      : machine_(machine), unapplied_(unapplied), bytes_max_(bytes_max) {}

  /// Of an encoded pb::Command.
  [[nodiscard]] WriteCost of_command(std::string_view bytes, const PaidRows& paid = {}) const;
  [[nodiscard]] WriteCost of_v3(V3WriteKind kind, std::string_view request,
                                std::string_view idempotency_key = {}) const;
  [[nodiscard]] WriteCost of_v2(const v2::WriteRequest& request) const;
  [[nodiscard]] WriteCost of_service(const ServiceWrite& write) const {
    return machine_.service().cost_of(write, *this);
  }

  /// Of an entry without commands, which ends the leases and v2 keys that are overdue at its time.
  [[nodiscard]] WriteCost of_expiry(Instant cluster_time) const;
  [[nodiscard]] WriteCost of_v2_expiry(Instant cluster_time) const;
  [[nodiscard]] WriteCost of_lease(int64_t id) const;

 protected:
  using Subject = UnappliedBytes::Kind;

  template <class Message>
  static Message parsed_or_empty(std::string_view bytes) {
    Message message;
    if (!message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) message.Clear();
    return message;
  }
  [[nodiscard]] UnappliedWrites::Total unapplied(Subject kind, std::string_view name = {}) const;
  /// `answer_bytes` is the size of the answer without its header.
  void add_kept_answer(const WriteKey& key, uint64_t answer_bytes, WriteCost& cost) const;

  const StateMachine& machine_;
  const UnappliedWrites* const unapplied_;

 private:
  [[nodiscard]] WriteCost of_v3_write(V3WriteKind kind, std::string_view request, const WriteKey& key) const;
  [[nodiscard]] WriteCost of_put(const etcdserverpb::PutRequest& put) const;
  /// These two add the keys that they look at to `visits`.
  WriteCost of_range(std::string_view key, std::string_view range_end, uint64_t& visits) const;
  WriteCost of_txn(const etcdserverpb::TxnRequest& txn, uint64_t& visits) const;
  [[nodiscard]] uint64_t visits_max() const;
  [[nodiscard]] uint64_t old_row_bytes(std::string_view key) const;
  [[nodiscard]] uint64_t v3_answer_bytes(V3WriteKind kind, std::string_view request) const;
  [[nodiscard]] WriteCost of_auth(std::string_view request) const;
  [[nodiscard]] WriteCost of_v2_delete(std::string_view path, bool is_recursive) const;

  const uint64_t bytes_max_;
};

}  // namespace rallypoint::server
