// The constants of etcd's database file, which its reader and its writer share. The grammar is in
// etcd_database.h. Private to storage/snapshot. Pure.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace rallypoint::storage::etcd_pages {

inline constexpr size_t kPageHeadBytes = 16, kElementBytes = 16, kHeadBytes = 64, kBucketBytes = 16;
inline constexpr uint16_t kBranch = 1, kLeaf = 2, kHead = 4, kFreelist = 16;  ///< flags of pages
inline constexpr uint32_t kIsBucket = 1;                                      ///< flag of a leaf's element
inline constexpr uint32_t kMagic = 0xED0CDAED, kVersion = 2;

inline uint64_t fnv1a(std::string_view bytes) {
  uint64_t hash = 0xcbf29ce484222325;
  for (const char c : bytes) hash = (hash ^ static_cast<uint8_t>(c)) * 0x100000001b3;
  return hash;
}

}  // namespace rallypoint::storage::etcd_pages
