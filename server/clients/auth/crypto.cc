#include "server/clients/auth/crypto.h"

#include <crypt.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/rand.h>

#include <algorithm>
#include <cctype>
#include <charconv>
#include <memory>

#include "raft/base/check.h"

namespace rallypoint::server::crypto {
namespace {

unsigned char* writable(std::string& bytes) {
  return reinterpret_cast<unsigned char*>(bytes.data());
}

/// Returns an empty string if the library rejects `setting`.
std::string run_crypt(const std::string& password, const char* setting) {
  const auto scratch = std::make_unique<crypt_data>();
  const char* hash = crypt_rn(password.c_str(), setting, scratch.get(), sizeof(crypt_data));
  return hash != nullptr ? hash : "";
}

}  // namespace

std::string random_bytes(size_t count) {
  std::string bytes(count, '\0');
  RALLY_CHECK(RAND_bytes(writable(bytes), static_cast<int>(count)) == 1);
  return bytes;
}

std::string sha256(std::string_view text) {
  // Looking the algorithm up takes longer than hashing a password.
  static const EVP_MD* const algorithm = EVP_MD_fetch(nullptr, "SHA256", nullptr);
  std::string digest(32, '\0');
  RALLY_CHECK(EVP_Digest(text.data(), text.size(), writable(digest), nullptr, algorithm, nullptr) == 1);
  return digest;
}

std::string hmac(const char* digest, std::string_view key, std::string_view text) {
  std::string code(EVP_MAX_MD_SIZE, '\0');
  size_t size = 0;
  const bool done = EVP_Q_mac(nullptr, "HMAC", nullptr, digest, nullptr, key.data(), key.size(),
                              reinterpret_cast<const unsigned char*>(text.data()), text.size(),
                              writable(code), code.size(), &size) != nullptr;
  RALLY_CHECK(done);
  code.resize(size);
  return code;
}

bool secrets_equal(std::string_view a, std::string_view b) {
  return a.size() == b.size() && CRYPTO_memcmp(a.data(), b.data(), a.size()) == 0;
}

std::string bcrypt_hash(const std::string& password, int cost) {
  const std::string salt = random_bytes(16);
  char setting[CRYPT_GENSALT_OUTPUT_SIZE];
  const bool made = crypt_gensalt_rn("$2b$", cost, salt.data(), static_cast<int>(salt.size()), setting,
                                     sizeof setting) != nullptr;
  RALLY_CHECK(made, "cost", cost);
  std::string hash = run_crypt(password, setting);
  RALLY_CHECK(!hash.empty());
  return hash;
}

bool bcrypt_matches(const std::string& password, const std::string& hash) {
  if (!bcrypt_cost_of(hash)) return false;
  // The library would ignore everything after a NUL byte.
  return secrets_equal(run_crypt(password, hash.c_str()), hash) && password.find('\0') == std::string::npos;
}

std::optional<int> bcrypt_cost_of(std::string_view hash) {
  // "$2b$10$", then 53 characters of salt and checksum.
  const bool is_bcrypt = hash.starts_with("$2a$") || hash.starts_with("$2b$") || hash.starts_with("$2y$");
  if (!is_bcrypt || hash.size() != 60 || hash[6] != '$') return std::nullopt;
  int cost = 0;
  if (std::from_chars(&hash[4], &hash[6], cost).ptr != &hash[6] || cost < 4 || cost > 31) return std::nullopt;
  const auto is_digit = [](unsigned char c) { return std::isalnum(c) != 0 || c == '.' || c == '/'; };
  return std::all_of(hash.begin() + 7, hash.end(), is_digit) ? std::optional(cost) : std::nullopt;
}

}  // namespace rallypoint::server::crypto
