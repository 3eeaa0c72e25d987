// StateMachine: one committed entry -> state. The only place where replicated state changes: the v2 tree, the
// members' attributes, the sessions (exactly once), the applied membership and cluster time.
//
// Owned by the node loop; single-threaded. No clock, no randomness, no threads: the same log gives the same state and
// the same digest on every node. Everything that a batch of entries changed goes into the engine in one write, applied
// index included, so that data and index can never part (etcd#13766). It never fails for reasons that differ between
// nodes: a bad command is an answer, a malformed entry or a broken engine is a Status that stops the node.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "raft/base/cluster_id.h"
#include "raft/membership.h"
#include "raft/types.h"
#include "server/common/layer.h"
#include "server/state/apply_guard.h"
#include "server/state/entry.h"
#include "server/state/quotas.h"
#include "server/state/replicated_service.h"
#include "server/state/sessions.h"
#include "server/state/v3_state.h"
#include "storage/auth/auth_store.h"
#include "storage/engine/engine.h"
#include "storage/v2/v2_tree.h"

namespace rallypoint::server {

struct MemberAttributes {
  std::string name;
  std::vector<std::string> client_urls;
  /// What the member stated when it last registered, in an entry of that term that was applied here; not a row, since release
  /// 0.1.0 does not keep it.
  ClusterVersion knows = ClusterVersion::k1;
  Term registered_in;
};

struct StateSettings {
  ClusterId cluster_id = {};  ///< in every answer's header
  V3State::Settings v3;
  /// The newest version that this member knows, as far as the others and its log are concerned. Tests make members of older
  /// releases with it.
  ClusterVersion newest = kNewestClusterVersion;
  /// Tests replace it to give the service small limits.
  std::function<std::unique_ptr<ReplicatedService>(const StateHost&)> make_service = layer().make_state;
};

class StateMachine {
 public:
  using Settings = StateSettings;
  /// Loads the state that the engine holds; an empty engine gives the initial state with `bootstrap`.
  static Result<std::unique_ptr<StateMachine>> open(std::shared_ptr<storage::Engine> engine, const raft::Membership& bootstrap,
                                                     const Settings& settings = {});

  /// True if open() has not read all values. Then the owner must have the state checked soon.
  [[nodiscard]] bool is_unchecked() const { return is_unchecked_; }

  /// Whose clients wait here: answers are made for commands of this node and incarnation only.
  void set_local(NodeId node, uint64_t incarnation) { local_ = {node, incarnation}; }

  /// May have steps of entries left out; null = none. Must outlive this object.
  void set_guard(ApplyGuard* guard) { guard_ = guard; }

  /// Applies an entry in memory; its index must follow the last one. Commit it with write_batch().
  Status apply(const raft::Entry& entry, Effects& effects);
  /// Puts everything applied since the last call into the engine, atomically.
  Status write_batch();

  /// A slice of the keyspace's physical compaction, and one of the removal of the service's ended rows. Both are
  /// written at once. False = there was nothing to do.
  Result<bool> compact_slice(size_t rows_max, uint64_t bytes_max = UINT64_MAX);
  /// In its place while the disk has no room: frees the memory of ended keys whose rows are gone.
  void free_ended(size_t rows_max) { service_->remove_ended(rows_max, std::nullopt); }

  // Reads. All of them show the state as applied, written or not.
  [[nodiscard]] v2::Tree& tree() { return tree_; }
  [[nodiscard]] const v2::Tree& tree() const { return tree_; }
  [[nodiscard]] V3State& v3() { return *v3_; }
  [[nodiscard]] const V3State& v3() const { return *v3_; }
  [[nodiscard]] const ReplicatedService& service() const { return *service_; }
  /// True if a client has written something since the founding.
  [[nodiscard]] bool has_client_data() const;
  [[nodiscard]] const Quotas& quotas() const { return quotas_; }
  [[nodiscard]] const auth::AuthStore& auth() const { return auth_; }
  [[nodiscard]] Author author_of(const pb::Command& command) const;
  /// When the next lease (from cluster version 2 on) or v2 key ends, in cluster time. It takes an entry of that time: any, or from
  /// version 2 on one that holds no commands, so that the leader can give clients time after an outage (server/coordination/cluster_clock.h).
  [[nodiscard]] std::optional<Instant> next_end();
  /// The same of any deadline in the state.
  [[nodiscard]] std::optional<Instant> next_deadline();
  [[nodiscard]] const Sessions& sessions() const { return sessions_; }
  [[nodiscard]] const std::map<NodeId, MemberAttributes>& attributes() const { return attributes_; }
  /// Applied index, its term, and the membership in force there: what a snapshot of the engine stands for.
  [[nodiscard]] const raft::SnapshotMeta& applied() const { return applied_; }
  /// Tells this cluster from one that was founded again under the same id, by a member whose directory was wiped: the
  /// first entry of the log binds the random ids of the founders' directories. 0 until it is applied.
  [[nodiscard]] uint64_t founding() const { return founding_; }
  /// The rules by which entries are applied: raised by the log alone, never by what this build knows.
  [[nodiscard]] ClusterVersion cluster_version() const { return version_; }
  /// Asked for by an operator: the first entry after `at` lowers the version, so that members can be started as an older
  /// release. It stays there until the first of them has come, or the operator cancels it.
  struct Downgrade {
    ClusterVersion to = ClusterVersion::k1;
    Index at;
  };
  [[nodiscard]] const std::optional<Downgrade>& downgrade() const { return downgrade_; }
  /// Empty unless the engine has files that a release of the present version may be unable to read.
  [[nodiscard]] std::optional<storage::CompressedFiles> files_to_decompress() const {
    return version_ < since::kCompressedBlobs ? engine_->compressed_files() : std::nullopt;
  }
  /// The highest version that all members know, voters and learners; k1 unless each has registered in this term.
  [[nodiscard]] ClusterVersion common_version(Term term) const;
  /// The newest version that the member knows, as far as it has said so.
  [[nodiscard]] ClusterVersion version_of(NodeId node) const;
  /// Whether this member has registered in that term.
  [[nodiscard]] bool has_registered(NodeId node, Term term) const;
  [[nodiscard]] Instant cluster_time() const { return time_.cluster_time; }
  [[nodiscard]] const std::shared_ptr<storage::Engine>& engine() const { return engine_; }
  /// The applied index that a crash right now would leave.
  [[nodiscard]] Result<Index> persisted_index() const;
  /// Of everything; visits the whole v2 tree.
  [[nodiscard]] uint64_t digest() const;
  /// Kept along with every change, so cheap; of the v2 tree it knows its index only.
  [[nodiscard]] uint64_t running_digest() const;

 private:
  StateMachine(std::shared_ptr<storage::Engine> engine, const Settings& settings) : engine_(std::move(engine)), settings_(settings) {}
  Status load(const raft::Membership& bootstrap);
  Status apply_commands(const raft::Entry& entry, Effects& effects);
  /// Of v2 keys and leases.
  Status end_overdue(const v2::Clock& now, Effects& effects);
  Status apply_command(std::string_view bytes, const raft::Entry& entry, const v2::Clock& now, bool is_left_out, Effects& effects);
  Status apply_v3(const pb::Command& command, const raft::Entry& entry, Effects& effects);
  /// Between two entries.
  Status change_version(ClusterVersion version);
  mvcc::Outcome apply_downgrade(const pb::V3Write& write, const raft::Entry& entry);
  [[nodiscard]] service::Moment moment(const raft::Entry& entry) const;

  // state_machine_quotas.cc
  void take_v3_events(Effects& effects);
  [[nodiscard]] Effects::Answer refusal_of(const pb::Command& command) const;
  v2::Outcome execute_v2(const v2::WriteRequest& request, const v2::Clock& now, const SpaceRules& space);

  // state_machine_auth.cc
  /// Adds a refusal to the answers and returns false if the command's caller lacks a permission.
  bool authorize(const pb::Command& command, Effects& effects) const;
  mvcc::Outcome apply_auth(const pb::Command& command, const raft::Entry& entry);

  std::shared_ptr<storage::Engine> engine_;
  Settings settings_;
  std::unique_ptr<V3State> v3_;
  std::pair<NodeId, uint64_t> local_;
  ApplyGuard* guard_ = nullptr;
  v2::Tree tree_;
  Sessions sessions_;
  auth::AuthStore auth_;
  Quotas quotas_;
  std::unique_ptr<ReplicatedService> service_;  ///< after the parts that it refers to
  std::map<NodeId, MemberAttributes> attributes_;
  std::vector<NodeId> changed_attributes_;
  raft::SnapshotMeta applied_;
  EntryTime time_;
  uint64_t founding_ = 0;
  ClusterVersion version_ = ClusterVersion::k1;
  std::optional<Downgrade> downgrade_;
  bool dirty_ = false;
  bool is_unchecked_ = false;
};

}  // namespace rallypoint::server
