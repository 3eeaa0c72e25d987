// The light API: keys, transactions, watches, leases, locks and elections, without Boost or protobuf in its
// headers. Programs include <rallypoint.h>, and docs/clients/cpp.md is the manual.
//
// Objects. Each class is a thread-safe handle. Copies share one object, which ends with the last copy and
// keeps its client alive until then. A callback that captures a copy of its own handle keeps the object for
// ever.
//
// Threads. Calls block. All callbacks and hooks of a client run on its callback thread, one at a time. They
// may call every function and destroy any handle, and they must not throw. A slow callback delays other
// callbacks, but no call and no lease. Destroying an object waits for its running callback, and none starts
// afterwards. A forked child needs a new client; inherited objects fail there and leave the parent's locks
// alone.
//
// Errors. A Result holds a value or a Status. Test is_ok() first: reading the value of an error aborts the
// process. After Unavailable or DeadlineExceeded, a write may or may not have been executed, but never twice.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "client/light/txn.h"
#include "client/light/values.h"

namespace rallypoint::client {
class Client;
class KeptLease;
}  // namespace rallypoint::client

namespace rallypoint::light {

/// Delivers every change once and in order, through any failure of members.
class Watch {
 public:
  /// Returns the events of one or more whole revisions, or none after the timeout. An error is final:
  /// OutOfRange if the next revision was compacted, Cancelled after cancel(), or the cluster's refusal.
  Result<Events> next(Seconds timeout = kForever) const;
  /// Passes the events, and a final error other than that of cancel(), to a callback instead of next().
  void on_events(std::function<void(const Result<Events>& events)> callback) const;
  /// All events up to this revision were delivered, so another watch can start at revision() + 1.
  [[nodiscard]] int64_t revision() const;
  /// Also wakes a thread that waits in next().
  void cancel() const;

 private:
  friend class Client;
  class State;
  explicit Watch(std::shared_ptr<State> state);
  std::shared_ptr<State> state_;
};

/// A lease that is renewed in the background. Destroying it revokes it.
class Lease {
 public:
  [[nodiscard]] int64_t id() const;
  /// True as soon as the lease may have ended, even if no member can be asked.
  [[nodiscard]] bool is_lost() const;
  /// Returns true if the lease is lost within this time.
  [[nodiscard]] bool wait_lost(Seconds timeout) const;
  /// The callback runs once when the lease is lost, also if that has happened already, but not for revoke().
  void on_lost(std::function<void(const Status& reason)> callback) const;
  /// Deletes the lease's keys. Fails if it was lost before, or if no member answers before it expires.
  Status revoke() const;

 private:
  friend class Client;
  friend class Lock;
  friend class Leadership;
  explicit Lease(std::shared_ptr<client::KeptLease> kept);
  std::shared_ptr<client::KeptLease> kept_;
};

/// A lock that was taken, with a lease of its own. Destroying it releases it.
class Lock {
 public:
  /// False as soon as the lease may have ended. It can change right after the call, so guard writes with
  /// is_ours() or fence().
  [[nodiscard]] bool is_held() const { return !lease_.is_lost(); }
  /// A condition for Txn::when() that is true only while the lock is held.
  [[nodiscard]] Condition is_ours() const;
  /// The create revision of key(). It grows from holder to holder, so other systems can reject old holders.
  [[nodiscard]] int64_t fence() const { return fence_; }
  [[nodiscard]] const std::string& key() const { return key_; }
  [[nodiscard]] const Lease& lease() const { return lease_; }
  /// OK means that the lock was held until this call. Aborted means that it was lost or released before.
  Status release() const;

 private:
  friend class Client;
  Lock(Lease lease, std::string key, int64_t fence);
  Lease lease_;
  std::string key_;
  int64_t fence_;
};

/// A won election: a lock with a value that others can read. release() resigns.
class Leadership : public Lock {
 public:
  /// Changes the value. Aborted means that the leadership has ended.
  Status proclaim(std::string_view value) const;

 private:
  friend class Client;
  explicit Leadership(Lock lock);
};

/// Its callback is called for as long as it exists.
using Subscription = std::shared_ptr<void>;

class Client {
 public:
  /// The first call connects. With invalid options, every call returns InvalidArgument and the cause.
  explicit Client(Options options = {});
  /// Returns a handle of the same client whose calls have another timeout.
  [[nodiscard]] Client with_timeout(Seconds timeout) const;

  /// Returns the first pair of the range. A missing key is no error.
  Result<std::optional<KeyValue>> get(std::string_view key, const GetOptions& options = {}) const;
  Result<Response> range(std::string_view key, const GetOptions& options) const;
  Result<Response> put(std::string_view key, std::string_view value, const PutOptions& options = {}) const;
  Result<Response> del(std::string_view key, const DeleteOptions& options = {}) const;
  /// A false condition is no error; see TxnResponse::succeeded.
  Result<TxnResponse> txn(const Txn& txn) const;
  /// Discards the history before the revision.
  Status compact(int64_t revision) const;

  /// Returns when the cluster has the watch, so it misses no later change.
  Result<Watch> watch(std::string_view key, const WatchOptions& options = {}) const;
  /// `ttl` is rounded up to whole seconds, and to the cluster's minimum.
  Result<Lease> lease(Seconds ttl) const;

  /// These wait in a queue, first come, first served. They return DeadlineExceeded or Unavailable after the
  /// timeout, and can need another second if the cluster does not answer. They are not reentrant.
  Result<Lock> lock(std::string_view name, const LockOptions& options = {}) const;
  Result<Leadership> campaign(std::string_view election, std::string_view value,
                              const LockOptions& options = {}) const;
  /// Returns the leader's pair, whose create_revision is its fence, or nothing if there is no leader.
  Result<std::optional<KeyValue>> leader(std::string_view election) const;
  /// Reports the current leader, and each new leader or value. A slow callback gets only the newest one. An
  /// error is final.
  [[nodiscard]] Subscription observe(std::string_view election,
                                     std::function<void(const Result<KeyValue>& leader)> callback) const;

  /// The full API (client/client.h) on the same connection.
  [[nodiscard]] client::Client& full() const { return *full_; }

 private:
  std::shared_ptr<client::Client> full_;
  Seconds timeout_;
};

}  // namespace rallypoint::light
