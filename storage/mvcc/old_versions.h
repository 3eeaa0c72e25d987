// OldVersions holds all versions that a compaction can delete: replaced puts, and tombstones. Each is stored
// once, in the queue of its kind, with a link to the version that its key had before:
//
//   puts        gone | a2 <-------- a5    b4 <---- b7 <-- entry of b
//   tombstones  gone |               ^---- a8 <---------- entry of a
//
// A write appends to a queue, and compaction takes from its front. Neither touches another version of the
// key: a chain simply ends at a link to a position that is gone. Every 32nd version of a key is marked, so
// that a search need not follow a long chain.
//
// Pure; owned by KeyIndex.
#pragma once

#include <array>
#include <boost/unordered/unordered_flat_map.hpp>
#include <cstddef>
#include <cstdint>
#include <map>
#include <vector>

#include "storage/mvcc/version_queue.h"

namespace rallypoint::mvcc {

class OldVersions;

/// The versions of one key before its newest. It is used like a pointer, which is null if there are none.
class Versions {
 public:
  /// Goes from newer to older versions. Each step may miss the processor's cache.
  class Iterator {
   public:
    const Version& operator*() const;
    const Version* operator->() const { return &**this; }
    Iterator& operator++();
    bool operator==(const Iterator& other) const { return link_ == other.link_; }

   private:
    friend Versions;
    Iterator(const OldVersions* all, uint64_t link) : all_(all), link_(link) {}

    const OldVersions* all_;
    uint64_t link_;
  };

  Versions(std::nullptr_t = nullptr) {}  // NOLINT(google-explicit-constructor)
  Versions(const Versions&) = delete;
  Versions& operator=(const Versions&) = delete;

  explicit operator bool() const { return rbegin() != rend(); }
  const Versions* operator->() const { return this; }
  [[nodiscard]] Iterator rbegin() const;
  [[nodiscard]] Iterator rend() const { return {all_, 0}; }
  /// The newest one that was written at `revision` or earlier.
  [[nodiscard]] Iterator until(const Revision& revision) const;

  struct Totals {
    uint64_t versions = 0, row_bytes = 0;
  };
  /// For display: it may be a little off while a put of the key is bypassed. It visits about 64 versions at
  /// most.
  [[nodiscard]] Totals totals() const;

 private:
  friend OldVersions;

  const OldVersions* all_ = nullptr;
  uint64_t link_ : 56 = 0;
  uint64_t unmarked_ : 6 = 0;  ///< versions since the last mark
  uint64_t has_marks_ : 1 = false;
  uint64_t is_deleted_ : 1 = false;  ///< The link leads to the key's newest version, a tombstone.
};

class OldVersions {
 public:
  /// Tests begin at a position where the stored links wrap around.
  explicit OldVersions(uint64_t first_position = 1)
      : queues_{VersionQueue(first_position), VersionQueue(first_position)} {}
  OldVersions(const OldVersions&) = delete;
  OldVersions& operator=(const OldVersions&) = delete;

  /// A write at revision `main` replaces `newest`, the newest version of the key.
  void replace(Versions& key, const Version& newest, int64_t main);
  /// The key has got this tombstone as its newest version.
  void add_tombstone(Versions& key, const Version& tombstone);
  /// Must be called before `key` is destroyed.
  void forget(Versions& key);

  [[nodiscard]] const VersionQueue& puts() const { return queues_[0]; }
  [[nodiscard]] const VersionQueue& tombstones() const { return queues_[1]; }
  [[nodiscard]] bool has_dead(int64_t compacted) const {
    return puts().has_dead(compacted) || tombstones().has_dead(compacted);
  }
  /// Removes the version that is dead first. Requires that there is a version. A start repeats the deletions
  /// of an older release (keyspace_open.cc), so this order must stay.
  Version take_first();

 private:
  friend Versions;
  /// Twice a position, plus one in the queue of tombstones. 0 = none. The queues store its low 32 bits.
  using Link = uint64_t;
  struct Mark {
    Link link = 0;
    uint64_t row_bytes = 0;  ///< of the key's versions up to this one; only differences count
  };
  static constexpr uint64_t kVersionsPerMark = 32;
  /// With more, the stored links would be ambiguous, and the member stops. They would take 29 GiB.
  static constexpr uint64_t kQueueVersionsMax = uint64_t{1} << 30;

  [[nodiscard]] bool has(Link link) const { return link / 2 >= queues_[link % 2].begin(); }
  [[nodiscard]] const Version& version(Link link) const { return queues_[link % 2].version(link / 2); }
  /// The link itself, or if its version is gone, the next older one of the key that is not.
  [[nodiscard]] Link present(Link link) const { return has(link) ? link : bypass(link); }
  [[nodiscard]] Link bypass(Link link) const;
  [[nodiscard]] Link previous(Link link) const;
  /// The mark of the key's oldest version that was written after `revision` and is not gone, or null.
  [[nodiscard]] const Mark* mark_after(const Versions& key, const Revision& revision) const;
  void add(Versions& key, const Version& version, int64_t dead_at);
  void mark(Versions& key);

  std::array<VersionQueue, 2> queues_;
  /// Oldest first. Marks of versions that are gone stay until the key gets its next one.
  boost::unordered_flat_map<const Versions*, std::vector<Mark>> marks_;
  /// If a transaction deletes and puts one key, the put can be dead before the tombstone in front of it. This
  /// leads from such puts that are gone to their tombstones.
  std::map<Link, Link> bypasses_;
};

inline const Version& Versions::Iterator::operator*() const {
  return all_->version(link_);
}

}  // namespace rallypoint::mvcc
