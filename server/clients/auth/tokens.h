// Tokens issues and verifies the tokens of logins and runs.
//
// A token names a principal (storage/auth/policy.h) and is signed with that principal's replicated key. So a
// login writes nothing to the log, every member can verify the token, and it ends with its principal.
//
//   simple token   also ends when a member has not seen it for auth-token-ttl, counted from the login
//   JWT            also ends at its claim "exp"; its claim "login" is signed like a simple token
//   run token      has no time limit of its own
//
// An embedded member has no users. It admits the key of its job, which the agents derive from their command,
// and one token for people. That token is as random as the cluster's id, and does not reveal the key.
//
// Thread safe. A token that the calling thread has verified recently costs neither a lock nor a signature.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/cluster_id.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "server/clients/auth/jwt.h"
#include "server/clients/auth/recent_map.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {

class Tokens {
 public:
  /// With `jwt`, logins get JWTs instead of simple tokens.
  Tokens(const ClusterId& cluster_id, Duration simple_ttl, std::optional<JwtKey> jwt);

  // `now` is always the wall time.
  Result<std::string> issue_for_login(const auth::Policy& policy, const auth::User& user, Instant now);
  [[nodiscard]] std::string issue_for_run(const auth::Policy& policy, auth::Caller principal) const;
  /// Returns the token's principal, or kBadToken.
  auth::Caller verify(const auth::Policy& policy, std::string_view token, Instant now);

  /// Makes this an embedded member, unless the key is empty. Call it before clients connect.
  void set_job_key(std::string key) { job_key_ = std::move(key); }
  [[nodiscard]] bool has_job_key() const { return !job_key_.empty(); }
  /// These two require has_job_key().
  [[nodiscard]] std::string job_token() const;
  [[nodiscard]] bool admits_to_job(std::string_view key_or_token) const;

  /// Gets the cause and the remedy when a correctly signed JWT is refused for its time or audience, once a
  /// minute for each cause. The text has nothing of the token. Set it before clients connect.
  using RefusalReport = std::function<void(std::string_view text, bool is_routine)>;
  void report_refusals_to(RefusalReport report) { report_ = std::move(report); }

 private:
  enum class Refusal : uint8_t { kNone, kNoEnd, kNotYetValid, kExpired, kLoginExpired, kAudience, kCount };
  enum class Kind : char { kSimple = 's', kRun = 'r', kInJwt = 'j', kJob = 't' };
  struct Verified {
    auth::Caller caller = auth::Caller::kBadToken;
    Instant expires;
    bool is_renewed_by_use = false;
    uint64_t serial = 0;               ///< Of the policy that it was verified with.
    Refusal refusal = Refusal::kNone;  ///< Why it is refused, or will be when it expires.
  };
  struct IssuedJwt {
    std::string claims;
    std::string token;
  };
  /// Beyond this many tokens in use, the member forgets when it last saw the least recent one.
  static constexpr size_t kTokensMax = 100'000;
  static constexpr size_t kIssuedJwtsMax = 1024;

  [[nodiscard]] std::string sign(const auth::Policy& policy, Kind kind, auth::Caller principal,
                                 Instant issued) const;
  [[nodiscard]] Verified read(const auth::Policy& policy, std::string_view token, Instant now) const;
  [[nodiscard]] Verified read_signed(const auth::Policy& policy, Kind kind, std::string_view token) const;
  [[nodiscard]] Verified read_jwt(const auth::Policy& policy, std::string_view token, Instant now) const;
  /// Verifies the token unless that was done with this policy, and records its use.
  Verified use(const auth::Policy& policy, std::string_view token, Instant now);
  /// Requires mutex_.
  void report(Refusal refusal, Instant now);

  const uint64_t instance_;  ///< Tells this object's entries in a thread's cache from those of others.
  const ClusterId cluster_id_;
  const Duration simple_ttl_;
  const std::optional<JwtKey> jwt_;
  std::string job_key_;
  RefusalReport report_;
  std::mutex mutex_;
  std::array<Instant, static_cast<size_t>(Refusal::kCount)> reported_at_{};
  RecentMap<Verified> in_use_{kTokensMax};            ///< By the hash of the token.
  RecentMap<IssuedJwt> issued_jwts_{kIssuedJwtsMax};  ///< By user.
};

}  // namespace rallypoint::server
