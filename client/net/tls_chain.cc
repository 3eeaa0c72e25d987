#include "client/net/tls_chain.h"

#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/err.h>

#include <algorithm>
#include <array>
#include <optional>
#include <string_view>

#include "raft/base/option_text.h"

namespace rallypoint::net {
namespace {

/// The search ends after so many signatures, because anybody who can connect may send certificates.
constexpr int kSignatureChecksMax = 32;
/// Go has this limit for the certificates that the other side sends.
constexpr int kSentKeyBitsMax = 8192;
/// Go has this limit for all RSA keys.
constexpr int kExponentBitsMax = 31;
/// RSA with 2048 bits has this strength.
constexpr int kKeyStrengthBitsMin = 112;
/// Go knows no digest between SHA-1 and SHA-256.
constexpr int kSignatureStrengthBitsMin = 128;

std::shared_ptr<X509> share_certificate(X509* certificate) {
  X509_up_ref(certificate);
  return {certificate, OpenSslFree()};
}

/// X509_NAME_cmp() would ignore case and string types, which Go does not.
std::string_view encoded_name(const X509_NAME* name) {
  const unsigned char* bytes = nullptr;
  size_t size = 0;
  X509_NAME_get0_der(name, &bytes, &size);
  return {reinterpret_cast<const char*>(bytes), size};
}

bool has_strong_key(const X509& certificate) {
  const EVP_PKEY* key = X509_get0_pubkey(&certificate);
  return key != nullptr && EVP_PKEY_get_security_bits(key) >= kKeyStrengthBitsMin;
}

bool has_short_exponent(const EVP_PKEY& rsa_key) {
  BIGNUM* exponent = nullptr;
  const bool is_short = EVP_PKEY_get_bn_param(&rsa_key, OSSL_PKEY_PARAM_RSA_E, &exponent) == 1 &&
                        BN_num_bits(exponent) <= kExponentBitsMax;
  BN_free(exponent);
  return is_short;
}

bool has_key_that_go_knows(const X509& certificate) {
  const EVP_PKEY* key = X509_get0_pubkey(&certificate);
  if (key == nullptr) return false;
  const int type = EVP_PKEY_get_base_id(key);
  if (type == EVP_PKEY_RSA) return has_short_exponent(*key);
  if (type != EVP_PKEY_EC) return type == EVP_PKEY_ED25519;
  std::array<char, 64> curve{};
  EVP_PKEY_get_group_name(key, curve.data(), curve.size(), nullptr);
  const int id = OBJ_txt2nid(curve.data());
  return id == NID_secp224r1 || id == NID_X9_62_prime256v1 || id == NID_secp384r1 || id == NID_secp521r1;
}

/// The sender chooses the key. With a long exponent, a signature takes a hundred times as long to check.
bool has_quick_key(const X509& certificate) {
  return has_key_that_go_knows(certificate) &&
         EVP_PKEY_get_bits(X509_get0_pubkey(&certificate)) <= kSentKeyBitsMax;
}

bool has_strong_signature(X509& certificate) {
  int bits = 0;
  return X509_get_signature_info(&certificate, nullptr, nullptr, &bits, nullptr) == 1 &&
         bits >= kSignatureStrengthBitsMin;
}

std::shared_ptr<NAME_CONSTRAINTS> name_constraints_of(const X509& certificate) {
  return {
      static_cast<NAME_CONSTRAINTS*>(X509_get_ext_d2i(&certificate, NID_name_constraints, nullptr, nullptr)),
      NAME_CONSTRAINTS_free};
}

bool constrains_only_known_names(const X509& certificate) {
  const auto constraints = name_constraints_of(certificate);
  if (!constraints) return false;
  for (const auto* trees : {constraints->permittedSubtrees, constraints->excludedSubtrees})
    for (int i = 0; i < sk_GENERAL_SUBTREE_num(trees); ++i)
      if (const int type = sk_GENERAL_SUBTREE_value(trees, i)->base->type;
          type != GEN_DNS && type != GEN_IPADD && type != GEN_EMAIL && type != GEN_URI)
        return false;
  return true;
}

bool understands_extensions(const X509& certificate) {
  constexpr std::array kKnown{NID_key_usage,     NID_basic_constraints,       NID_subject_alt_name,
                              NID_ext_key_usage, NID_crl_distribution_points, NID_certificate_policies};
  for (int i = 0; i < X509_get_ext_count(&certificate); ++i) {
    X509_EXTENSION* extension = X509_get_ext(&certificate, i);
    const int id = OBJ_obj2nid(X509_EXTENSION_get_object(extension));
    if (id == NID_policy_constraints) return false;  // Go enforces these, and this file does not.
    if (X509_EXTENSION_get_critical(extension) == 0 || std::ranges::count(kKnown, id) != 0) continue;
    if (id != NID_name_constraints || !constrains_only_known_names(certificate)) return false;
  }
  return true;
}

/// These rules hold at every place of a chain. `usage` is an XKU_* bit.
int check_certificate(X509& certificate, uint32_t usage) {
  if (X509_cmp_current_time(X509_get0_notAfter(&certificate)) <= 0) return X509_V_ERR_CERT_HAS_EXPIRED;
  if (X509_cmp_current_time(X509_get0_notBefore(&certificate)) >= 0) return X509_V_ERR_CERT_NOT_YET_VALID;
  if (!has_strong_key(certificate) || !has_key_that_go_knows(certificate)) return X509_V_ERR_EE_KEY_TOO_SMALL;
  if ((X509_get_extension_flags(&certificate) & EXFLAG_INVALID) != 0) return X509_V_ERR_INVALID_EXTENSION;
  if (!understands_extensions(certificate)) return X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION;
  if ((X509_get_extended_key_usage(&certificate) & (usage | XKU_ANYEKU)) == 0)
    return X509_V_ERR_INVALID_PURPOSE;
  return X509_V_OK;
}

/// Checks that the certificate at `place` may have issued those before it.
int check_issuer(const Certificates& chain, size_t place) {
  X509& issuer = *chain[place];
  const uint32_t flags = X509_get_extension_flags(&issuer);
  const bool is_old_root = place + 1 == chain.size() && (flags & EXFLAG_V1) != 0;
  if ((flags & EXFLAG_CA) == 0 && !is_old_root) return X509_V_ERR_INVALID_CA;
  if ((X509_get_key_usage(&issuer) & KU_KEY_CERT_SIGN) == 0) return X509_V_ERR_KEYUSAGE_NO_CERTSIGN;
  if (const long length = X509_get_pathlen(&issuer); length >= 0 && static_cast<long>(place) - 1 > length)
    return X509_V_ERR_PATH_LENGTH_EXCEEDED;
  if (const auto constraints = name_constraints_of(issuer))
    for (size_t i = 0; i < place; ++i)
      if (const int error = NAME_CONSTRAINTS_check(chain[i].get(), constraints.get()); error != X509_V_OK)
        return error;
  return X509_V_OK;
}

/// Searches depth first for a chain that ends at a trusted CA and obeys all rules.
class ChainSearch {
 public:
  ChainSearch(X509_STORE_CTX& store, const std::string& host)
      : store_(store), host_(host), chain_{share_certificate(X509_STORE_CTX_get0_cert(&store))} {}

  ChainVerdict run() {
    X509& first = *chain_[0];
    const auto is_first = [&](const auto& trusted) { return X509_cmp(trusted.get(), &first) == 0; };
    if (std::ranges::any_of(trusted_named(X509_get_subject_name(&first)), is_first))
      judge_chain();
    else
      extend_chain();
    if (best_) return *best_;
    if (unusable_issuer_)
      return {X509_V_ERR_EE_KEY_TOO_SMALL, unusable_issuer_.get(), {chain_[0], unusable_issuer_}};
    const bool is_self_signed = X509_verify(&first, X509_get0_pubkey(&first)) == 1;
    return {is_self_signed ? X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
                           : X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY,
            &first, chain_};
  }

 private:
  [[nodiscard]] bool has_succeeded() const { return best_ && best_->error == X509_V_OK; }

  [[nodiscard]] Certificates trusted_named(const X509_NAME* name) const {
    Certificates named;
    STACK_OF(X509)* found = X509_STORE_CTX_get1_certs(&store_, name);
    while (X509* certificate = sk_X509_shift(found)) named.emplace_back(certificate, OpenSslFree());
    sk_X509_free(found);
    // Go skips a "TRUSTED CERTIFICATE", whose settings may also forbid its use.
    std::erase_if(named, [](const auto& certificate) { return X509_trusted(certificate.get()) == 1; });
    return named;
  }

  [[nodiscard]] bool is_named_by_last(const X509& candidate) const {
    return encoded_name(X509_get_subject_name(&candidate)) ==
           encoded_name(X509_get_issuer_name(chain_.back().get()));
  }

  bool has_signed_last(X509& candidate) {
    X509& last = *chain_.back();
    const auto is_candidate = [&](const auto& known) { return X509_cmp(known.get(), &candidate) == 0; };
    return is_named_by_last(candidate) && std::ranges::none_of(chain_, is_candidate) &&
           ++signature_checks_ <= kSignatureChecksMax &&
           X509_verify(&last, X509_get0_pubkey(&candidate)) == 1;
  }

  void extend_chain() {
    for (const auto& authority : trusted_named(X509_get_issuer_name(chain_.back().get()))) {
      if (has_succeeded() || !has_signed_last(*authority)) continue;
      chain_.push_back(authority);
      judge_chain();
      chain_.pop_back();
    }
    const STACK_OF(X509)* sent = X509_STORE_CTX_get0_untrusted(&store_);
    for (int i = 0; i < sk_X509_num(sent); ++i) {
      X509& candidate = *sk_X509_value(sent, i);
      if (has_succeeded() || !is_named_by_last(candidate)) continue;
      if (!has_quick_key(candidate)) {
        unusable_issuer_ = share_certificate(&candidate);
        continue;
      }
      if (!has_signed_last(candidate)) continue;
      chain_.push_back(share_certificate(&candidate));
      extend_chain();
      chain_.pop_back();
    }
  }

  [[nodiscard]] int check_place(size_t place) const {
    X509& certificate = *chain_[place];
    int error = check_certificate(certificate, host_.empty() ? XKU_SSL_CLIENT : XKU_SSL_SERVER);
    if (error == X509_V_OK && place > 0) error = check_issuer(chain_, place);
    if (error != X509_V_OK) return error;
    if (place + 1 < chain_.size() && !has_strong_signature(certificate)) return X509_V_ERR_CA_MD_TOO_WEAK;
    return place > 0 || host_.empty() || is_valid_for(certificate, host_) ? X509_V_OK
                                                                          : X509_V_ERR_HOSTNAME_MISMATCH;
  }

  /// An expired CA often stays in a file beside its successor, so any other error explains a refusal better.
  void judge_chain() {
    ChainVerdict verdict{.chain = chain_};
    for (size_t place = 0; place < chain_.size() && verdict.error == X509_V_OK; ++place) {
      verdict.error = check_place(place);
      verdict.culprit = chain_[place].get();
    }
    if (!best_ || verdict.error == X509_V_OK || best_->error == X509_V_ERR_CERT_HAS_EXPIRED)
      best_ = std::move(verdict);
  }

  X509_STORE_CTX& store_;
  const std::string& host_;
  Certificates chain_;  ///< Each of them has signed the one before it.
  int signature_checks_ = 0;
  std::shared_ptr<X509> unusable_issuer_;  ///< A sent certificate whose key was not tried.
  std::optional<ChainVerdict> best_;       ///< It is about a chain that reaches a trusted CA.
};

}  // namespace

ChainVerdict verify_as_go_does(X509_STORE_CTX& store, const std::string& host) {
  ChainVerdict verdict = ChainSearch(store, host).run();
  ERR_clear_error();  // Wrong signatures have left errors.
  return verdict;
}

bool is_valid_for(X509& certificate, const std::string& host) {
  if (const int found = X509_check_ip_asc(&certificate, host.c_str(), 0); found != -2) return found == 1;
  constexpr unsigned kRules = X509_CHECK_FLAG_NEVER_CHECK_SUBJECT | X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS;
  if (X509_check_host(&certificate, host.data(), host.size(), kRules, nullptr) == 1) return true;
  // Go also takes "*.local", and lets a wildcard match a label with an underscore.
  const size_t dot = host.find('.');
  if (dot == 0 || dot == std::string::npos) return false;
  const std::string pattern = "*" + option_text::to_lower(host.substr(dot));
  return std::ranges::any_of(hosts_of(certificate),
                             [&](const std::string& name) { return option_text::to_lower(name) == pattern; });
}

}  // namespace rallypoint::net
