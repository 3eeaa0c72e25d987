#include "server/clients/auth/jwt.h"

#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>

#include <cerrno>
#include <fstream>
#include <map>
#include <system_error>
#include <utility>

#include "raft/base/base64.h"
#include "raft/base/option_text.h"
#include "raft/base/quantity.h"
#include "raft/base/saved_text.h"
#include "server/clients/auth/crypto.h"

namespace rallypoint::server {

struct JwtKey::Method {
  std::string_view name;
  const char* key_type;  ///< OpenSSL's name; null for HMAC.
  const char* digest;
  int curve_bits = 0;  ///< Of ECDSA.
  [[nodiscard]] int number_bytes() const { return (curve_bits + 7) / 8; }
};

namespace {

constexpr size_t kKeyFileBytesMax = 64 << 10;

template <class T>
using OpenSslPointer = std::unique_ptr<T, void (*)(T*)>;

const unsigned char* octets(std::string_view text) {
  return reinterpret_cast<const unsigned char*>(text.data());
}
unsigned char* octets(std::string& text) {
  return reinterpret_cast<unsigned char*>(text.data());
}

Status bad_token_option(const std::string& why) {
  return Status::invalid_argument("--auth-token: " + why);
}

Result<std::string> read_key_file(const std::string& path) {
  std::ifstream file(path, std::ios::binary);
  std::string text(kKeyFileBytesMax + 1, '\0');
  file.read(text.data(), static_cast<std::streamsize>(text.size()));
  if (!file.is_open() || file.bad())
    return bad_token_option("cannot read " + path + ": " + std::generic_category().message(errno));
  text.resize(static_cast<size_t>(file.gcount()));
  if (text.empty() || text.size() > kKeyFileBytesMax)
    return bad_token_option(path + " must have between 1 byte and 65 kB");
  return text;
}

/// A public key may also be given as a certificate, as in etcd.
Result<std::shared_ptr<EVP_PKEY>> read_pem_key(const std::string& path, bool is_private) {
  const Result<std::string> text = read_key_file(path);
  RALLY_RETURN_IF_ERROR(text.status());
  const auto read = [&](auto reader) {
    const OpenSslPointer<BIO> input(BIO_new_mem_buf(text->data(), static_cast<int>(text->size())),
                                    BIO_free_all);
    pem_password_cb* const no_prompt = [](char*, int, int, void*) { return -1; };
    return reader(input.get(), nullptr, no_prompt, nullptr);
  };
  EVP_PKEY* key = read(is_private ? PEM_read_bio_PrivateKey : PEM_read_bio_PUBKEY);
  if (key == nullptr && !is_private) {
    const OpenSslPointer<X509> certificate(read(PEM_read_bio_X509), X509_free);
    if (certificate) key = X509_get_pubkey(certificate.get());
  }
  ERR_clear_error();
  if (key == nullptr)
    return bad_token_option(path + " contains no " + (is_private ? "unencrypted private" : "public") +
                            " key in PEM format");
  return std::shared_ptr<EVP_PKEY>(key, EVP_PKEY_free);
}

/// OpenSSL has ECDSA signatures in DER. A token has the two numbers side by side (RFC 7518 3.4).
std::string ecdsa_from_der(std::string_view der, int number_bytes) {
  const unsigned char* input = octets(der);
  const OpenSslPointer<ECDSA_SIG> signature(d2i_ECDSA_SIG(nullptr, &input, static_cast<long>(der.size())),
                                            ECDSA_SIG_free);
  std::string numbers(2 * static_cast<size_t>(number_bytes), '\0');
  BN_bn2binpad(ECDSA_SIG_get0_r(signature.get()), octets(numbers), number_bytes);
  BN_bn2binpad(ECDSA_SIG_get0_s(signature.get()), octets(numbers) + number_bytes, number_bytes);
  return numbers;
}

std::string ecdsa_to_der(std::string_view numbers, int number_bytes) {
  if (numbers.size() != 2 * static_cast<size_t>(number_bytes)) return "";
  const OpenSslPointer<ECDSA_SIG> signature(ECDSA_SIG_new(), ECDSA_SIG_free);
  ECDSA_SIG_set0(signature.get(), BN_bin2bn(octets(numbers), number_bytes, nullptr),
                 BN_bin2bn(octets(numbers) + number_bytes, number_bytes, nullptr));
  std::string der(static_cast<size_t>(i2d_ECDSA_SIG(signature.get(), nullptr)), '\0');
  unsigned char* output = octets(der);
  i2d_ECDSA_SIG(signature.get(), &output);
  return der;
}

}  // namespace

Result<JwtKey> JwtKey::load(std::string_view option) {
  const std::vector<std::string> items = option_text::split_list(option);
  if (items.empty() || items.front() != "jwt")
    return bad_token_option("\"" + std::string(option) +
                            "\" is neither simple nor jwt,sign-method=METHOD,priv-key=FILE");
  std::map<std::string, std::string> values = {
      {"sign-method", ""}, {"priv-key", ""}, {"pub-key", ""}, {"ttl", ""}, {"audience", ""}};
  for (size_t i = 1; i < items.size(); ++i) {
    const size_t equals = items[i].find('=');
    const auto value = values.find(items[i].substr(0, equals));
    if (equals == std::string::npos || value == values.end())
      return bad_token_option("\"" + items[i] +
                              "\" is not one of sign-method=, priv-key=, pub-key=, ttl=, audience=");
    if (!value->second.empty()) return bad_token_option(value->first + " is given twice");
    value->second = items[i].substr(equals + 1);
  }
  JwtKey key;
  key.audience_ = values["audience"];
  if (const std::string& ttl = values["ttl"]; !ttl.empty()) {
    key.ttl_ = quantity::parse_time(ttl).value_or(Duration());
    if (key.ttl_.us <= 0) return bad_token_option("ttl=" + ttl + " is not a positive duration such as 5m");
  }
  RALLY_RETURN_IF_ERROR(key.set_method(values["sign-method"]));
  RALLY_RETURN_IF_ERROR(key.read_keys(values["priv-key"], values["pub-key"]));
  if (key.can_sign_) RALLY_RETURN_IF_ERROR(key.sign("{}").status());
  return key;
}

Status JwtKey::set_method(const std::string& name) {
  static constexpr Method kMethods[] = {
      {"HS256", nullptr, "SHA256"},   {"HS384", nullptr, "SHA384"},   {"HS512", nullptr, "SHA512"},
      {"RS256", "RSA", "SHA256"},     {"RS384", "RSA", "SHA384"},     {"RS512", "RSA", "SHA512"},
      {"PS256", "RSA", "SHA256"},     {"PS384", "RSA", "SHA384"},     {"PS512", "RSA", "SHA512"},
      {"ES256", "EC", "SHA256", 256}, {"ES384", "EC", "SHA384", 384}, {"ES512", "EC", "SHA512", 521},
      {"EdDSA", "ED25519", nullptr}};
  std::string names;
  for (const Method& method : kMethods) {
    if (method.name == name) method_ = &method;
    names.append(" ").append(method.name);
  }
  return method_ != nullptr ? Status::ok()
                            : bad_token_option("sign-method=" + name + " is not one of" + names);
}

Status JwtKey::read_keys(const std::string& private_path, const std::string& public_path) {
  can_sign_ = !private_path.empty();
  if (!can_sign_ && (public_path.empty() || method_->key_type == nullptr))
    return bad_token_option("priv-key=FILE is missing");
  if (method_->key_type == nullptr) {
    const Result<std::string> secret = read_key_file(private_path);
    if (secret.is_ok()) secret_ = *secret;
    return secret.status();
  }
  const std::string& path = can_sign_ ? private_path : public_path;
  const auto key = read_pem_key(path, can_sign_);
  RALLY_RETURN_IF_ERROR(key.status());
  key_ = *key;
  if (EVP_PKEY_is_a(key_.get(), method_->key_type) != 1 ||
      (method_->curve_bits != 0 && EVP_PKEY_get_bits(key_.get()) != method_->curve_bits))
    return bad_token_option("the key in " + path + " is not of the type that " + std::string(method_->name) +
                            " needs");
  if (public_path.empty()) return Status::ok();
  const auto public_key = read_pem_key(public_path, false);
  if (public_key.is_ok() && EVP_PKEY_eq(key_.get(), public_key->get()) != 1)
    return bad_token_option("the keys in " + private_path + " and " + public_path + " do not match");
  return public_key.status();
}

std::string JwtKey::weakness() const {
  constexpr int kRsaBitsMin = 2048;
  const std::string name(method_->name);
  const std::string risk = ", so it is too easy to forge tokens; create a key with: openssl ";
  if (key_ != nullptr) {
    const int bits = EVP_PKEY_get_bits(key_.get());
    if (EVP_PKEY_is_a(key_.get(), "RSA") != 1 || bits >= kRsaBitsMin) return "";
    return "--auth-token: the key has " + std::to_string(bits) + " bits and " + name + " needs " +
           std::to_string(kRsaBitsMin) + risk + "genrsa " + std::to_string(kRsaBitsMin);
  }
  const size_t bytes_min = signature_of("").size();
  if (saved_text::has_only_comments(secret_))
    return "--auth-token: the secret is only a comment" + risk + "rand " + std::to_string(bytes_min);
  if (secret_.size() >= bytes_min) return "";
  return "--auth-token: the secret has " + std::to_string(secret_.size()) + " bytes and " + name + " needs " +
         std::to_string(bytes_min) + risk + "rand " + std::to_string(bytes_min);
}

JwtKey::Context JwtKey::begin(bool signs) const {
  Context context(EVP_MD_CTX_new(), EVP_MD_CTX_free);
  EVP_PKEY_CTX* parameters = nullptr;
  const auto initialize = signs ? EVP_DigestSignInit_ex : EVP_DigestVerifyInit_ex;
  if (initialize(context.get(), &parameters, method_->digest, nullptr, nullptr, key_.get(), nullptr) != 1) {
    context.reset();
  } else if (method_->name.starts_with("PS")) {
    EVP_PKEY_CTX_set_rsa_padding(parameters, RSA_PKCS1_PSS_PADDING);
    EVP_PKEY_CTX_set_rsa_pss_saltlen(parameters, signs ? RSA_PSS_SALTLEN_DIGEST : RSA_PSS_SALTLEN_AUTO);
  }
  return context;
}

std::string JwtKey::signature_of(std::string_view text) const {
  if (key_ == nullptr) return crypto::hmac(method_->digest, secret_, text);
  auto size = static_cast<size_t>(EVP_PKEY_get_size(key_.get()));
  std::string signature(size, '\0');
  const Context context = begin(true);
  if (!context || EVP_DigestSign(context.get(), octets(signature), &size, octets(text), text.size()) != 1)
    return "";
  signature.resize(size);
  return method_->curve_bits != 0 ? ecdsa_from_der(signature, method_->number_bytes()) : signature;
}

bool JwtKey::matches(std::string_view text, std::string signature) const {
  if (key_ == nullptr) return crypto::secrets_equal(signature_of(text), signature);
  if (method_->curve_bits != 0) signature = ecdsa_to_der(signature, method_->number_bytes());
  const Context context = begin(false);
  const bool correct = context && EVP_DigestVerify(context.get(), octets(signature), signature.size(),
                                                   octets(text), text.size()) == 1;
  ERR_clear_error();  // TLS connections of this thread read the same queue of errors.
  return correct;
}

Result<std::string> JwtKey::sign(std::string_view claims) const {
  if (!can_sign_)
    return Status::failed_precondition(
        "auth: this member cannot issue tokens, because its --auth-token has no priv-key");
  const std::string name(method_->name);
  const std::string text =
      to_base64url(R"({"alg":")" + name + R"(","typ":"JWT"})") + "." + to_base64url(claims);
  const std::string signature = signature_of(text);
  if (signature.empty()) return bad_token_option("the private key is too short for " + name);
  return text + "." + to_base64url(signature);
}

std::optional<std::string> JwtKey::verify(std::string_view token) const {
  const size_t first = token.find('.');
  const size_t last = token.rfind('.');
  if (first == last) return std::nullopt;
  std::optional<std::string> signature = from_base64url(token.substr(last + 1));
  if (!signature || !matches(token.substr(0, last), std::move(*signature))) return std::nullopt;
  return from_base64url(token.substr(first + 1, last - first - 1));
}

}  // namespace rallypoint::server
