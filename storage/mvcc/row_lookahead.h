// RowLookahead keeps a walk over keys from waiting for the disk when it must look into their rows. At a row
// that is not cached, the walk ends its slice and asks for that row and the next ones (Pieces::set_needed).
//
// Pure; private to storage/mvcc.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "storage/mvcc/keyspace_state.h"

namespace rallypoint::mvcc {

inline Pieces::Row reference_to(const Version& version) {
  return {version.revision(), static_cast<uint32_t>(version.row_bytes - kRowKeyBytes), version.row_crc,
          version.place};
}

class RowLookahead {
 public:
  enum class Rows : uint8_t {
    kNone,
    kOlder,  ///< The walk needs numbers, which the index has only for the newest version of a key.
    kAll,
  };

  RowLookahead(const Keyspace::State& state, const Revision& view) : state_(state), view_(view) {}

  /// True if the slice must end before this key.
  bool asks(Rows which, std::string_view key, const KeyEntry& entry, std::string_view range_end,
            Pieces& out) {
    // It asks only once for a row, because the cache may not keep it.
    if (which == Rows::kNone || missing(which, entry) == nullptr ||
        (first_asked_ <= key && key <= last_asked_))
      return false;
    first_asked_ = key;
    std::vector<Pieces::Row> rows;
    size_t keys = 0, bytes = 0;
    state_.index.visit(key, range_end, [&](std::string_view name, const KeyEntry& next) {
      last_asked_ = name;
      if (const Version* version = missing(which, next))
        bytes += rows.emplace_back(reference_to(*version)).size;
      return ++keys < kSliceWork && bytes < kBytesMax;
    });
    out.set_needed(std::move(rows), state_.engine);
    return true;
  }

 private:
  static constexpr size_t kBytesMax = 2 * Keyspace::kSliceBytes;

  [[nodiscard]] const Version* missing(Rows which, const KeyEntry& entry) const {
    const Version* version = entry.visible_before(view_);
    if (version == nullptr || (which == Rows::kOlder && version == &entry.newest)) return nullptr;
    return state_.cache.has(version->revision(), version->place) ? nullptr : version;
  }

  const Keyspace::State& state_;
  const Revision view_;
  std::string first_asked_, last_asked_;
};

}  // namespace rallypoint::mvcc
