// What the key index knows of one key: its text, its newest version, and the older versions that are not
// compacted yet. The values are in the engine.
//
// Pure; owned by KeyTree.
#pragma once

#include <boost/container/string.hpp>
#include <cstdint>
#include <iterator>
#include <memory>
#include <string_view>
#include <vector>

#include "storage/mvcc/event.h"

namespace rallypoint::mvcc {

/// One version of a key.
struct Version {
  int64_t main = 0;
  uint32_t sub = 0;
  uint32_t row_bytes = 0;  ///< of its row, for the count of live bytes
  uint32_t row_crc = 0;    ///< CRC32C of its row, for hash_kv
  uint32_t is_tombstone : 1 = false;
  mutable uint32_t place : 31 = 0;  ///< where the row cache had its row last
  [[nodiscard]] Revision revision() const { return {main, sub}; }
};

/// The older versions of a key, oldest first. Compaction takes mostly the oldest, of which a key may have a
/// million: that costs the same each time.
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
  size_t gone_ = 0;         ///< so many of them count no longer
  uint64_t row_bytes_ = 0;  ///< of those that count
};

/// A key's text. Up to 22 bytes lie in the entry itself, where std::string keeps 15: keys are often a little
/// longer, and a block of memory for each costs a cache miss and 48 bytes.
class Name {
 public:
  explicit Name(std::string_view text) : text_(text.data(), text.size()) {}
  // NOLINTNEXTLINE(google-explicit-constructor): a name is its text
  operator std::string_view() const { return {text_.data(), text_.size()}; }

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
  /// False if physical compaction may already have removed the entry on another member. Replicated rules must
  /// not count it then.
  [[nodiscard]] bool is_retained(int64_t compacted) const { return exists() || newest.main >= compacted; }
  /// The version written at `revision`; null = there is none any more.
  [[nodiscard]] const Version* written_at(const Revision& revision) const;
  /// The version before the one at `revision`, whatever it is; null = none known.
  [[nodiscard]] const Version* before(const Revision& revision) const;
};

}  // namespace rallypoint::mvcc
