// TrainingState: runs, jobs, worker stores and Lighthouses as the store's ReplicatedService. RallyState has
// their rules. This class adds what they share with the store: rights, run tokens, quotas and the answers
// that are kept for idempotency keys.
//
// Owned by the state machine; pure.
#pragma once

#include "server/state/state_machine.h"
#include "server/training/state/rally_state.h"

namespace rallypoint::server {

class TrainingState final : public ReplicatedService {
 public:
  /// `job_limits` are replicated rules, so only tests change them.
  explicit TrainingState(const StateHost& host, const rendezvous::JobBook::Limits& job_limits = {});
  [[nodiscard]] const RallyState& rally() const { return rally_; }

  Status load(const storage::EngineView& view) override;
  void collect_changes(storage::WriteBatch& batch) override { rally_.collect_changes(batch); }
  [[nodiscard]] uint64_t digest() const override { return rally_.digest(); }
  bool remove_ended(size_t rows_max, std::optional<uint64_t> bytes_max) override;

  /// The notes in `effects` are the keys of the agents that have joined.
  Effects::Outcome apply(const pb::Command& command, const service::Moment& moment,
                         Effects& effects) override;
  void advance(const service::Moment& moment, bool has_crashed, Effects& effects) override;
  [[nodiscard]] std::optional<Instant> next_deadline() const override { return rally_.next_deadline(); }

  [[nodiscard]] Status check_access(auth::Caller caller, service::Kind kind, std::string_view request,
                                    bool is_in_log) const override;
  [[nodiscard]] bool adds_data(service::Kind kind, std::string_view request) const override;
  [[nodiscard]] WriteCost cost_of(const ServiceWrite& write, const WriteCosts& costs) const override;
  [[nodiscard]] SpaceUse use_under(std::string_view prefix) const override;

  void list_limits(int64_t bytes_max, std::vector<LimitUse>& limits) const override;
  [[nodiscard]] ServiceSummary summary() const override;
  [[nodiscard]] ServiceMethod describe(service::Kind kind) const override;

 private:
  service::Answer execute_once(const pb::Command& command, const service::Moment& moment,
                               service::Touched& touched);
  service::Answer execute(const pb::Command& command, const service::Moment& moment,
                          service::Touched& touched);
  service::Answer set_quota(const std::string& bytes);

  // run_access.cc
  [[nodiscard]] bool outlives_its_job(auth::Caller caller) const;
  mvcc::Outcome issue_token(const pb::Command& command, Instant now);
  void update_tokens(Instant now);
  void end_tokens_of_ended_jobs();

  const StateHost host_;
  RallyState rally_;
  ClusterVersion version_;
};

/// Requires that the program's layer is training.
inline const RallyState& rally_of(const StateMachine& machine) {
  return static_cast<const TrainingState&>(machine.service()).rally();
}

}  // namespace rallypoint::server
