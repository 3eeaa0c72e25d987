// The rules by which agents cache values of the worker store. Agents and members must agree on them.
//
// Keys that differ only in numbers and hashes have the same *pattern*. An agent that reads many keys of a
// pattern asks the cluster to make the pattern cacheable (STORE_CACHE). Each STORE_FETCH that finds it still
// cacheable is a read lease: for kCacheLease after the agent *sent* the fetch, no client can see a change of
// an existing key of that pattern. New keys need no lease, because the cache never says that a key is
// missing.
//
//   unknown --STORE_CACHE--> cacheable --an existing key is changed or deleted--> revoked (for the attempt)
//
// A member that applies the revoking write delays all its replies about that run by kRevocationDelay. A fetch
// that missed the write was sent before the write was committed, so its lease ends before any reply shows the
// write. This needs no synchronized clocks, only clock rates within 25 % of each other.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "raft/base/units.h"

namespace rallypoint::tcpstore {

inline constexpr Duration kCacheLease = Duration::millis(200);
inline constexpr Duration kRevocationDelay = Duration::millis(250);
/// The answer to a fetch ends with the value that reaches this size.
inline constexpr size_t kFetchBytesMax = 256 << 10;

/// Returns the key without its lower-case hexadecimal digits. Patterns are in replicated rows, so a change of
/// this function needs a new cluster version.
inline std::string pattern_of(std::string_view key) {
  constexpr size_t kKeyBytesUsed = 512;
  std::string pattern;
  for (const char c : key.substr(0, kKeyBytesUsed))
    if ((c < '0' || c > '9') && (c < 'a' || c > 'f')) pattern.push_back(c);
  return pattern;
}

}  // namespace rallypoint::tcpstore
