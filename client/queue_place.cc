#include "client/queue_place.h"

#include <algorithm>
#include <charconv>

namespace rallypoint::client {

Duration QueueDeadline::for_short_call() const { return timeout_.us > 0 ? std::max(end_ - client_.now(), kShortCallMin) : Duration(); }

Duration QueueDeadline::for_wait() const { return timeout_.us > 0 ? std::min(for_short_call(), timeout_) : Duration(); }

std::string queue_key(std::string_view name, int64_t lease) {
  char hex[16];
  const auto end = std::to_chars(hex, hex + sizeof hex, static_cast<uint64_t>(lease), 16).ptr;
  return std::string(name) + "/" + std::string(hex, end);
}

Result<v3electionpb::LeaderKey> wait_in_queue(KeptLease& lease, std::string_view name, std::optional<std::string_view> value, Duration timeout) {
  const QueueDeadline deadline(lease.client(), timeout);
  const Duration wait = timeout.us > 0 ? timeout : Duration::micros(-1);
  return wait_until_first(lease, name, value, [&](const auto& method, const auto& request, bool is_wait) {
    return lease.client().call(method, request, {.timeout = is_wait ? wait : deadline.for_short_call(), .held = is_wait});
  });
}

void leave_queue(KeptLease& lease, std::string_view name) {
  if (lease.is_lost()) return;
  CallOptions options;
  options.timeout = Duration::seconds(2);
  options.fail_fast = true;
  const std::string key = queue_key(name, lease.id());
  const auto place = lease.client().call(kRange, range_request(key), options);
  if (!place.is_ok() || place->kvs().empty()) return;
  // A member that was frozen may do this late, when the lease waits again and the key has been written anew.
  (void)lease.client().call(kTxn, Txn().when(mod_revision(key) == place->kvs(0).mod_revision()).then(del(key)).request(), options);
}

Status delete_place(KeptLease& lease, const std::string& key, int64_t fence) {
  if (const Status lost = lease.status(); !lost.is_ok()) return Status(Code::kAborted, key + " was lost: " + lost.message());
  // Not kUnlock: a member that was frozen may do this late, when the lease has the lock again, under the same key.
  const auto deleted = lease.client().call_or_send(kTxn, Txn().when(create_revision(key) == fence).then(del(key)).request());
  RALLY_RETURN_IF_ERROR(deleted.status());
  return deleted->succeeded() ? Status::ok() : Status(Code::kAborted, key + " was lost: the key was deleted, or its lease has ended");
}

}  // namespace rallypoint::client
