#include "server/clients/auth/tokens.h"

#include <algorithm>
#include <atomic>
#include <boost/endian/arithmetic.hpp>
#include <boost/json.hpp>
#include <cstring>
#include <utility>
#include <vector>

#include "raft/base/base64.h"
#include "server/clients/auth/crypto.h"

namespace rallypoint::server {
namespace {

/// A token is its kind, followed by this and the signature in base64url.
struct TokenBody {
  boost::endian::big_uint64_t principal;
  boost::endian::big_int64_t issued_us;
};
constexpr size_t kTokenSignatureBytes = 17;
constexpr size_t kTokenBytesMax = 8 << 10;
constexpr int64_t kMicrosPerSecond = 1'000'000;

/// Further refusals with the same cause are not reported within this time.
constexpr Duration kRefusalReportPeriod = Duration::seconds(60);

/// A thread trusts its cache for this long, and then records the use of the token again.
constexpr Duration kTokenCachedFor = Duration::millis(250);
/// A token replaces the one that has the same slot.
constexpr size_t kTokenCacheSlots = 2048;
struct CachedToken {
  uint64_t instance = 0;
  uint64_t serial = 0;
  size_t hash = 0;
  Instant until;
  auth::Caller caller = auth::Caller::kBadToken;
  std::string token;
};

std::atomic<uint64_t> g_token_instances{0};

std::optional<double> number_claim(const boost::json::object& claims, const char* name) {
  const boost::json::value* claim = claims.if_contains(name);
  if (claim == nullptr || !claim->is_number()) return std::nullopt;
  return claim->to_number<double>();
}

/// Nothing unless the claim is a time before the year 3000. Issuers write later ones for "never".
std::optional<Instant> time_claim(const boost::json::object& claims, const char* name) {
  constexpr double kYear3000 = 32'503'680'000;
  const std::optional<double> seconds = number_claim(claims, name);
  if (!seconds || *seconds >= kYear3000) return std::nullopt;
  return Instant{static_cast<int64_t>(std::max(*seconds, 0.0) * kMicrosPerSecond)};
}

/// RFC 7519 4.1.3. A member without an audience is in no token's list.
bool is_for_audience(const boost::json::object& claims, std::string_view audience) {
  const boost::json::value* claim = claims.if_contains("aud");
  if (claim == nullptr || audience.empty()) return claim == nullptr && audience.empty();
  const auto is_ours = [&](const boost::json::value& name) {
    return name.is_string() && std::string_view(name.get_string()) == audience;
  };
  return claim->is_array() ? std::ranges::any_of(claim->get_array(), is_ours) : is_ours(*claim);
}

std::string_view text_claim(const boost::json::object& claims, const char* name) {
  const boost::json::value* claim = claims.if_contains(name);
  return claim != nullptr && claim->is_string() ? std::string_view(claim->get_string()) : std::string_view();
}

constexpr size_t kJobTokenBytes = 18;

}  // namespace

Tokens::Tokens(const ClusterId& cluster_id, Duration simple_ttl, std::optional<JwtKey> jwt)
    : instance_(++g_token_instances),
      cluster_id_(cluster_id),
      simple_ttl_(simple_ttl),
      jwt_(std::move(jwt)) {}

std::string Tokens::sign(const auth::Policy& policy, Kind kind, auth::Caller principal,
                         Instant issued) const {
  const TokenBody body{static_cast<uint64_t>(principal), issued.us};
  const std::string bytes(reinterpret_cast<const char*>(&body), sizeof body);
  // A cluster that was restored from a snapshot has the same keys as its origin.
  const std::string text = static_cast<char>(kind) + bytes + std::to_string(uint64_t{cluster_id_});
  const std::string signature = crypto::hmac("SHA256", policy.signing_key(principal), text);
  return static_cast<char>(kind) + to_base64url(bytes + signature.substr(0, kTokenSignatureBytes));
}

std::string Tokens::issue_for_run(const auth::Policy& policy, auth::Caller principal) const {
  return sign(policy, Kind::kRun, principal, Instant());
}

std::string Tokens::job_token() const {
  const std::string signature = crypto::hmac("SHA256", job_key_, id_text(uint64_t{cluster_id_}));
  return static_cast<char>(Kind::kJob) + to_base64url(signature.substr(0, kJobTokenBytes));
}

bool Tokens::admits_to_job(std::string_view key_or_token) const {
  return crypto::secrets_equal(key_or_token, job_key_) ||
         (cluster_id_ != 0 && crypto::secrets_equal(key_or_token, job_token()));
}

Result<std::string> Tokens::issue_for_login(const auth::Policy& policy, const auth::User& user, Instant now) {
  if (!jwt_) return sign(policy, Kind::kSimple, user.login, now);
  const std::string claims = boost::json::serialize(
      boost::json::object{{"username", user.name},
                          {"revision", policy.revision},
                          {"exp", (now + jwt_->ttl()).us / kMicrosPerSecond + 1},
                          {"login", sign(policy, Kind::kInJwt, user.login, Instant())}});
  // An RSA signature takes a millisecond, so the logins of one user within a second share a token.
  std::unique_lock lock(mutex_);
  if (const IssuedJwt* last = issued_jwts_.find(user.name); last != nullptr && last->claims == claims)
    return last->token;
  lock.unlock();
  Result<std::string> token = jwt_->sign(claims);
  lock.lock();
  if (token.is_ok()) issued_jwts_[user.name] = {claims, *token};
  return token;
}

Tokens::Verified Tokens::read_signed(const auth::Policy& policy, Kind kind, std::string_view token) const {
  const std::optional<std::string> bytes = from_base64url(token.substr(1));
  if (!bytes || bytes->size() < sizeof(TokenBody)) return {};
  TokenBody body{};
  std::memcpy(&body, bytes->data(), sizeof body);
  const auto principal = static_cast<auth::Caller>(body.principal.value());
  const Instant issued{body.issued_us};
  if (policy.signing_key(principal).empty() ||
      !crypto::secrets_equal(token, sign(policy, kind, principal, issued)))
    return {};
  if (kind == Kind::kSimple) return {principal, issued + simple_ttl_, true};
  return {principal, Instant{INT64_MAX}};
}

Tokens::Verified Tokens::read_jwt(const auth::Policy& policy, std::string_view token, Instant now) const {
  boost::system::error_code error;
  const boost::json::value parsed = boost::json::parse(jwt_->verify(token).value_or(""), error);
  if (!parsed.is_object()) return {};
  const boost::json::object& claims = parsed.get_object();
  const std::optional<Instant> expires = time_claim(claims, "exp");
  const std::optional<Instant> begins = claims.contains("nbf") ? time_claim(claims, "nbf") : Instant();
  const auto refused = [](Refusal refusal) {
    return Verified{auth::Caller::kBadToken, {}, false, 0, refusal};
  };
  if (!expires) return refused(Refusal::kNoEnd);
  if (!begins || now < *begins) return refused(Refusal::kNotYetValid);
  if (const std::string_view login = text_claim(claims, "login"); !login.empty()) {
    const auth::Caller caller = read_signed(policy, Kind::kInJwt, login).caller;
    return {caller, *expires, false, 0,
            now < *expires && caller == auth::Caller::kBadToken ? Refusal::kNone : Refusal::kLoginExpired};
  }
  if (!is_for_audience(claims, jwt_->audience())) return refused(Refusal::kAudience);
  if (now >= *expires) return refused(Refusal::kExpired);
  // Another service has issued it. As in etcd, it ends with the next change of users or roles.
  const auth::User* user = policy.find_user(text_claim(claims, "username"));
  if (user == nullptr || number_claim(claims, "revision").value_or(0) < static_cast<double>(policy.revision))
    return {};
  return {user->id, *expires, false, 0, Refusal::kExpired};
}

void Tokens::report(Refusal refusal, Instant now) {
  Instant& last = reported_at_[static_cast<size_t>(refusal)];
  if (refusal == Refusal::kNone || !report_ || (now >= last && now - last < kRefusalReportPeriod)) return;
  last = now;
  std::string text = "refused a JWT, because ";
  if (refusal == Refusal::kNoEnd)
    text +=
        "its claim exp is not a time before the year 3000; let its issuer write the end in seconds since "
        "1970";
  else if (refusal == Refusal::kNotYetValid)
    text += "the time in its claim nbf has not come; compare the clocks of its issuer and this member";
  else if (refusal != Refusal::kAudience)
    text +=
        "the time in its claim exp has passed; the client needs a new token. If it was new, compare the "
        "clocks";
  else if (jwt_->audience().empty())
    text += "it has the claim aud and this member has no audience; add audience=NAME to --auth-token";
  else
    text += "its claim aud lacks " + jwt_->audience() +
            "; let its issuer add that, or correct audience= in --auth-token";
  report_(text, refusal == Refusal::kLoginExpired);
}

Tokens::Verified Tokens::read(const auth::Policy& policy, std::string_view token, Instant now) const {
  if (token.front() == static_cast<char>(Kind::kRun)) return read_signed(policy, Kind::kRun, token);
  return jwt_ ? read_jwt(policy, token, now) : read_signed(policy, Kind::kSimple, token);
}

Tokens::Verified Tokens::use(const auth::Policy& policy, std::string_view token, Instant now) {
  const std::string key = crypto::sha256(token);
  std::unique_lock lock(mutex_);
  const Verified* known = in_use_.find(key);
  Verified verified = known != nullptr ? *known : Verified();
  if (known == nullptr || verified.serial != policy.serial) {
    const Instant renewed_until = verified.expires;
    lock.unlock();
    verified = read(policy, token, now);
    lock.lock();
    verified.expires = std::max(verified.expires, renewed_until);
    verified.serial = policy.serial;
  }
  if (verified.caller == auth::Caller::kBadToken || now >= verified.expires) {
    report(verified.refusal, now);
    return {};
  }
  if (verified.is_renewed_by_use) verified.expires = now + simple_ttl_ + kTokenCachedFor;
  return in_use_[key] = verified;
}

auth::Caller Tokens::verify(const auth::Policy& policy, std::string_view token, Instant now) {
  if (token.empty() || token.size() > kTokenBytesMax) return auth::Caller::kBadToken;
  thread_local std::vector<CachedToken> cache(kTokenCacheSlots);
  // The hashes are compared first, so the time does not tell how much of a guessed token is correct.
  const size_t hash = std::hash<std::string_view>()(token);
  CachedToken& cached = cache[hash % kTokenCacheSlots];
  if (cached.hash == hash && cached.instance == instance_ && cached.serial == policy.serial &&
      now < cached.until && cached.token == token)
    return cached.caller;
  const Verified verified = use(policy, token, now);
  if (verified.caller != auth::Caller::kBadToken)
    cached = {instance_,       policy.serial,     hash, std::min(verified.expires, now + kTokenCachedFor),
              verified.caller, std::string(token)};
  return verified.caller;
}

}  // namespace rallypoint::server
