// ReplicatedService: state that is layered on the store. It shares the log, the engine, the digest, the users
// and the quotas with the keys. The state machine decides when it runs, and knows nothing else of it.
//
//   StateMachine -- apply(), advance() --> service -- StateHost --> tokens, quotas, kept answers
//
// The state machine owns it. It must be pure: the same log gives the same rows and digest on every member.
// Its calls at each member belong to a CallService (server/node/requests/call_service.h).
#pragma once

#include <boost/container/static_vector.hpp>
#include <cstdint>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/space_use.h"
#include "server/state/effects.h"
#include "storage/auth/caller.h"
#include "storage/engine/engine.h"

namespace rallypoint::auth {
class AuthStore;
}
namespace rallypoint::pb {
class Command;
}

namespace rallypoint::server {

class KeptAnswers;
class Quotas;
class StateMachine;
class WriteCosts;
struct ServiceWrite;
struct WriteCost;

/// The service may read all of the machine, and change these three parts. All outlive it.
struct StateHost {
  const StateMachine& machine;
  auth::AuthStore& auth;
  Quotas& quotas;
  KeptAnswers& kept_answers;
};

/// What the member shows of the service, or decides by. No replicated rule reads it.
struct ServiceSummary {
  bool has_data = false;
  bool measures_outages = false;  ///< If so, the leader marks the time in the log although no deadline waits.
  int64_t stored_bytes = 0;       ///< About what its rows take on the disk.
  uint64_t record_bytes = 0;      ///< These two are for Inspect.Cluster.
  uint64_t value_bytes = 0;
  /// Counts with their nouns, for the report of a restore.
  boost::container::static_vector<std::pair<size_t, const char*>, 4> contents = {};
};

struct ServiceMethod {
  std::string_view path;       ///< It is empty if no client can call the method.
  bool names_subject = false;  ///< Field 1 of the request names what the call changes.
};

class ReplicatedService {
 public:
  virtual ~ReplicatedService() = default;

  // ---- Rows
  /// Replaces the state by these rows, at the machine's cluster version. It is called again whenever that
  /// version changes. DataLoss if a row is malformed.
  virtual Status load(const storage::EngineView& view) = 0;
  virtual void collect_changes(storage::WriteBatch& batch) = 0;
  /// It must be cheap, so the service updates it with each change.
  [[nodiscard]] virtual uint64_t digest() const = 0;
  /// Deletes a slice of the rows that have ended, and returns true if it has deleted any. Without
  /// `bytes_max`, the disk is full, so it only frees memory.
  virtual bool remove_ended(size_t rows_max, std::optional<uint64_t> bytes_max) = 0;

  // ---- The log
  /// Executes a RallyWrite, or a V3Write that issues a token. check_access() has passed.
  virtual Effects::Outcome apply(const pb::Command& command, const service::Moment& moment,
                                 Effects& effects) = 0;
  /// Runs before the commands of each entry. If `has_crashed`, this step has crashed an earlier process, and
  /// the service must drop what is due instead.
  virtual void advance(const service::Moment& moment, bool has_crashed, Effects& effects) = 0;
  /// The leader makes an entry at this cluster time.
  [[nodiscard]] virtual std::optional<Instant> next_deadline() const = 0;

  // ---- Rights and space
  /// For a caller who may not do everything. With `is_in_log`, it is a replicated rule.
  [[nodiscard]] virtual Status check_access(auth::Caller caller, service::Kind kind, std::string_view request,
                                            bool is_in_log) const = 0;
  /// True if the call is among the first to be refused when the disks are full.
  [[nodiscard]] virtual bool adds_data(service::Kind kind, std::string_view request) const = 0;
  /// An upper bound of what the write takes on the disk (server/state/write_cost.h).
  [[nodiscard]] virtual WriteCost cost_of(const ServiceWrite& write, const WriteCosts& costs) const = 0;
  /// What counts against a new quota with this prefix. The service adds later changes to the quota itself.
  [[nodiscard]] virtual SpaceUse use_under(std::string_view prefix) const = 0;

  // ---- For display
  /// Appends its own limits. `bytes_max` is this member's --quota-backend-bytes.
  virtual void list_limits(int64_t bytes_max, std::vector<LimitUse>& limits) const = 0;
  [[nodiscard]] virtual ServiceSummary summary() const = 0;
  [[nodiscard]] virtual ServiceMethod describe(service::Kind kind) const = 0;
};

}  // namespace rallypoint::server
