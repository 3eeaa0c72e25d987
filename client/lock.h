// Locks that the cluster hands out one at a time, in the order in which they were asked for (v3lockpb; whoever uses etcd's own
// clients waits in the same queue). A lock is held as long as its lease lives.
//
//   auto lock = HeldLock::take(client, "jobs/7", Duration::seconds(10));
//   if (lock.is_ok()) client.txn(Txn().when((*lock)->is_ours()).then(put("jobs/7/state", "done")));
//
// Whoever holds one may have lost it without knowing: a paused process, a clock, a cut cable. So what is written under it should
// carry its fence: to this store by is_ours(), to other ones by fence(), which grows from holder to holder.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <string_view>

#include "client/client.h"
#include "client/lease.h"

namespace rallypoint::client {

/// Thread-safe.
class HeldLock {
 public:
  /// Waits for it for at most `timeout` (0 = for ever) with a lease of its own, of `ttl`. DeadlineExceeded: others have it, or the
  /// member is silent. Unavailable: no member can be reached. Leaving the queue can take another half second.
  static Result<std::unique_ptr<HeldLock>> take(Client& client, std::string_view name, Duration ttl, Duration timeout = {});
  /// With a lease of the caller, which must outlive the lock. One lease takes a lock once: the second time it has it already.
  static Result<std::unique_ptr<HeldLock>> take(KeptLease& lease, std::string_view name, Duration timeout = {});
  /// Lets it go; the next one has it at once.
  ~HeldLock();
  HeldLock(const HeldLock&) = delete;
  HeldLock& operator=(const HeldLock&) = delete;

  /// Releases the lock now. OK means that it was held until this call. Aborted means that it was lost or released before. After
  /// another error, it may stay taken until its lease ends.
  Status release();

  /// False from the moment on at which it may be lost.
  [[nodiscard]] bool is_held() const { return !released_ && !lease_.is_lost(); }
  [[nodiscard]] KeptLease& lease() const { return lease_; }
  /// It exists as long as the lock is held.
  [[nodiscard]] const std::string& key() const { return key_; }
  /// The fencing token: the create revision of the key.
  [[nodiscard]] int64_t fence() const { return fence_; }
  /// Holds only while the lock does: for Txn().when().
  [[nodiscard]] etcdserverpb::Compare is_ours() const { return create_revision(key_) == fence_; }

 private:
  HeldLock(std::unique_ptr<KeptLease> own, KeptLease& lease, std::string key, int64_t fence)
      : own_(std::move(own)), lease_(lease), key_(std::move(key)), fence_(fence) {}
  static Result<std::unique_ptr<HeldLock>> take(std::unique_ptr<KeptLease> own, KeptLease& lease, std::string_view name, Duration timeout);

  std::unique_ptr<KeptLease> own_;
  KeptLease& lease_;
  std::string key_;
  int64_t fence_ = 0;
  std::atomic<bool> released_{false};
};

}  // namespace rallypoint::client
