// Quotas: the limits that root has set for key prefixes, and what the data under each prefix uses.
//
// A quota covers what a permission for the same prefix covers: a v3 key, a v2 path as if it ended with a
// slash, and the service's data by the keys that stand for it. Quotas may be nested, and
// data counts against each one that covers it.
//
// Only the limits are rows. The use is counted when a quota is set or loaded, and follows each change from
// then on. An old revision counts until a compaction in the log makes it unreadable, whenever this member
// deletes its row. So the use depends on the log alone, and it is part of the digest.
//
// Pure; owned by the state machine. It is empty below cluster version 5. server/state/space_rules.h decides
// which writes fit.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/space_use.h"
#include "raft/base/status.h"
#include "storage/engine/engine.h"
#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {
class Keyspace;
}
namespace rallypoint::v2 {
class Tree;
}
namespace rallypoint::v1 {
class SetQuotaRequest;
}

namespace rallypoint::server {

class ReplicatedService;

/// The bytes of old versions, by the revision whose compaction frees them.
class OldBytes {
 public:
  /// `freed_at` must not be lower than in the call before.
  void add(int64_t freed_at, int64_t bytes);
  /// Returns the bytes that it frees.
  int64_t compact(int64_t revision);
  [[nodiscard]] int64_t bytes() const { return added_ - freed_; }

 private:
  struct Step {
    int64_t freed_at = 0;
    int64_t added = 0;  ///< the sum up to and with this step
  };
  std::deque<Step> steps_;
  int64_t added_ = 0;
  int64_t freed_ = 0;
};

struct Quota {
  static constexpr int64_t kNoLimit = INT64_MAX;
  std::string_view prefix;  ///< points to the key of its map
  SpaceUse limit{kNoLimit, kNoLimit, kNoLimit, kNoLimit};
  SpaceUse use;  ///< with the old bytes
  /// These are apart, because a tombstone is freed one revision later than the version before it.
  OldBytes old_puts, tombstones;
  Quota* outer = nullptr;  ///< the nearest quota whose prefix begins this one's
  bool has_inner = false;  ///< it is the `outer` of another one

  [[nodiscard]] int64_t old_bytes() const { return old_puts.bytes() + tombstones.bytes(); }
};

struct QuotaResource {
  std::string_view name;
  int64_t SpaceUse::* amount;
};
inline constexpr std::array<QuotaResource, 4> kQuotaResources{{{"bytes", &SpaceUse::bytes},
                                                               {"keys", &SpaceUse::keys},
                                                               {"jobs", &SpaceUse::jobs},
                                                               {"stores", &SpaceUse::stores}}};

/// All data that quotas cover.
struct QuotaSources {
  const mvcc::Keyspace& keyspace;
  const v2::Tree& tree;
  const ReplicatedService& service;
};

class Quotas {
 public:
  /// Beyond these, set() fails.
  static constexpr size_t kQuotasMax = 1000;
  static constexpr size_t kPrefixBytesMax = 1024;
  using ByPrefix = std::map<std::string, Quota, std::less<>>;

  Quotas() = default;
  Quotas(const Quotas&) = delete;  // quotas point to each other
  Quotas& operator=(const Quotas&) = delete;

  /// An existing v3 key counts so much more than its row. It pays for its tombstone in advance, so that a
  /// delete never adds bytes.
  static int64_t tombstone_bytes_max(std::string_view key);

  /// Call this when the sources are loaded. DataLoss if a row is malformed.
  Status load(const storage::EngineView& view, const QuotaSources& sources);
  /// Sets, changes or removes one quota. A new one visits the data under its prefix, and yields meanwhile.
  Status set(const v1::SetQuotaRequest& request, const QuotaSources& sources);
  /// Removes all, for a downgrade.
  void clear();
  /// Call this before clear(). It copies the limits to rows that no older release reads or counts.
  void suspend();
  /// Sets the suspended quotas again, unless their prefix has got a new one. The sources must be loaded.
  Status resume(const storage::EngineView& view, const QuotaSources& sources);
  void collect_changes(storage::WriteBatch& batch) { batch.append(std::move(rows_)); }
  /// 0 without quotas.
  [[nodiscard]] uint64_t digest() const;

  /// Call this with the events of each write, before any compacted row is deleted.
  void count_events(const std::vector<mvcc::Event>& events, const mvcc::Keyspace& keyspace);
  void count_compaction(int64_t revision);
  void count_path(std::string_view path, const SpaceUse& change);

  // These return the innermost quota that covers the name, or null. Quota::outer leads to the others.
  [[nodiscard]] Quota* of_key(std::string_view key) const;
  [[nodiscard]] Quota* of_path(std::string_view path) const;
  [[nodiscard]] const ByPrefix& all() const { return quotas_; }

 private:
  Quota& add(const std::string& prefix, const QuotaSources& sources);
  void link_nested();

  ByPrefix quotas_;
  mutable Quota* last_found_ = nullptr;  ///< by of_key(), which each put calls twice; null after a change
  storage::WriteBatch rows_;
};

/// Counts the data under the quota's prefix. Its use must be empty.
void count_existing_data(Quota& quota, const QuotaSources& sources);

}  // namespace rallypoint::server
