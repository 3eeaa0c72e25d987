// Estimates how many bytes of the disk a write takes, in the log and in the engine, until it is compacted.
//
// A short request can cost much: a delete stores the name of each key again, and a put with ignore_value
// or an append stores the old value again. The estimates read this member's state, so they are no replicated
// rules.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <string_view>

#include "server/state/state_machine.h"
#include "server/state/v3_kinds.h"

namespace rallypoint::server {

struct WriteCost {
  /// 0 for what the cluster needs to run and to free space, such as renewals, alarms and compactions.
  uint64_t bytes = 0;
  uint64_t deleted_keys = 0;
  bool adds_rows = false;  ///< False if it only deletes.
  /// Of an append: it names the key whose old value is part of `bytes`.
  std::string appended_key = {};

  WriteCost& operator+=(const WriteCost& other);
};

/// The keys to which earlier commands of an entry append. Only the last value of an entry reaches the disk.
using AppendedKeys = std::set<std::string>;

class WriteCosts {
 public:
  /// Counting ends soon after `bytes_max`. The state must not change while this object exists.
  /// Writes that are not applied yet may give any key a value of `unapplied_value_bytes`.
  WriteCosts(const StateMachine& machine, uint64_t bytes_max, uint64_t unapplied_value_bytes = 0)
      : machine_(machine), bytes_max_(bytes_max), unapplied_value_bytes_(unapplied_value_bytes) {}

  /// Of an encoded pb::Command.
  [[nodiscard]] WriteCost of_command(std::string_view bytes, const AppendedKeys& paid = {}) const;
  [[nodiscard]] WriteCost of_v3(V3WriteKind kind, std::string_view request,
                                std::string_view idempotency_key = {}) const;
  [[nodiscard]] WriteCost of_v2(const v2::WriteRequest& request) const;
  [[nodiscard]] WriteCost of_rally(rendezvous::Kind kind, std::string_view request,
                                   std::string_view idempotency_key = {},
                                   const AppendedKeys& paid = {}) const;

  /// Of an entry without commands, which ends the leases and v2 keys that are overdue at its time.
  [[nodiscard]] WriteCost of_expiry(Instant cluster_time) const;
  [[nodiscard]] WriteCost of_v2_expiry(Instant cluster_time) const;
  [[nodiscard]] WriteCost of_lease(int64_t id) const;

 private:
  [[nodiscard]] WriteCost of_put(const etcdserverpb::PutRequest& put) const;
  /// These two add the keys that they look at to `visits`.
  WriteCost of_range(std::string_view key, std::string_view range_end, uint64_t& visits) const;
  WriteCost of_txn(const etcdserverpb::TxnRequest& txn, uint64_t& visits) const;
  [[nodiscard]] WriteCost of_v2_delete(std::string_view path, bool is_recursive) const;
  [[nodiscard]] uint64_t visits_max() const;

  const StateMachine& machine_;
  const uint64_t bytes_max_;
  const uint64_t unapplied_value_bytes_;
};

}  // namespace rallypoint::server
