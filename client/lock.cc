#include "client/lock.h"

#include "client/queue_place.h"

namespace rallypoint::client {

Result<std::unique_ptr<HeldLock>> HeldLock::take(Client& client, std::string_view name, Duration ttl, Duration timeout) {
  const QueueDeadline deadline(client, timeout);
  auto lease = KeptLease::grant(client, ttl, deadline.for_short_call());
  if (!lease.is_ok()) return lease.status();
  KeptLease& kept = **lease;
  return take(std::move(*lease), kept, name, deadline.for_wait());
}

Result<std::unique_ptr<HeldLock>> HeldLock::take(KeptLease& lease, std::string_view name, Duration timeout) {
  return take(nullptr, lease, name, timeout);
}

Result<std::unique_ptr<HeldLock>> HeldLock::take(std::unique_ptr<KeptLease> own, KeptLease& lease, std::string_view name, Duration timeout) {
  RALLY_RETURN_IF_ERROR(lease.status());
  Client& client = lease.client();
  const QueueDeadline deadline(client, timeout);
  const auto give_up = [&](Status why) {
    if (own) (void)own->revoke(QueueDeadline::kShortCallMin);
    else leave_queue(lease, name);
    return why;
  };
  v3lockpb::LockRequest request;
  request.set_name(std::string(name));
  request.set_lease(lease.id());
  CallOptions options;
  options.timeout = timeout.us > 0 ? timeout : Duration::micros(-1);
  options.held = true;
  const auto answer = client.call(kLock, request, options);
  if (!answer.is_ok()) return give_up(answer.status());
  // The token is the key's; that it still exists also shows that the lease lived until now.
  const auto place = client.call(kRange, range_request(answer->key()), {.timeout = deadline.for_short_call()});
  if (!place.is_ok()) return give_up(place.status());
  if (place->kvs().empty() || lease.is_lost()) return give_up(Status(Code::kAborted, "the lease was lost while the lock was taken; try again"));
  return std::unique_ptr<HeldLock>(new HeldLock(std::move(own), lease, answer->key(), place->kvs(0).create_revision()));
}

HeldLock::~HeldLock() {
  if (!own_) (void)release();  // A lease of its own is revoked, which deletes the key.
}

Status HeldLock::release() {
  if (released_.exchange(true)) return Status(Code::kAborted, "the lock was released before");
  return delete_place(lease_, key_, fence_);
}

}  // namespace rallypoint::client
