// Policy: the users, roles and principals of the cluster at one position of the log.
//
// A principal is something that a client can prove to be. Each has its own id, a Caller:
//
//   User::id      a certificate with the user's name   valid until the user is deleted
//   User::login   a password, or a token from a login  valid until the password changes
//   a run's id    a token for one run                  valid until the job ends, or until it is revoked
//
// The state machine changes its own Policy (storage/auth/auth_store.h). Other threads get immutable copies,
// which take O(1) (storage/auth/shared_tree.h). A copy may be behind the cluster: it serves to identify
// callers, and the node decides what they may do.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/status.h"
#include "storage/auth/caller.h"
#include "storage/auth/range_set.h"
#include "storage/auth/shared_tree.h"

namespace rallypoint::auth {

/// The name of both the user and the role.
inline constexpr std::string_view kRoot = "root";
/// Rights on this prefix followed by a name apply to the run, job, parameters and worker store of that name.
inline constexpr std::string_view kJobsPrefix = "/rallypoint/jobs/";
/// Of users and roles. A longer name is refused.
inline constexpr size_t kNameBytesMax = 1024;
/// The size of the random part of an auth command.
inline constexpr size_t kSecretBytes = 32;
/// The row of a user, a role or a token takes less than this without its names.
inline constexpr uint64_t kAuthRowBytes = 256;

/// The numbers are those of authpb.Permission.Type.
enum class Access : uint8_t { kRead = 0, kWrite = 1, kReadWrite = 2 };

/// A key and a range end.
using KeyRange = std::pair<std::string, std::string>;

struct Role {
  void put(const KeyRange& range, Access access);
  /// Returns false if the role has no such permission.
  bool erase(const KeyRange& range);

  SharedMap<KeyRange, Access> permissions;
  uint64_t bytes = 0;  ///< what they count in Policy::row_bytes
};

/// The union of a user's roles. It does not show that root may do everything.
struct Rights {
  RangeSet read;
  RangeSet write;
  std::vector<std::shared_ptr<const Role>> roles;
};

struct RightsMemo;
class RightsCache;

struct User {
  std::string name;
  std::string password_hash;  ///< empty = the user cannot log in with a password
  Caller id = Caller::kAnonymous;
  Caller login = Caller::kAnonymous;
  std::string login_secret;
  // The Policy maintains the rest.
  SharedSet<std::string> roles = {};
  bool is_root = false;  ///< It has the role root.
  std::shared_ptr<RightsMemo> memo = nullptr;
};

struct Principal {
  std::shared_ptr<const User> user;  ///< never null
  std::string run;                   ///< if not empty, the user's rights apply to this run only
  std::string secret;                ///< empty for User::id, which has no tokens

  /// True for the principal of a run, if it has this run and this user. An empty name matches all.
  [[nodiscard]] bool is_of(std::string_view run_name, std::string_view user_name) const;
};

struct Policy {
  bool enabled = false;
  uint64_t revision = 1;  ///< etcd's auth revision: it counts the changes of users and roles
  uint64_t serial = 0;    ///< grows with every change of anything here, equally on all members
  std::string secret;     ///< replaced whenever authentication is enabled
  uint64_t next_principal = static_cast<uint64_t>(Caller::kFirstPrincipal);

  // Only the changes below may write these fields.
  using Roles = SharedMap<std::string, std::shared_ptr<const Role>>;
  SharedMap<std::string, std::shared_ptr<const User>> users;
  Roles roles;
  SharedMap<Caller, Principal> principals;
  SharedSet<std::pair<std::string, std::string>> holders;  ///< a role, and the name of a user who has it
  SharedSet<std::pair<Caller, Caller>> runs_by_user;       ///< User::id, and the principal of a run
  SharedSet<std::pair<std::string, Caller>> runs_by_name;
  uint64_t row_bytes = 0;  ///< The rows of the users and roles take less.
  std::shared_ptr<RightsCache> rights_cache = new_rights_cache();

  // Changes (policy_changes.cc). Each takes O(log n) for each row or principal that it concerns.

  Caller new_id() { return Caller{next_principal++}; }
  /// Adds a user without roles, or replaces one by a copy with the same id and roles.
  void put_user(User user);
  /// Requires that the user exists. Its principals go with it.
  void erase_user(const std::string& name);
  /// Requires a user without that role.
  void grant_role(const std::string& name, const std::string& role);
  /// Requires a user with that role.
  void revoke_role(const std::string& name, const std::string& role);
  void put_role(const std::string& name, Role role);
  /// Requires that the role exists. Its holders keep the name.
  void erase_role(const std::string& name);
  void add_run_principal(Caller id, Principal principal);
  /// Does nothing if it is gone.
  void erase_run_principal(Caller id);

  [[nodiscard]] std::vector<std::string> holders_of(const std::string& role) const;
  [[nodiscard]] std::vector<Caller> run_principals_of(const User& user) const;
  [[nodiscard]] std::vector<Caller> principals_of_run(std::string_view run) const;

  /// These return null if there is none.
  [[nodiscard]] const Principal* find(Caller caller) const;
  [[nodiscard]] const User* find_user(std::string_view name) const;
  [[nodiscard]] const Role* find_role(std::string_view name) const;
  /// The rights of one of `users`; never null. The first call after a change of its roles merges them.
  [[nodiscard]] std::shared_ptr<const Rights> rights_of(const User& user) const;
  /// True if the user certainly has the rights that `other_user` has in the other policy.
  [[nodiscard]] bool has_same_rights(const User& user, const Policy& other, const User& other_user) const;
  /// Who owns the caller's leases and kept answers: its user, or the principal of its run. 0 while
  /// authentication is off.
  [[nodiscard]] uint64_t owner_of(Caller caller) const;
  /// The same, but the principal of a run counts as the user who made it, unless that is root.
  [[nodiscard]] uint64_t user_id_of(Caller caller) const;
  /// The key that signs this principal's tokens. Empty if it has no valid tokens.
  [[nodiscard]] std::string signing_key(Caller caller) const;

  // The checks return etcd's errors. All of them pass while authentication is off.

  /// Any principal passes, also that of a run.
  [[nodiscard]] Status check_authenticated(Caller caller) const;
  /// Any user passes, but not the principal of a run.
  [[nodiscard]] Status check_user(Caller caller) const;
  [[nodiscard]] Status check_root(Caller caller) const;
  [[nodiscard]] Status check_range(Caller caller, Access access, std::string_view key,
                                   std::string_view end = {}) const;
  [[nodiscard]] Status check_run(Caller caller, Access access, std::string_view run) const;
  /// True if check_root() passes.
  [[nodiscard]] bool allows_everything(Caller caller) const;
  /// The error for a request that this caller may not make.
  [[nodiscard]] Status refusal(Caller caller) const;

 private:
  static std::shared_ptr<RightsCache> new_rights_cache();
};

}  // namespace rallypoint::auth
