// KeyedHash: the hash function for each table whose keys a client chooses, such as ids and names. With a
// known function, a client could choose keys that collide, and each lookup would visit them all.
//
// It is SipHash-1-3 (Aumasson and Bernstein, "SipHash: a fast short-input PRF"). A member draws the secret at
// its start. So neither a hash nor the order of such a table may reach replicated state. Tests and
// simulations keep the secret 0, and replay from their seeds.
#pragma once

#include <array>
#include <concepts>
#include <cstddef>
#include <cstdint>
#include <string_view>

namespace rallypoint {

/// Requires that the process has no further thread, and no table with this hash that has entries.
void set_hash_secret(std::array<uint64_t, 2> secret);

[[nodiscard]] uint64_t keyed_hash(std::string_view bytes);

struct KeyedHash {
  /// Without noexcept, the standard tables keep each hash, and need not read the keys when they grow.
  size_t operator()(std::string_view bytes) const { return keyed_hash(bytes); }
  size_t operator()(std::integral auto number) const noexcept {
    return keyed_hash({reinterpret_cast<const char*>(&number), sizeof number});
  }
};

}  // namespace rallypoint
