// DirectoryCounts: what expensive lists of keys have counted recently, by directory. Counting takes about
// 0.3 µs per key, and consoles poll. V3Requests owns it. Pure.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <string>
#include <utility>

#include "raft/base/units.h"

namespace rallypoint::server {

class DirectoryCounts {
 public:
  struct Name {
    bool is_v2 = false;
    /// The user's id and Policy::serial, because users see different keys. Both are 0 for all keys.
    std::pair<uint64_t, uint64_t> reader;
    std::string directory;
    auto operator<=>(const Name&) const = default;
  };
  struct Count {
    uint64_t keys = 0, bytes = 0;
    int64_t mod_revision = 0;
    bool is_partial = false;
    Instant counted_at;
    Duration lifetime;
  };

  /// Of the counts of a list that has visited so many keys. Polling it then takes at most 1 % of a core.
  static Duration lifetime_after(size_t visits) {
    return std::max(Duration::seconds(10), Duration::micros(30 * static_cast<int64_t>(visits)));
  }

  /// Returns null if there is no recent count.
  [[nodiscard]] const Count* find(const Name& name, Instant now) const {
    const auto it = counts_.find(name);
    return it != counts_.end() && is_recent(it->second, now) ? &it->second : nullptr;
  }
  void expire(Instant now) {
    std::erase_if(counts_, [now](const auto& entry) { return !is_recent(entry.second, now); });
  }
  /// Keeps an earlier count of the same name, so that it still expires.
  void add(Name name, const Count& count) {
    if (counts_.size() < kCountsMax && name.directory.size() <= kNameBytesMax)
      counts_.emplace(std::move(name), count);
  }

 private:
  /// Beyond these limits a directory is counted each time.
  static constexpr size_t kCountsMax = 2048;
  static constexpr size_t kNameBytesMax = 1024;

  static bool is_recent(const Count& count, Instant now) {
    return count.counted_at <= now && now - count.counted_at < count.lifetime;
  }

  std::map<Name, Count> counts_;
};

}  // namespace rallypoint::server
