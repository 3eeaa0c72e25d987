// KeyIndex: every key that has a readable version, with what its newest version is and which older ones there are; in memory,
// as in etcd: a tree for ranges, a hash table for single keys. And what compaction may delete, in the order in which it became superseded, so that a slice of it costs
// what it deletes and not a walk over all keys.
//
// Pure; owned by the keyspace.
#pragma once

#include <boost/container/string.hpp>
#include <cstdint>
#include <deque>
#include <iterator>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "storage/mvcc/event.h"
#include "storage/mvcc/lock_queues.h"
#include "storage/mvcc/name_table.h"

namespace rallypoint::mvcc {

/// One version of a key.
struct Version {
  int64_t main = 0;
  uint32_t sub = 0;
  uint32_t row_bytes = 0;   ///< of its row, for the count of live bytes
  uint32_t row_crc = 0;     ///< CRC32C of its row, for hash_kv
  uint32_t is_tombstone : 1 = false;
  mutable uint32_t place : 31 = 0;  ///< where the row cache had its row last
  [[nodiscard]] Revision revision() const { return {main, sub}; }
};

/// The older versions of a key, oldest first. Compaction takes mostly the oldest, of which a key may have a million: that costs
/// the same each time.
class Versions {
 public:
  [[nodiscard]] bool empty() const { return gone_ == all_.size(); }
  [[nodiscard]] auto begin() const { return all_.begin() + static_cast<std::ptrdiff_t>(gone_); }
  [[nodiscard]] auto end() const { return all_.end(); }
  [[nodiscard]] auto rbegin() const { return std::make_reverse_iterator(end()); }
  [[nodiscard]] auto rend() const { return std::make_reverse_iterator(begin()); }
  [[nodiscard]] size_t size() const { return all_.size() - gone_; }
  [[nodiscard]] uint64_t row_bytes() const { return row_bytes_; }
  void push_back(const Version& version) {
    all_.push_back(version);
    row_bytes_ += version.row_bytes;
  }
  /// The first one written at `revision` or later.
  [[nodiscard]] std::vector<Version>::const_iterator from(const Revision& revision) const;
  void erase(std::vector<Version>::const_iterator at);

 private:
  std::vector<Version> all_;
  size_t gone_ = 0;  ///< so many of them count no longer
  uint64_t row_bytes_ = 0;  ///< of those that count
};

/// A key's text. Up to 22 bytes lie in the entry itself, where std::string keeps 15: keys are often a little longer, and a
/// block of memory for each costs a cache miss and 48 bytes.
class Name {
 public:
  explicit Name(std::string_view text) : text_(text.data(), text.size()) {}
  operator std::string_view() const { return {text_.data(), text_.size()}; }  // NOLINT(google-explicit-constructor): it is one

 private:
  boost::container::string text_;
};

struct KeyEntry {
  Version newest;
  int64_t create_revision = 0;  ///< of the newest version; 0 in a tombstone, like the two below
  int64_t version = 0;
  int64_t lease = 0;
  std::unique_ptr<Versions> older;  ///< null = none

  [[nodiscard]] bool exists() const { return !newest.is_tombstone; }
  /// The version readable at a revision; null = none, or a tombstone.
  [[nodiscard]] const Version* at(int64_t revision) const;
  /// The same just before a change, which may be in the middle of a transaction.
  [[nodiscard]] const Version* visible_before(const Revision& change) const {
    const Version* found = newest.main < change.main ? &newest : before(change);
    return found != nullptr && !found->is_tombstone ? found : nullptr;
  }
  /// False if physical compaction may already have removed the entry on another member. Replicated rules must not count it then.
  [[nodiscard]] bool is_retained(int64_t compacted) const { return exists() || newest.main >= compacted; }
  /// The version written at `revision`; null = there is none any more.
  [[nodiscard]] const Version* written_at(const Revision& revision) const;
  /// The version before the one at `revision`, whatever it is; null = none known.
  [[nodiscard]] const Version* before(const Revision& revision) const;
};

class KeyIndex {
 public:
  struct Before {
    using is_transparent = void;
    bool operator()(std::string_view a, std::string_view b) const { return a < b; }
  };
  using Map = std::map<Name, KeyEntry, Before>;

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
    for (auto it = map_.lower_bound(key); it != map_.end() && (is_open || it->first < range_end); ++it)
      if (!visit(it->first, it->second)) return;
  }
  [[nodiscard]] const Map& map() const { return map_; }
  [[nodiscard]] size_t live() const { return live_; }
  /// The rows of the newest versions of the keys that exist.
  [[nodiscard]] uint64_t newest_bytes() const { return newest_bytes_; }
  [[nodiscard]] const LockQueues& locks() const { return locks_; }
  /// The number of deletes that are not compacted. It does not depend on the progress of physical compaction.
  [[nodiscard]] size_t retained_tombstones(int64_t compacted) const;

  /// The rows of the versions that take_dead() would return.
  [[nodiscard]] int64_t dead_bytes(int64_t compacted) const;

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
  };
  std::optional<Dead> take_dead(int64_t compacted);
  [[nodiscard]] bool has_dead(int64_t compacted) const;

 private:
  struct Superseded {
    int64_t at = 0;  ///< dead once this revision is compacted
    Version version;
    Map::iterator entry;
    int64_t bytes_before = 0;  ///< of the rows that came into its queue earlier; only differences count
  };
  static void enqueue(std::deque<Superseded>& queue, int64_t at, const Version& version, Map::iterator entry);
  Dead take_superseded();
  Dead take_tombstone();
  Map::iterator find_or_add(std::string_view key, bool& is_new);
  void supersede(Map::iterator it, int64_t at);
  static void drop_older(KeyEntry& entry, const Revision& revision);

  Map map_;
  NameTable<Map::iterator> by_name_;  ///< all of map_
  size_t live_ = 0;
  uint64_t newest_bytes_ = 0;
  LockQueues locks_;  ///< its keys are views into map_
  std::deque<Superseded> superseded_;  ///< versions replaced or deleted, by `at`
  std::deque<Superseded> tombstones_;  ///< a tombstone stays readable at its own revision (etcd#18089), so `at` = main + 1
};

}  // namespace rallypoint::mvcc
