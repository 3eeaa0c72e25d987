// What the key index knows of one key: its text, its newest version, and the older versions that are not
// compacted yet. The values are in the engine.
//
// Pure; owned by KeyTree.
#pragma once

#include <cstdint>
#include <cstring>
#include <memory>
#include <string_view>

#include "storage/mvcc/old_versions.h"

namespace rallypoint::mvcc {

struct KeyEntry {
  Version newest;
  int64_t create_revision = 0;  ///< of the newest version; 0 in a tombstone, like the two below
  int64_t version = 0;
  int64_t lease = 0;
  Versions older;

  [[nodiscard]] bool exists() const { return !newest.is_tombstone; }
  /// The version readable at a revision; null = none, or a tombstone.
  [[nodiscard]] const Version* at(int64_t revision) const;
  /// The same just before a change, which may be in the middle of a transaction.
  [[nodiscard]] const Version* visible_before(const Revision& change) const {
    const Version* found = newest.main < change.main ? &newest : before(change);
    return found != nullptr && !found->is_tombstone ? found : nullptr;
  }
  /// False if physical compaction may already have removed the entry on another member. Replicated rules must
  /// not count it then.
  [[nodiscard]] bool is_retained(int64_t compacted) const { return exists() || newest.main >= compacted; }
  /// The version written at `revision`; null = there is none any more.
  [[nodiscard]] const Version* written_at(const Revision& revision) const;
  /// The version before the one at `revision`, whatever it is; null = none known.
  [[nodiscard]] const Version* before(const Revision& revision) const;
};

/// The text of an item's key. Its size and its bytes follow the item in the same block of memory, because a
/// block of their own would cost a cache miss in each lookup.
class Name {
 public:
  Name(const Name&) = delete;
  Name& operator=(const Name&) = delete;
  // NOLINTNEXTLINE(google-explicit-constructor): a name is its text
  operator std::string_view() const {
    uint32_t size = 0;
    std::memcpy(&size, address(), sizeof size);
    return {address() + sizeof size, size};
  }
  /// Where the size lies.
  [[nodiscard]] const char* address() const { return reinterpret_cast<const char*>(this) + sizeof(KeyEntry); }

 private:
  friend class KeyItem;
  Name() = default;
};

/// A key with its entry, named like the pair of a map.
class KeyItem {
 public:
  static std::unique_ptr<KeyItem> make(std::string_view key, const Version& newest);
  static void* operator new(size_t) = delete;
  /// The default would pass a size without the text.
  static void operator delete(void* item) { ::operator delete(item); }

  [[no_unique_address]] Name first;
  KeyEntry second;

 private:
  explicit KeyItem(const Version& newest) : second{.newest = newest} {}
};

}  // namespace rallypoint::mvcc
