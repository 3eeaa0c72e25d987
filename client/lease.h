// Leases that are kept alive through any member, until they are let go or lost (client/sessions/lease_session.h has the rules).
//
// LeaseKeeper is for a program with a loop. KeptLease is for threads:
//
//   auto lease = KeptLease::grant(client, Duration::seconds(10));
//   if (!lease.is_ok()) return lease.status();
//   client.put("workers/7", "here", {.lease = (*lease)->id()});   // gone when this process is
//   ...
//   if ((*lease)->is_lost()) stop_working();
#pragma once

#include <functional>
#include <memory>

#include "client/channel.h"
#include "client/sessions/lease_session.h"

namespace rallypoint::client {

class Client;

/// As the channel: the thread of its loop only.
class LeaseKeeper {
 public:
  /// Once, from the loop; the keeper may be destroyed in it.
  using OnLost = std::function<void(Status why)>;
  /// After each answer: session.lives_until() is later now.
  using OnRenewed = std::function<void(const LeaseSession& session)>;

  /// Asks at once. `granted_at`: channel.now() when the grant was sent; the keeper counts from there until the first answer. The channel
  /// must outlive it.
  LeaseKeeper(Channel& channel, int64_t id, Duration ttl, Instant granted_at, OnLost on_lost, OnRenewed on_renewed = {});
  /// The lease is not revoked: it ends by itself.
  ~LeaseKeeper();
  LeaseKeeper(const LeaseKeeper&) = delete;
  LeaseKeeper& operator=(const LeaseKeeper&) = delete;

  [[nodiscard]] const LeaseSession& session() const;

  /// Of the machine, also counting the time in which it slept: a lease goes on then. Channel::now(), unless other timers were handed in.
  static Instant now();

 private:
  struct Parts;
  std::shared_ptr<Parts> parts_;
};

/// Thread-safe.
class KeptLease {
 public:
  /// A new lease of `ttl` (whole seconds, at least the server's minimum).
  static Result<std::unique_ptr<KeptLease>> grant(Client& client, Duration ttl);
  /// The same with a timeout, which has the meaning of CallOptions::timeout.
  static Result<std::unique_ptr<KeptLease>> grant(Client& client, Duration ttl, Duration timeout);
  /// Revokes it, which deletes its keys, unless it is lost; waits for that at most its remaining time.
  ~KeptLease();
  KeptLease(const KeptLease&) = delete;
  KeptLease& operator=(const KeptLease&) = delete;

  [[nodiscard]] int64_t id() const;
  /// True from the moment on at which it may be gone, whether or not somebody could be asked.
  [[nodiscard]] bool is_lost() const;
  [[nodiscard]] Status status() const;
  /// True if it was lost in that time.
  bool wait_lost(Duration timeout) const;
  /// Called once when the lease is lost, or soon if it is lost already, and never after the destructor. It runs on the client's
  /// callback thread, and may use the client and destroy the lease. The I/O thread pauses until the callback returns or makes its
  /// first blocking call of the client; until then, it may use Client::channel() and the data of I/O handlers.
  void on_lost(std::function<void(Status why)> told);
  /// Stops the renewal and deletes the lease's keys. It waits for at most `timeout` (0 = the lease's remaining time). Returns an
  /// error if the lease was lost before, or if no member answered; it then expires by itself. Afterwards status() is not OK, but
  /// on_lost() is not called for that.
  Status revoke(Duration timeout = {});
  [[nodiscard]] Client& client() const { return client_; }

 private:
  struct Parts;
  KeptLease(Client& client, std::shared_ptr<Parts> parts) : client_(client), parts_(std::move(parts)) {}
  Client& client_;
  std::shared_ptr<Parts> parts_;
};

}  // namespace rallypoint::client
