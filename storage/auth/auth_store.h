// AuthStore: the replicated Policy with its rows and digest, and the lifetime of the principals of runs.
//
//   token issued --> pending --run opens--> active --run closes--> ending --> deleted
//
// A pending principal is deleted a week after its last token, or when its user's password changes. An active
// one survives a password change, because workers cannot log in again. An ending one lasts a minute, so that
// agents can learn how the run ended, and is deleted at once if the run opens again.
//
// From cluster version 5 on, a pending principal becomes an ending one when its job ends without having run,
// and an auth command can revoke any of them.
//
// Rows:  "u#" pb.AuthMeta,  "ur" name: authpb.Role,  "uu" name: pb.AuthUser,  "uw" id: pb.RunPrincipal.
// Releases before cluster version 4 ignore these rows and keep them.
//
// Pure: time and randomness come with the commands. Owned by the state machine.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/cluster_version.h"
#include "raft/base/units.h"
#include "storage/auth/policy.h"
#include "storage/engine/engine.h"

namespace rallypoint::pb {
class AuthCommand;
}

namespace rallypoint::auth {

class AuthStore {
 public:
  static constexpr Duration kPendingFor = Duration::seconds(int64_t{7} * 24 * 3600);
  static constexpr Duration kEndingFor = Duration::seconds(60);
  /// Beyond these, a token for another run is refused with ResourceExhausted.
  static constexpr size_t kRunPrincipalsMax = 20'000;
  static constexpr size_t kRunPrincipalsPerUserMax = 5'000;

  /// The numbers are those of pb.RunPrincipal.Phase.
  enum class Phase : uint8_t { kPending = 0, kActive = 1, kEnding = 2 };
  struct Lifetime {
    std::string run;
    Caller user = Caller::kAnonymous;  ///< User::id
    Phase phase = Phase::kPending;
    Instant ends;  ///< unused while it is active
  };

  /// Requires a new store. DataLoss if a row is malformed.
  Status load(const storage::EngineView& view);
  /// Applies all changes or none. It does not check who asks. `secret` is random.
  Status apply(const pb::AuthCommand& command, std::string_view secret,
               ClusterVersion version = kNewestClusterVersion);

  /// Returns the principal of the caller's tokens for this run, and creates it if necessary.
  /// Requires that the caller is a principal with the rights on the run.
  Result<Caller> issue_run_principal(Caller caller, const std::string& run, bool is_open,
                                     std::string_view secret, Instant now);
  /// Must be called whenever a run may have opened or closed.
  void follow_run(std::string_view run, bool is_open, Instant now);
  /// Makes the pending principals of the run end, if their last token was issued before that time.
  void end_pending(std::string_view run, Instant issued_before, Instant now);
  /// Deletes the principals whose time is over.
  void expire(Instant now);
  [[nodiscard]] std::optional<Instant> next_deadline() const;
  /// True for the principal of a job that has ended.
  [[nodiscard]] bool is_ending(Caller caller) const;

  [[nodiscard]] const Policy& policy() const { return policy_; }
  [[nodiscard]] const std::map<Caller, Lifetime>& lifetimes() const { return lifetimes_; }
  void collect_changes(storage::WriteBatch& batch);
  /// 0 for a store that was never changed.
  [[nodiscard]] uint64_t digest() const;

 private:
  // auth_store.cc
  void track(Caller id, const Lifetime& lifetime);
  void set_phase(Caller id, Phase phase, Instant now);
  void delete_run_principal(Caller id);

  // auth_store_rows.cc. The load functions return false for a malformed row.
  bool load_meta(const std::string& value);
  bool load_role(const std::string& value);
  bool load_user(const std::string& value);
  bool load_run_principal(const std::string& value);
  void save_with_next_serial();
  /// Returns what the row of a user or role is now, or nothing if that is deleted.
  [[nodiscard]] std::optional<std::string> encode_row(std::string_view key) const;
  /// Erases the row if the principal is gone.
  void save_run_principal(Caller id);
  void put_row(const std::string& key, std::string value);
  void erase_row(const std::string& key);
  void hash_row(const std::string& key, std::string_view value);

  Policy policy_;
  std::map<Caller, Lifetime> lifetimes_;  ///< of the principals of runs; the next two are its indexes
  std::set<std::pair<Instant, Caller>> deadlines_;
  std::map<Caller, size_t> count_by_user_;
  storage::WriteBatch changes_;
  /// The keys of the users and roles that have changed, but are not in changes_ or row_hashes_ yet. A row can
  /// have thousands of permissions or roles, so it is encoded once for all changes of a batch.
  std::set<std::string> outdated_rows_;
  std::map<std::string, uint64_t> row_hashes_;
  uint64_t digest_ = 0;  ///< the sum of row_hashes_
};

}  // namespace rallypoint::auth
