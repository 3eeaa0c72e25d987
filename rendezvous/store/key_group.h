// KeyGroup: keys of a worker store that have the same lifetime, in order. It keeps their sums, so that all
// of them can end or become leftovers in constant time (rendezvous/store/store_keys.h).
//
// KeyListing: the names that some groups had at one moment. It is read in slices while the groups change. A
// group numbers its changes, and remembers the removed names that a listing may still need.
//
// Pure; single-threaded.
#pragma once

#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "rendezvous/row_hash.h"

namespace rallypoint::rendezvous {

/// Of some keys and queue items.
struct StoreSize {
  size_t entries = 0;
  uint64_t bytes = 0;
  void add(const StoreSize& more) { entries += more.entries, bytes += more.bytes; }
  void remove(const StoreSize& less) { entries -= less.entries, bytes -= less.bytes; }
  /// What it costs to remove them, in units of one short key.
  [[nodiscard]] int64_t work() const { return static_cast<int64_t>(entries + bytes / 1024); }
  /// True if they are too many to be removed one by one within a request.
  [[nodiscard]] bool is_bulk() const { return work() > 256; }
};

class KeyGroup {
 public:
  struct Value {
    std::string bytes;
    RowHasher hasher;            ///< has seen the key's row and all of `bytes`
    uint64_t leftover_hash = 0;  ///< what the key adds to the digest as a leftover
    size_t head_bytes = 0;       ///< the part of `bytes` that is in the key's own row
    uint64_t added = 0;          ///< the change that brought it into its group
  };
  using Entries = std::map<std::string, Value, std::less<>>;
  using Iterator = Entries::iterator;

  [[nodiscard]] Iterator find(std::string_view key) { return entries_.find(key); }
  [[nodiscard]] Iterator begin() { return entries_.begin(); }
  [[nodiscard]] Iterator end() { return entries_.end(); }
  [[nodiscard]] bool is_empty() const { return entries_.empty(); }
  [[nodiscard]] const StoreSize& size() const { return size_; }
  [[nodiscard]] uint64_t digest(bool as_leftovers) const {
    return digest_ + (as_leftovers ? leftover_digest_ : 0);
  }
  [[nodiscard]] bool is_listed() const { return !listed_at_.empty(); }
  static StoreSize size_of(Iterator it) { return {1, it->first.size() + it->second.bytes.size()}; }

  /// The key must be new.
  Iterator add(std::string key, Value value);
  Entries::node_type take(Iterator it);
  Iterator move_to(KeyGroup& other, Iterator it);
  /// Only these two may change the bytes of a value. `row` is the name of the key's row.
  void replace(Iterator it, std::string_view row, std::string_view bytes);
  void append(Iterator it, std::string_view bytes);

 private:
  friend class KeyListing;
  struct Removed {
    uint64_t added = 0, removed = 0;
  };
  using RemovedKeys = std::multimap<std::string, Removed, std::less<>>;

  void add_to_sums(Iterator it);
  void remove_from_sums(Iterator it);
  void end_listing(uint64_t change);

  Entries entries_;
  StoreSize size_;
  uint64_t digest_ = 0, leftover_digest_ = 0;
  uint64_t changes_ = 0;
  std::multiset<uint64_t> listed_at_;          ///< changes_ at the start of each open listing
  RemovedKeys removed_;                        ///< empty while there is no listing
  std::list<RemovedKeys::iterator> removals_;  ///< the same, oldest first
};

class KeyListing {
 public:
  /// No name may be in two of the groups. It keeps them alive, so it may outlive their store.
  explicit KeyListing(std::span<const std::shared_ptr<KeyGroup>> groups);
  ~KeyListing();
  KeyListing(const KeyListing&) = delete;
  KeyListing& operator=(const KeyListing&) = delete;

  /// Returns the next few hundred names as fields of a v1.StoreResponse.
  std::string take_slice();
  [[nodiscard]] bool is_done() const { return is_done_; }
  /// The next slice is the first again.
  void restart() { from_.clear(), is_done_ = false; }

 private:
  struct Source {
    std::shared_ptr<KeyGroup> group;
    uint64_t change = 0;
  };
  std::vector<Source> sources_;
  std::string from_;  ///< all names before it have been taken
  bool is_done_ = false;
};

}  // namespace rallypoint::rendezvous
