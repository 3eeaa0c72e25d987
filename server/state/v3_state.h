// V3State: the part of the replicated state that etcd's v3 API speaks to: keyspace, leases, alarms, and the answers kept
// for idempotency keys. It turns a logged request into changes of them, in the order of the log.
//
// Owned by the state machine; pure. A request that is wrong is an answer, the same on every node; an engine error is a
// Status that stops the node.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <utility>
#include <vector>

#include "server/state/command.pb.h"
#include "server/state/kept_answers.h"
#include "storage/etcd_api/rpc.pb.h"
#include "storage/lease/lessor.h"
#include "storage/mvcc/keyspace.h"

namespace rallypoint::server {

class SpaceRules;

class V3State {
 public:
  /// Nothing of this may differ between members, or their states would part: what an option bounds (the quota, operations
  /// per transaction) is checked before a request is proposed, or comes with its command.
  struct Settings {
    lease::Lessor::Settings lessor;
    mvcc::Keyspace::Settings keyspace{.txn_operations_max = 1 << 20};
    KeptAnswers::Settings answers;
    int64_t leases_max = 2'000'000;  ///< beyond, a grant fails; since cluster version 5
  };
  /// So many leases end in one entry, which takes milliseconds to apply. It is a replicated rule.
  static constexpr int kLeasesPerEntry = 1000;
  using Alarm = std::pair<uint64_t, int>;  ///< member, etcdserverpb::AlarmType

  static Result<std::unique_ptr<V3State>> open(std::shared_ptr<storage::Engine> engine, const Settings& settings, ClusterVersion version,
                                               const std::optional<mvcc::RowTally>& stored = std::nullopt);
  /// The rules by which everything is applied from now on.
  void set_version(ClusterVersion version, Instant now);

  /// `header` of whoever answers; its revision comes from the keyspace. `wanted` = somebody waits for the answer here.
  /// A large answer comes as Outcome::reader. `space` null = everything fits.
  Result<mvcc::Outcome> apply(const pb::V3Write& write, const mvcc::HeaderInfo& header, bool wanted, Instant now, Author author = {},
                              const SpaceRules* space = nullptr);
  Status apply(const pb::LeaseExpiry& expiry, uint64_t entry_term);
  void apply(const pb::LeaseCheckpoints& checkpoints, uint64_t entry_term);
  /// From cluster version 2 on; until then the two above.
  void apply(const pb::LeaseRenewals& renewals, Instant now);
  /// Ends leases whose time is over, in the order in which it was, but no more than one entry should; from cluster version 2 on. False
  /// if there were none.
  Result<bool> end_leases(Instant now);
  /// The same for the leases that `expiry` names.
  Status end_leases(const pb::LeaseExpiry& expiry, Instant now);
  /// The wall time of the entry that is applied next. New leases record it.
  void set_wall_time(int64_t unix_us) { wall_unix_us_ = unix_us; }
  /// Cluster time goes on.
  void expire(Instant now) { kept_answers_.expire(now); }

  void collect_changes(storage::WriteBatch& batch);
  void changes_written() { keyspace_->changes_written(); }

  [[nodiscard]] mvcc::Keyspace& keyspace() { return *keyspace_; }
  [[nodiscard]] const mvcc::Keyspace& keyspace() const { return *keyspace_; }
  [[nodiscard]] lease::Lessor& lessor() { return lessor_; }
  [[nodiscard]] const lease::Lessor& lessor() const { return lessor_; }
  [[nodiscard]] int64_t leases_max() const { return leases_max_; }
  /// With whether the quota raised it by itself.
  [[nodiscard]] const std::map<Alarm, bool>& alarms() const { return alarms_; }
  [[nodiscard]] bool has_alarm(int type) const;
  /// Shared with our own API: a key is a client's, whatever it writes.
  [[nodiscard]] KeptAnswers& kept_answers() { return kept_answers_; }
  [[nodiscard]] const KeptAnswers& kept_answers() const { return kept_answers_; }
  [[nodiscard]] uint64_t digest() const;

  /// Whether the transaction could store something: what the NOSPACE alarm refuses.
  static bool puts_something(const etcdserverpb::TxnRequest& request);

 private:
  explicit V3State(const Settings& settings) : leases_max_(settings.leases_max), lessor_(settings.lessor), kept_answers_(settings.answers) {}
  /// Returns the kept answer if the write was executed before.
  Result<mvcc::Outcome> execute_once(const pb::V3Write& write, const mvcc::HeaderInfo& header, bool wanted, Instant now, Author author, const SpaceRules* space);
  Result<mvcc::Outcome> execute(const pb::V3Write& write, const mvcc::HeaderInfo* header, Instant now, uint64_t owner, const SpaceRules* space);
  Result<mvcc::Outcome> grant(const pb::V3Write& write, const mvcc::HeaderInfo* header, Instant now, uint64_t owner);
  Result<mvcc::Outcome> revoke(std::string_view bytes, const mvcc::HeaderInfo* header);
  mvcc::Outcome alarm(const pb::V3Write& write, const mvcc::HeaderInfo* header);

  ClusterVersion version_ = ClusterVersion::k1;  ///< the rules in force
  int64_t wall_unix_us_ = 0;
  const int64_t leases_max_;
  lease::Lessor lessor_;
  std::unique_ptr<mvcc::Keyspace> keyspace_;
  KeptAnswers kept_answers_;
  std::map<Alarm, bool> alarms_;
  std::set<Alarm> changed_alarms_;
};

/// Fills a response's header.
void fill_header(etcdserverpb::ResponseHeader& out, const mvcc::HeaderInfo& info, int64_t revision);

}  // namespace rallypoint::server
