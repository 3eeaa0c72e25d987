// MemoryPlan divides the memory of a member (--memory-bytes) into the pools of its clients, its caches, and
// the rest, which is for the replicated state. A part stops growing where more would not help. Pure.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <vector>

#include "raft/base/space_use.h"

namespace rallypoint::server {

enum class Pool : uint8_t {
  kReceiving,  ///< Requests that have arrived in part.
  kWaiting,    ///< Complete requests without an answer.
  kAnswers,    ///< Answers and events that clients have not read.
  /// The part of the answers' memory for unfinished ones. They must not take the room that they wait for.
  kBuilding,
};

struct MemoryPlan {
  struct PoolSize {
    size_t bytes;
    size_t share_bytes;  ///< Of one connection.
    size_t small_bytes;  ///< A shorter message is small.
  };
  static constexpr size_t kSmallRequestBytes = 4 << 10, kSmallAnswerBytes = 16 << 10;
  static constexpr size_t kMemtableBytesMin = 8 << 20;
  static constexpr int64_t kWorkerStoreBytes = int64_t{8} << 30;

  size_t total_bytes = size_t{16} << 30;
  std::array<PoolSize, 4> pools = {{{part(8, 2048), part(16, 64), kSmallRequestBytes},
                                    {part(8, 2048), part(32, 64), kSmallRequestBytes},
                                    {part(8, 256), part(32, 32), kSmallAnswerBytes},
                                    {part(16, 64), part(32, 32), kSmallAnswerBytes}}};
  size_t block_cache_bytes = part(32, 32);
  /// A small member needs its memory for the pools, so only what it has above 1 GiB enlarges this cache.
  size_t row_cache_bytes = part(32, 32) + part(8, 8192) - part(8, 128);
  /// The engine has up to three. At the smallest size they count as the program's own memory.
  size_t memtable_bytes = std::max(part(64, 32), kMemtableBytesMin);
  size_t log_bytes = part(16, 64);
  size_t held_log_bytes = part(4, 512);  ///< While a follower gets a snapshot.

  [[nodiscard]] size_t part(size_t divisor, size_t mebibytes_max) const {
    return std::min(total_bytes / divisor, mebibytes_max << 20);
  }
  [[nodiscard]] const PoolSize& operator[](Pool pool) const { return pools[static_cast<size_t>(pool)]; }
  [[nodiscard]] size_t state_bytes() const {
    size_t rest = total_bytes - block_cache_bytes - row_cache_bytes - log_bytes;
    rest -= 3 * (memtable_bytes - kMemtableBytesMin);
    for (const PoolSize& pool : pools) rest -= pool.bytes;
    return rest;
  }
};

/// How much replicated state the cluster accepts. The v3 keys, the v2 tree and the jobs may each take
/// `quota_bytes`, and do not count if the operator has switched that limit off.
inline size_t allowed_state_bytes(int64_t quota_bytes, const std::vector<LimitUse>& limits) {
  if (quota_bytes > INT64_MAX / 4) quota_bytes = 0;
  int64_t of_jobs = quota_bytes + MemoryPlan::kWorkerStoreBytes;
  for (const LimitUse& use : limits)
    if (use.resource == "bytes" && std::string_view("/rallypoint/jobs/").starts_with(use.prefix.value_or("")))
      of_jobs = std::min(of_jobs, use.limit.value_or(of_jobs));
  return static_cast<size_t>(2 * quota_bytes + of_jobs);
}

inline constexpr const char* kStateMemoryRemedy =
    "Give it more memory (--memory-bytes), or lower --quota-backend-bytes on all members and run "
    "`rallypoint quota set /rallypoint/jobs/ --bytes SIZE`.";

}  // namespace rallypoint::server
