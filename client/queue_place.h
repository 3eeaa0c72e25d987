// The place of a lease in the queue of a lock or an election: its key, as etcd and its clients name it.
#pragma once

#include <optional>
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

/// Waits until `lease` is first in the queue of an election or, without a value, of a lock. Returns Aborted if the lease or
/// the key is lost by then. After an error, the caller must leave the queue or revoke the lease.
/// `call(method, request, is_wait)` returns the response. `is_wait` marks the call that waits for other holders.
template <class Lease, class Call>
Result<v3electionpb::LeaderKey> wait_until_first(const Lease& lease, std::string_view name, std::optional<std::string_view> value, Call call) {
  RALLY_RETURN_IF_ERROR(lease.status());
  const auto enter = [&](const auto& method, auto request) {
    request.set_name(std::string(name));
    request.set_lease(lease.id());
    return call(method, request, true);
  };
  v3electionpb::LeaderKey place;
  if (value) {
    v3electionpb::CampaignRequest request;
    request.set_value(std::string(*value));
    const auto won = enter(kCampaign, std::move(request));
    RALLY_RETURN_IF_ERROR(won.status());
    place = won->leader();
  } else {
    const auto locked = enter(kLock, v3lockpb::LockRequest());
    RALLY_RETURN_IF_ERROR(locked.status());
    // The fencing token is the key's create revision. The revision in the header can exceed the next holder's token.
    const auto stored = call(kRange, range_request(locked->key()), false);
    RALLY_RETURN_IF_ERROR(stored.status());
    place.set_key(locked->key());
    if (!stored->kvs().empty()) place.set_rev(stored->kvs(0).create_revision());
  }
  if (place.rev() != 0 && lease.status().is_ok()) return place;
  return Status(Code::kAborted, value ? "the lease was lost during the campaign; try again with a new lease"
                                      : "the lease was lost while the lock was taken; try again");
}

/// wait_until_first() through the lease's client. A timeout of 0 means none.
Result<v3electionpb::LeaderKey> wait_in_queue(KeptLease& lease, std::string_view name, std::optional<std::string_view> value, Duration timeout);
inline Result<v3electionpb::LeaderKey> wait_until_elected(KeptLease& lease, std::string_view election, std::string_view value, Duration timeout) {
  return wait_in_queue(lease, election, value, timeout);
}

/// For who gives up: the member that waited for us may be gone, and our key still be in the queue, where it would hold up
/// everybody as long as the lease is kept. Tries once, shortly; a cluster that cannot be reached is not asked again.
void leave_queue(KeptLease& lease, std::string_view name);

/// Deletes the key of a lock's holder or a leader. Returns Aborted if the key or its lease was lost before.
Status delete_place(KeptLease& lease, const std::string& key, int64_t fence);

}  // namespace rallypoint::client
