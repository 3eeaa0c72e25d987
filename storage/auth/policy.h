// Policy: the users, roles and principals of the cluster at one position of the log.
//
// A principal is something that a client can prove to be. Each has its own id, a Caller:
//
//   User::id      a certificate with the user's name   valid until the user is deleted
//   User::login   a password, or a token from a login  valid until the password changes
//   a run's id    a token for one run                  valid until the job ends, or until it is revoked
//
// The state machine changes its own Policy (storage/auth/auth_store.h). Other threads get immutable copies,
// which share the users and roles. A copy may be behind the cluster: it serves to identify callers, and the
// node decides what they may do.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/status.h"
#include "storage/auth/caller.h"
#include "storage/auth/range_set.h"

namespace rallypoint::auth {

/// The name of both the user and the role.
inline constexpr std::string_view kRoot = "root";
/// Rights on this prefix followed by a name apply to the run, job, parameters and worker store of that name.
inline constexpr std::string_view kJobsPrefix = "/rallypoint/jobs/";
/// Of users and roles. A longer name is refused.
inline constexpr size_t kNameBytesMax = 1024;
/// The size of the random part of an auth command.
inline constexpr size_t kSecretBytes = 32;

/// The numbers are those of authpb.Permission.Type.
enum class Access : uint8_t { kRead = 0, kWrite = 1, kReadWrite = 2 };

struct Role {
  std::map<std::pair<std::string, std::string>, Access> permissions;  ///< by key and range end
};

/// The union of a user's roles.
struct Rights {
  bool is_root = false;
  RangeSet read;
  RangeSet write;
};

struct User {
  std::string name;
  std::string password_hash;  ///< empty = the user cannot log in with a password
  std::set<std::string, std::less<>> roles;
  Caller id = Caller::kAnonymous;
  Caller login = Caller::kAnonymous;
  std::shared_ptr<const Rights> rights;  ///< never null; shared by users with the same roles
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
  std::map<std::string, std::shared_ptr<const User>, std::less<>> users;
  std::map<std::string, std::shared_ptr<const Role>, std::less<>> roles;
  std::map<Caller, Principal> principals;
  uint64_t next_principal = static_cast<uint64_t>(Caller::kFirstPrincipal);

  /// Returns its new id.
  Caller add_principal(Principal principal);

  /// These return null if there is none.
  [[nodiscard]] const Principal* find(Caller caller) const;
  [[nodiscard]] const User* find_user(std::string_view name) const;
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
};

}  // namespace rallypoint::auth
