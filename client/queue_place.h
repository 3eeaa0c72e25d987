// The place of a lease in the queue of a lock or an election: its key, as etcd and its clients name it.
#pragma once

#include <string>
#include <string_view>

#include "client/client.h"
#include "client/lease.h"

namespace rallypoint::client {

/// Shares the timeout of a lock or a campaign among its calls. A timeout of 0 means none.
class QueueDeadline {
 public:
  /// A short call gets this much even after the deadline, so that a new connection does not use up a short timeout.
  static constexpr Duration kShortCallMin = Duration::millis(500);

  QueueDeadline(const Client& client, Duration timeout) : client_(client), timeout_(timeout), end_(client.now() + timeout) {}
  /// The timeout for a call that a member answers at once.
  [[nodiscard]] Duration for_short_call() const;
  /// The timeout for the wait in the queue, or 0 for none.
  [[nodiscard]] Duration for_wait() const;

 private:
  const Client& client_;
  const Duration timeout_;
  const Instant end_;
};

std::string queue_key(std::string_view name, int64_t lease);

/// Enters the queue of an election. A timeout of 0 means none. After an error, the caller must leave the queue or revoke the lease.
Result<v3electionpb::LeaderKey> wait_until_elected(KeptLease& lease, std::string_view election, std::string_view value, Duration timeout);

/// For who gives up: the member that waited for us may be gone, and our key still be in the queue, where it would hold up
/// everybody as long as the lease is kept. Tries once, shortly; a cluster that cannot be reached is not asked again.
void leave_queue(KeptLease& lease, std::string_view name);

/// Deletes the key of a lock's holder or a leader. Returns Aborted if the key or its lease was lost before.
Status delete_place(KeptLease& lease, const std::string& key, int64_t fence);

}  // namespace rallypoint::client
