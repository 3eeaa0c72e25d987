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
  const auto place = wait_in_queue(lease, name, std::nullopt, timeout);
  if (place.is_ok()) return std::unique_ptr<HeldLock>(new HeldLock(std::move(own), lease, place->key(), place->rev()));
  if (own) (void)own->revoke(QueueDeadline::kShortCallMin);
  else leave_queue(lease, name);
  return place.status();
}

HeldLock::~HeldLock() {
  if (!own_) (void)release();  // A lease of its own is revoked, which deletes the key.
}

Status HeldLock::release() {
  if (released_.exchange(true)) return Status(Code::kAborted, "the lock was released before");
  return delete_place(lease_, key_, fence_);
}

}  // namespace rallypoint::client
