#include "storage/etcd_files/etcd_hashes.h"

#include <algorithm>
#include <iterator>
#include <string>
#include <unordered_map>
#include <utility>

#include "raft/base/keyed_hash.h"
#include "storage/backup/etcd_schema.h"
#include "storage/mvcc/row.h"

namespace rallypoint::storage {
namespace {

/// The product spreads the checksum, so that equal changes of two rows do not cancel out.
uint64_t hash_of_etcd_row(std::string_view name, std::string_view content) {
  return etcd_schema::checksum_of_pair(name, content) * (uint64_t{crc32c(0, name)} << 1 | 1);
}

}  // namespace

Result<EtcdHashes> EtcdHashes::read(const EtcdDatabase& database) {
  EtcdHashes hashes;
  std::unordered_map<std::string, uint64_t, KeyedHash> newest;
  RALLY_RETURN_IF_ERROR(database.scan(etcd_schema::kKeys, [&](std::string_view name, std::string_view value) {
    const auto row = etcd_schema::parse_revision(name);
    if (const At last = hashes.sums_.back(); row && row->revision.main > last.revision)
      hashes.sums_.push_back({row->revision.main, last.pairs, last.history});
    const auto pair = mvcc::parse_pair(value);
    if (pair && pair->key.empty()) return Status::ok();  // It only marks a revision.
    // A malformed row counts too, so that its member differs.
    const std::string_view key = pair ? pair->key : value;
    const bool is_delete = row && row->is_delete;
    const uint64_t hash = hash_of_etcd_row(name, is_delete ? key : value);
    const uint64_t of_pair = is_delete ? 0 : hash;
    hashes.sums_.back().history += hash;
    hashes.sums_.back().pairs += of_pair - std::exchange(newest[std::string(key)], of_pair);
    return Status::ok();
  }));
  RALLY_RETURN_IF_ERROR(database.scan(etcd_schema::kMeta, [&](std::string_view key, std::string_view value) {
    if (key == etcd_schema::kScheduledCompaction || key == etcd_schema::kFinishedCompaction)
      if (const auto row = etcd_schema::parse_revision(value))
        hashes.compacted_ = std::max(hashes.compacted_, row->revision.main);
    return Status::ok();
  }));
  hashes.revision_ = std::max({hashes.revision_, hashes.compacted_, hashes.sums_.back().revision});
  return hashes;
}

EtcdHashes::At EtcdHashes::at(int64_t revision) const {
  const At& sums =
      *std::prev(std::ranges::upper_bound(sums_.begin() + 1, sums_.end(), revision, {}, &At::revision));
  return {revision, sums.pairs, sums.history};
}

}  // namespace rallypoint::storage
