// JwtKey signs and verifies JSON Web Tokens (RFC 7515, RFC 7518, RFC 8037) with OpenSSL. It is configured
// by etcd's syntax of --auth-token. Only the configured method is used, whatever a token's header says.
//
// Immutable after load(); any thread may use it.
#pragma once

#include <openssl/types.h>

#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::server {

class JwtKey {
 public:
  /// Reads "jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m,audience=NAME" and the files that it
  /// names.
  static Result<JwtKey> load(std::string_view option);

  /// Returns the token for these claims, which are JSON. Fails without a private key.
  [[nodiscard]] Result<std::string> sign(std::string_view claims) const;
  /// Returns the claims if the signature is correct.
  [[nodiscard]] std::optional<std::string> verify(std::string_view token) const;
  [[nodiscard]] Duration ttl() const { return ttl_; }
  /// The name of this cluster in the claim "aud" of other services' tokens. It may be empty.
  [[nodiscard]] const std::string& audience() const { return audience_; }
  /// A warning if the key is shorter than RFC 7518 3.2 and 3.3 demand, or else an empty text.
  [[nodiscard]] std::string weakness() const;

 private:
  struct Method;
  using Context = std::unique_ptr<EVP_MD_CTX, void (*)(EVP_MD_CTX*)>;

  Status set_method(const std::string& name);
  Status read_keys(const std::string& private_path, const std::string& public_path);
  [[nodiscard]] Context begin(bool signs) const;
  /// Empty if OpenSSL cannot sign with the key.
  [[nodiscard]] std::string signature_of(std::string_view text) const;
  [[nodiscard]] bool matches(std::string_view text, std::string signature) const;

  const Method* method_ = nullptr;
  std::string secret_;             ///< Of the HMAC methods.
  std::shared_ptr<EVP_PKEY> key_;  ///< Of the other methods.
  std::string audience_;
  bool can_sign_ = false;
  Duration ttl_ = Duration::seconds(300);
};

}  // namespace rallypoint::server
