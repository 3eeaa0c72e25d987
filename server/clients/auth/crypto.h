// The cryptographic functions of authentication, as thin wrappers of OpenSSL and libxcrypt.
// Any thread may call them. Only the two that run bcrypt are slow.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

namespace rallypoint::server::crypto {

/// bcrypt ignores the rest of a longer password.
inline constexpr size_t kPasswordBytesMax = 72;

std::string random_bytes(size_t count);
std::string sha256(std::string_view text);
/// `digest` is one of OpenSSL's names, such as "SHA256".
std::string hmac(const char* digest, std::string_view key, std::string_view text);
/// Takes the same time wherever the texts differ.
bool secrets_equal(std::string_view a, std::string_view b);

/// Requires a cost from 4 to 31 and a password within kPasswordBytesMax that has no NUL byte.
std::string bcrypt_hash(const std::string& password, int cost);
bool bcrypt_matches(const std::string& password, const std::string& hash);
/// Returns nothing if `hash` is not a bcrypt hash.
std::optional<int> bcrypt_cost_of(std::string_view hash);

}  // namespace rallypoint::server::crypto
