// Counts the data that is under a prefix when its quota is set or loaded. It reads only what is in memory.
#include <algorithm>
#include <utility>
#include <vector>

#include "raft/base/yield.h"
#include "server/state/quotas.h"
#include "server/state/replicated_service.h"
#include "storage/mvcc/key_index.h"
#include "storage/mvcc/keyspace.h"
#include "storage/v2/v2_node.h"
#include "storage/v2/v2_tree.h"

namespace rallypoint::server {
namespace {

/// Pairs of the revision whose compaction frees a version, and its bytes.
using OldVersions = std::vector<std::pair<int64_t, int64_t>>;

void add_old_versions(OldVersions& versions, OldBytes& old) {
  std::sort(versions.begin(), versions.end(), [](const auto& a, const auto& b) {
    yield_point();
    return a.first < b.first;
  });
  for (const auto& [freed_at, bytes] : versions) old.add(freed_at, bytes);
}

void count_v3_keys(Quota& quota, const mvcc::Keyspace& keyspace) {
  const int64_t compacted = keyspace.compacted();
  OldVersions puts, tombstones;
  const auto add_old = [&](const mvcc::Version& version, int64_t replaced_at) {
    const int64_t freed_at = version.is_tombstone ? version.main + 1 : replaced_at;
    if (freed_at > compacted)
      (version.is_tombstone ? tombstones : puts).emplace_back(freed_at, version.row_bytes);
  };
  const mvcc::KeyIndex::Map& keys = keyspace.index().map();
  for (auto it = keys.lower_bound(quota.prefix); it != keys.end(); ++it) {
    yield_point();
    const std::string_view key = it->first;
    if (!key.starts_with(quota.prefix)) break;
    const mvcc::KeyEntry& entry = it->second;
    if (entry.exists())
      quota.use += {.bytes = entry.newest.row_bytes + Quotas::tombstone_bytes_max(key), .keys = 1};
    else
      add_old(entry.newest, 0);
    if (!entry.older) continue;
    int64_t replaced_at = entry.newest.main;
    for (auto version = entry.older->rbegin(); version != entry.older->rend(); ++version) {
      yield_point();
      add_old(*version, std::exchange(replaced_at, version->main));
    }
  }
  add_old_versions(puts, quota.old_puts);
  add_old_versions(tombstones, quota.tombstones);
  quota.use.bytes += quota.old_bytes();
}

void count_v2_nodes(Quota& quota, const v2::Tree& tree) {
  if (!quota.prefix.empty() && !quota.prefix.starts_with('/')) return;
  // The prefix "/a/" covers the node "/a" too.
  const std::string_view stem = quota.prefix.substr(0, quota.prefix.size() - quota.prefix.ends_with('/'));
  tree.walk(stem.empty() ? "/" : stem, [&](const v2::Node& node) {
    yield_point();
    if (!node.path.starts_with(stem)) return v2::Tree::Step::kStop;
    if (node.path != stem && !node.path.starts_with(quota.prefix)) return v2::Tree::Step::kSkipChildren;
    quota.use += v2::Tree::use_of(node);
    return v2::Tree::Step::kNext;
  });
}

}  // namespace

void count_existing_data(Quota& quota, const QuotaSources& sources) {
  count_v3_keys(quota, sources.keyspace);
  count_v2_nodes(quota, sources.tree);
  quota.use += sources.service.use_under(quota.prefix);
}

}  // namespace rallypoint::server
