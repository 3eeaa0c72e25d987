// Lessor: etcd's leases. A lease is a promise to delete its keys once nobody has renewed it for its time to live.
//
// Everything here is replicated and changes only by applied entries: which leases there are, with what time to live, which keys are
// attached, and the cluster time at which each ends. Renewals stand in the log as well (server/coordination/lease_renewals.h), so every leader
// knows what was promised, and neither a change of the leader nor a restart makes a lease shorter or longer.
//
// Until cluster version 2 is in force, renewals and the time at which a lease ends are the leader's own knowledge, as in release
// 0.1.0. They live on the leader's monotonic clock and are made anew by promote(). A lease expires by a logged revoke that the
// leader proposes, void unless the entry that carries it has the proposer's term (etcd#15247). It lives for its time, and at each
// change of the leader for the grace and what had passed since the last checkpoint (at most checkpoint_every or half its time).
//
// Pure; owned by the state machine; single-threaded. A million leases: everything here is O(log n) at most per request.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "raft/base/cluster_version.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "storage/engine/engine.h"
#include "storage/mvcc/lease_book.h"

namespace rallypoint::lease {

/// When and from where a lease was asked for. It tells people who holds a lock, and no rule depends on it.
struct Origin {
  int64_t unix_us = 0;
  std::string address;
  [[nodiscard]] bool is_known() const { return unix_us != 0 || !address.empty(); }
};

class Lessor final : public mvcc::LeaseBook {
 public:
  struct Settings {
    int64_t ttl_min_s = 2;                             ///< shorter ones are raised to it (1.5 election timeouts, rounded up)
    int64_t ttl_max_s = 9'000'000'000;                 ///< more: OutOfRange "etcdserver: too large lease TTL"
    Duration checkpoint_every = Duration::seconds(60); ///< how often a lease's remainder is logged; a short one's: at half its time
  };
  explicit Lessor(Settings settings);
  ~Lessor() override;
  /// The rules in force from now on; call it before load(). No lease that there is ends earlier by a change of them.
  void set_version(ClusterVersion version, Instant now);
  /// Replaces the state by the rows of `view`; attachments come from the keyspace afterwards.
  Status load(const storage::EngineView& view);

  // ---- replicated: by applied requests; `now` is cluster time ----
  /// Effective time to live in seconds. FailedPrecondition "etcdserver: lease already exists", OutOfRange. `id` is not 0:
  /// the node that proposes chooses one. `origin` is kept from version 5 on.
  Result<int64_t> grant(int64_t id, int64_t ttl_s, Instant now = {}, uint64_t owner = 0, Origin origin = {});
  /// Takes the lease out and returns its keys, sorted; the caller deletes them. NotFound "etcdserver: requested lease not found".
  Result<std::vector<std::string>> revoke(int64_t id);
  /// It has its full time again, from `now` on. Nothing happens if there is no such lease. From version 2 on.
  void prolong(int64_t id, Instant now);
  static constexpr Duration kSpareMax = Duration::millis(500);
  /// A lease is ended so much later than its client was told, so that a renewal which comes so soon after one that is in the log needs
  /// no entry of its own.
  static Duration spare(int64_t ttl_s);
  /// Takes out the lease that ended first, if one has by `now`, and returns its keys as revoke() does. From version 2 on.
  std::optional<std::vector<std::string>> end_next(Instant now);
  /// The same for one lease out of turn. It returns nothing unless that lease has ended by `now`.
  std::optional<std::vector<std::string>> end_if_overdue(int64_t id, Instant now);
  /// The first `count` leases that end_next() would take out.
  [[nodiscard]] std::vector<int64_t> overdue(Instant now, size_t count) const;
  /// When end_next() has something to do.
  [[nodiscard]] std::optional<Instant> next_end() const;

  // Ids may be used again, by their clients' choice, and a leader's entry may reach the log when its lease is gone and another
  // has the id: so leaders name the grant, which has a number that is never used again.
  using Grant = uint64_t;
  /// As revoke, of a lease that ran out; nullopt = it is gone already. Until version 2.
  std::optional<std::vector<std::string>> expire(int64_t id, Grant grant);
  /// Notes that `remaining_s` was left; 0 = forget the note (the lease has been renewed since). Ignored if it is gone. Until version 2.
  void checkpoint(int64_t id, Grant grant, int64_t remaining_s);
  [[nodiscard]] bool exists(int64_t lease) const override;
  void attach(int64_t lease, std::string_view key) override;
  void detach(int64_t lease, std::string_view key) override;
  void collect_changes(storage::WriteBatch& batch);  ///< see "Rows" in lessor.cc

  // ---- reads ----
  struct Info {
    int64_t granted_s = 0;
    int64_t remaining_s = 0;  ///< checkpointed; 0 = none, and always from version 2 on
    Grant grant = 0;
    Instant ends = {};        ///< its client takes it for lost then, in cluster time; 0 until version 2
    uint64_t owner = 0;       ///< the id of the user who granted it; 0 = authentication was off
    const Origin* origin = nullptr;  ///< null = not known; valid until the lease changes
  };
  [[nodiscard]] std::optional<Info> find(int64_t id) const;
  [[nodiscard]] std::vector<std::string> keys(int64_t id) const;  ///< sorted
  /// The same without a copy; null if there are none.
  [[nodiscard]] const std::set<std::string, std::less<>>* find_keys(int64_t id) const;
  [[nodiscard]] std::vector<int64_t> leases() const;              ///< by id
  /// Up to `count` ids from `first` on, in order, from the rows of `view`.
  static Result<std::vector<int64_t>> stored_leases(const storage::EngineView& view, int64_t first, size_t count);
  /// The number and the total length of a lease's keys. The length is 0 if there are more than `keys_max`.
  struct KeysSize { size_t keys = 0, bytes = 0; };
  [[nodiscard]] KeysSize keys_size(int64_t id, size_t keys_max) const;
  [[nodiscard]] size_t size() const;
  /// The number of leases with this Info::owner.
  [[nodiscard]] int64_t count_of(uint64_t owner) const;
  [[nodiscard]] uint64_t digest() const;
  /// What became of leases here since the start; those that expired were revoked, too. Not part of the state.
  struct Counts { uint64_t granted = 0, revoked = 0, expired = 0, renewed = 0; };
  [[nodiscard]] const Counts& counts() const;

  /// Whole seconds left (floor, at least 0). nullopt: unknown. Until version 2 `now` is the leader's clock, and on a follower it is the
  /// granted time.
  [[nodiscard]] std::optional<int64_t> time_left_s(int64_t id, Instant now) const;

  // ---- the leader's part, until version 2 ----
  /// This node leads now, and has applied an entry of its own term: every lease goes on from its checkpointed remainder, or
  /// its full time, plus `grace` (an election timeout).
  void promote(Instant now, Duration grace);
  void demote();
  /// Nobody could renew for so long: every lease ends as much later.
  void put_off(Duration time);
  [[nodiscard]] bool is_promoted() const;
  /// Renews to the full time; seconds, or nullopt: no such lease, or its revoke is under way (then the client hears TTL 0).
  /// `had_checkpoint` = a remainder is stored or on its way, which must be removed by a logged checkpoint of 0 before the
  /// client is answered, or the next leader would cut the lease short: propose it, and wait until !awaits_removal(id).
  struct Renewed {
    int64_t ttl_s = 0;
    bool had_checkpoint = false;
    Grant grant = 0;
  };
  std::optional<Renewed> renew(int64_t id, Instant now);
  [[nodiscard]] bool awaits_removal(int64_t id) const;
  /// At most `max` leases that have run out and whose revoke has not been handed out within `retry_after`.
  struct Due {
    int64_t id = 0;
    Grant grant = 0;
  };
  std::vector<Due> take_due(Instant now, size_t max, Duration retry_after);
  /// At most `max` leases whose remainder should be logged now, with it. Each is to be proposed once: behind a later renewal it would
  /// say too little.
  struct Checkpoint {
    int64_t id = 0;
    Grant grant = 0;
    int64_t remaining_s = 0;
  };
  std::vector<Checkpoint> take_checkpoints(Instant now, size_t max);
  /// When take_due or take_checkpoints next has something, as far as is known.
  [[nodiscard]] std::optional<Instant> next_event() const;

 private:
  struct State;
  std::unique_ptr<State> state_;
};

}  // namespace rallypoint::lease
