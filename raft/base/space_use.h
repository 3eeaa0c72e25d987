// SpaceUse: what stored data counts against quotas and against the limits of the cluster. The same type
// holds a change of such a count, so its numbers may be negative.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

namespace rallypoint {

struct SpaceUse {
  int64_t bytes = 0;
  int64_t keys = 0;    ///< v3 keys, v2 files and directories, and keys and queue items of worker stores
  int64_t jobs = 0;    ///< that have not ended
  int64_t stores = 0;  ///< of attempt 0; the store of a round belongs to its job
  // Quotas do not limit these three. They decide whose ended jobs give way first in a full cluster.
  int64_t ended_jobs = 0;
  int64_t ended_bytes = 0;     ///< of ended jobs and closed runs
  int64_t leftover_bytes = 0;  ///< of what ended jobs have left in worker stores

  SpaceUse& operator+=(const SpaceUse& other) {
    bytes += other.bytes;
    keys += other.keys;
    jobs += other.jobs;
    stores += other.stores;
    ended_jobs += other.ended_jobs;
    ended_bytes += other.ended_bytes;
    leftover_bytes += other.leftover_bytes;
    return *this;
  }
  friend SpaceUse operator-(const SpaceUse& a, const SpaceUse& b) {
    return {a.bytes - b.bytes,
            a.keys - b.keys,
            a.jobs - b.jobs,
            a.stores - b.stores,
            a.ended_jobs - b.ended_jobs,
            a.ended_bytes - b.ended_bytes,
            a.leftover_bytes - b.leftover_bytes};
  }
  friend bool operator==(const SpaceUse&, const SpaceUse&) = default;
};

/// Gets each change of what the v2 path or the run of that name uses.
using SpaceMeter = std::function<void(std::string_view name, const SpaceUse& change)>;

/// Selects runs by their names.
using RunFilter = std::function<bool(std::string_view name)>;
/// Is asked when all ended jobs together, which use `total`, exceed the limit for `amount`. It selects those
/// whose oldest is forgotten; an empty filter selects all.
using EndedJobChooser = std::function<RunFilter(int64_t SpaceUse::* amount, int64_t total)>;

/// One resource of a quota or of the cluster, for display.
struct LimitUse {
  std::optional<std::string> prefix;  ///< of the quota; nullopt = a limit of the cluster
  std::string_view resource;          ///< a constant, such as "bytes"
  int64_t used = 0;
  std::optional<int64_t> limit;
  int64_t old_bytes = 0;      ///< the part of `used` that a compaction frees
  bool drops_oldest = false;  ///< at the limit the oldest data goes, and no write is refused
};

}  // namespace rallypoint
