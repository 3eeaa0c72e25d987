// KeyIndex: every key that has a readable version, with what its newest version is and which older ones there are; in memory,
// as in etcd: a tree for ranges, a hash table for single keys. And what compaction may delete, in the order in which it became superseded, so that a slice of it costs
// what it deletes and not a walk over all keys.
//
// Pure; owned by the keyspace.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>

#include "storage/mvcc/key_tree.h"
#include "storage/mvcc/lock_queues.h"
#include "storage/mvcc/name_table.h"

namespace rallypoint::mvcc {

class KeyIndex {
 public:
  using Map = KeyTree;

  [[nodiscard]] const KeyEntry* find(std::string_view key) const;
  /// The keys of [key, range_end) in order, by etcd's rules (empty end = one key, "\0" = to the end):
  /// visit(std::string_view, const KeyEntry&) -> bool, false = enough.
  template <class Visit>
  void visit(std::string_view key, std::string_view range_end, Visit&& visit) const {
    if (range_end.empty()) {
      if (auto it = by_name_.find(key)) visit((*it)->first, (*it)->second);
      return;
    }
    const bool is_open = range_end == std::string_view("\0", 1);
    if (!is_open && range_end <= key) return;
    // Comparing each key with the end would cost a cache miss if the keys are long.
    const auto end = is_open ? map_.end() : map_.lower_bound(range_end);
    for (auto it = map_.lower_bound(key); it != end; ++it)
      if (!visit(it->first, it->second)) return;
  }
  [[nodiscard]] const Map& map() const { return map_; }
  [[nodiscard]] size_t live() const { return map_.existing(); }
  /// The rows of the newest versions of the keys that exist.
  [[nodiscard]] uint64_t newest_bytes() const { return newest_bytes_; }
  [[nodiscard]] const LockQueues& locks() const { return locks_; }
  /// The number of deletes that are not compacted. It does not depend on the progress of physical compaction.
  [[nodiscard]] size_t retained_tombstones(int64_t compacted) const;

  /// The rows of the versions that take_dead() would return.
  [[nodiscard]] int64_t dead_bytes(int64_t compacted) const;
  /// The number of all other versions.
  [[nodiscard]] size_t retained_rows(int64_t compacted) const;

  /// Between these two, an index that was empty takes only put() and remove(). It sorts its keys once, at the end.
  void begin_loading() { loading_.emplace(); }
  void end_loading() { map_.assign(*std::exchange(loading_, std::nullopt)); }

  /// A new version of the key; the former newest one becomes an older one. Returns the entry.
  KeyEntry& put(std::string_view key, const Version& version, int64_t create_revision, int64_t number, int64_t lease);
  void remove(std::string_view key, const Version& tombstone);

  /// One version that no read at `compacted` or later can see, taken out of the index; nullopt = there is none. Of a key the
  /// oldest goes first.
  struct Dead {
    Revision revision;
    bool is_tombstone = false;
    uint32_t row_bytes = 0;
    uint32_t row_crc = 0;
    uint32_t place = 0;  ///< in the row cache
  };
  std::optional<Dead> take_dead(int64_t compacted);
  [[nodiscard]] bool has_dead(int64_t compacted) const { return old_.has_dead(compacted); }

 private:
  using Item = KeyTree::Item*;
  Item add_version(std::string_view key, const Version& version);

  OldVersions old_;
  Map map_;
  std::optional<std::vector<std::unique_ptr<KeyTree::Item>>> loading_;
  NameTable<Item> by_name_;  ///< all of map_
  uint64_t newest_bytes_ = 0;
  LockQueues locks_;  ///< its keys are views into map_
  std::deque<Item> deleted_;  ///< the key of each tombstone in old_, in the same order
};

}  // namespace rallypoint::mvcc
