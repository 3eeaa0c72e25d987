#include "storage/mvcc/key_index.h"

#include <algorithm>

#include "raft/base/check.h"

namespace rallypoint::mvcc {

const KeyEntry* KeyIndex::find(std::string_view key) const {
  const auto it = by_name_.find(key);
  return it ? &(*it)->second : nullptr;
}

KeyIndex::Item KeyIndex::add_version(std::string_view key, const Version& version) {
  if (const auto known = by_name_.find(key)) {
    supersede(*known, version.main);
    if (loading_) (*known)->second.newest = version;
    else map_.set_newest(**known, version);
    return *known;
  }
  const Item added = loading_ ? loading_->emplace_back(std::make_unique<KeyTree::Item>(key, KeyEntry{.newest = version})).get() : &map_.insert(key, version);
  by_name_.add(added);
  return added;
}

void KeyIndex::enqueue(std::deque<Superseded>& queue, int64_t at, const Version& version, Item entry) {
  queue.push_back({at, version, entry, queue.empty() ? 0 : queue.back().bytes_before + queue.back().version.row_bytes});
}

void KeyIndex::supersede(Item it, int64_t at) {
  KeyEntry& entry = it->second;
  if (!entry.older) entry.older = std::make_unique<Versions>();
  entry.older->push_back(entry.newest);
  if (entry.newest.is_tombstone) return;
  enqueue(superseded_, at, entry.newest, it);
  newest_bytes_ -= entry.newest.row_bytes;
  if (entry.lease != 0) locks_.remove(it->first, entry.lease, entry.create_revision);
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
  enqueue(tombstones_, tombstone.main + 1, tombstone, it);
}

uint32_t KeyIndex::drop_older(KeyEntry& entry, const Revision& revision) {
  RALLY_CHECK(entry.older != nullptr, "revision", revision.main);
  auto it = entry.older->from(revision);
  RALLY_CHECK(it != entry.older->end() && it->revision() == revision, "revision", revision.main);
  const uint32_t place = it->place;
  entry.older->erase(it);
  if (entry.older->empty()) entry.older.reset();
  return place;
}

std::optional<KeyIndex::Dead> KeyIndex::take_dead(int64_t compacted) {
  if (!has_dead(compacted)) return std::nullopt;
  // By age, a put before the tombstone that follows it: a key's entry goes with its last version, which is a tombstone, and
  // nothing may point at it then.
  const bool is_put = tombstones_.empty() || (!superseded_.empty() && superseded_.front().at <= tombstones_.front().at);
  return is_put ? take_superseded() : take_tombstone();
}

KeyIndex::Dead KeyIndex::take_superseded() {
  const Superseded dead = superseded_.front();
  superseded_.pop_front();
  const uint32_t place = drop_older(dead.entry->second, dead.version.revision());
  return {dead.version.revision(), false, dead.version.row_bytes, dead.version.row_crc, place};
}

KeyIndex::Dead KeyIndex::take_tombstone() {
  const Superseded dead = tombstones_.front();
  tombstones_.pop_front();
  KeyEntry& entry = dead.entry->second;
  if (entry.newest.revision() == dead.version.revision()) {
    RALLY_CHECK(entry.older == nullptr, "key", std::string_view(dead.entry->first));
    by_name_.erase(dead.entry);
    map_.erase(*dead.entry);
  } else {
    drop_older(entry, dead.version.revision());
  }
  return {dead.version.revision(), true, dead.version.row_bytes, dead.version.row_crc};
}

size_t KeyIndex::retained_tombstones(int64_t compacted) const {
  const auto is_dead = [&](const Superseded& tombstone) { return tombstone.at <= compacted; };
  return static_cast<size_t>(tombstones_.end() - std::partition_point(tombstones_.begin(), tombstones_.end(), is_dead));
}

int64_t KeyIndex::dead_bytes(int64_t compacted) const {
  int64_t bytes = 0;
  for (const std::deque<Superseded>* queue : {&superseded_, &tombstones_}) {
    const auto kept = std::partition_point(queue->begin(), queue->end(), [&](const Superseded& old) { return old.at <= compacted; });
    if (kept != queue->begin()) bytes += std::prev(kept)->bytes_before + std::prev(kept)->version.row_bytes - queue->front().bytes_before;
  }
  return bytes;
}

bool KeyIndex::has_dead(int64_t compacted) const {
  return (!superseded_.empty() && superseded_.front().at <= compacted) || (!tombstones_.empty() && tombstones_.front().at <= compacted);
}

}  // namespace rallypoint::mvcc
