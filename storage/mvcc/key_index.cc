#include "storage/mvcc/key_index.h"

#include "raft/base/prefetch.h"

namespace rallypoint::mvcc {

const KeyEntry* KeyIndex::find(std::string_view key) const {
  const auto it = by_name_.find(key);
  return it ? &(*it)->second : nullptr;
}

KeyIndex::Item KeyIndex::add_version(std::string_view key, const Version& version) {
  if (const auto known = by_name_.find(key)) {
    KeyEntry& entry = (*known)->second;
    old_.replace(entry.older, entry.newest, version.main);
    if (entry.exists()) newest_bytes_ -= entry.newest.row_bytes;
    if (entry.lease != 0) locks_.remove((*known)->first, entry.lease, entry.create_revision);
    if (loading_) entry.newest = version;
    else map_.set_newest(**known, version);
    return *known;
  }
  const Item added = loading_ ? loading_->emplace_back(KeyItem::make(key, version)).get() : &map_.insert(key, version);
  by_name_.add(added);
  return added;
}

KeyEntry& KeyIndex::put(std::string_view key, const Version& version, int64_t create_revision, int64_t number, int64_t lease) {
  const Item it = add_version(key, version);
  KeyEntry& entry = it->second;
  entry.create_revision = create_revision;
  entry.version = number;
  entry.lease = lease;
  newest_bytes_ += version.row_bytes;
  if (lease != 0) locks_.add(it->first, lease, create_revision);
  return entry;
}

void KeyIndex::remove(std::string_view key, const Version& tombstone) {
  // The key is new if a restart loads a tombstone whose put has been compacted.
  const Item it = add_version(key, tombstone);
  KeyEntry& entry = it->second;
  entry.create_revision = entry.version = entry.lease = 0;
  old_.add_tombstone(entry.older, tombstone);
  deleted_.push_back(it);
}

std::optional<KeyIndex::Dead> KeyIndex::take_dead(int64_t compacted) {
  if (!has_dead(compacted)) return std::nullopt;
  const Version dead = old_.take_first();
  if (dead.is_tombstone) {
    const Item it = deleted_.front();
    deleted_.pop_front();
    if (!deleted_.empty()) prefetch_memory(deleted_.front());
    if (it->second.newest.revision() == dead.revision()) {
      old_.forget(it->second.older);
      by_name_.erase(it);
      map_.erase(*it);
    }
  }
  return Dead{dead.revision(), dead.is_tombstone != 0, dead.row_bytes, dead.row_crc, dead.place};
}

size_t KeyIndex::retained_tombstones(int64_t compacted) const { return old_.tombstones().end() - old_.tombstones().end_of_dead(compacted); }

int64_t KeyIndex::dead_bytes(int64_t compacted) const { return old_.puts().dead_bytes(compacted) + old_.tombstones().dead_bytes(compacted); }

size_t KeyIndex::retained_rows(int64_t compacted) const {
  return live() + retained_tombstones(compacted) + (old_.puts().end() - old_.puts().end_of_dead(compacted));
}

}  // namespace rallypoint::mvcc
