// Elections: of all who campaign under a name one leads, until it resigns or its lease is lost; then the one that has waited
// longest (v3electionpb; etcd's own clients take part in the same elections).
//
//   auto office = Leadership::campaign(*lease, "scheduler", "host-7");   // waits until it is elected
//   if (office.is_ok()) client.txn(Txn().when((*office)->is_ours()).then(put("plan", "...")));
//
// As with locks, what a leader writes should carry its fence.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "client/client.h"
#include "client/lease.h"

namespace rallypoint::client {

/// Thread-safe.
class Leadership {
 public:
  /// Waits for at most `timeout` (0 = for ever). The lease must outlive it. A lost lease fails at once, so grant a new one to
  /// campaign again. The new leadership has a higher fence.
  static Result<std::unique_ptr<Leadership>> campaign(KeptLease& lease, std::string_view election, std::string_view value, Duration timeout = {});
  /// Resigns; the next one is elected at once.
  ~Leadership();
  Leadership(const Leadership&) = delete;
  Leadership& operator=(const Leadership&) = delete;

  /// Says something else to those who observe. FailedPrecondition, and whatever the server says, if it does not lead any more.
  Status proclaim(std::string_view value);
  /// False from the moment on at which somebody else may lead.
  [[nodiscard]] bool is_held() const { return !resigned_ && !lease_.is_lost(); }
  Status resign();

  [[nodiscard]] const std::string& key() const { return leader_.key(); }
  /// The fencing token: the create revision of the key. It grows from leader to leader.
  [[nodiscard]] int64_t fence() const { return leader_.rev(); }
  /// Holds only while it leads: for Txn().when().
  [[nodiscard]] etcdserverpb::Compare is_ours() const { return create_revision(key()) == fence(); }

 private:
  Leadership(KeptLease& lease, v3electionpb::LeaderKey leader) : lease_(lease), leader_(std::move(leader)) {}
  KeptLease& lease_;
  const v3electionpb::LeaderKey leader_;
  std::atomic<bool> resigned_{false};
};

/// The pair of who leads now: value what it said, create_revision its fence. Nothing if nobody does.
Result<std::optional<mvccpb::KeyValue>> leader_of(Client& client, std::string_view election);

/// Tells who leads, now and whenever that or what it says changes; survives the connection and the member. As the channel: the
/// thread of its loop only.
class Observer {
 public:
  /// kv() is the leader's pair, as of leader_of(). Each proclamation of each leader at most once, in order; some may be left out
  /// if several come while nobody listens.
  using OnLeader = std::function<void(const v3electionpb::LeaderResponse& leader)>;
  /// The last: the server refuses.
  using OnEnd = std::function<void(Status why)>;

  Observer(Channel& channel, std::string_view election, OnLeader on_leader, OnEnd on_end = {});
  ~Observer();
  Observer(const Observer&) = delete;
  Observer& operator=(const Observer&) = delete;

 private:
  struct Parts;
  std::shared_ptr<Parts> parts_;
};

}  // namespace rallypoint::client
