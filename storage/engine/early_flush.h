// EarlyFlush decides when a memtable is flushed before it is full. Pure.
//
// All members apply the same writes, so their memtables would fill at the same moment, and no majority would
// be free of a long flush. So each member flushes small pieces, whose sizes it draws at random. The rest of
// the memtable is for heavy load, where more files would only make writes stall sooner.
// On a slow disk, a flush would take the time that a burst needs for the log. So there is no early flush
// until another flush has shown that the disk is fast.
//
// The thread of RocksReclaimer owns it, and asks it several times a second.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>

#include "raft/base/random.h"
#include "raft/base/units.h"

namespace rallypoint::storage {

/// What a flush that wrote so much says about the disk. It is empty for a small and quick flush, and between
/// the two speeds, so that a disk near one of them does not change back and forth.
constexpr std::optional<bool> shows_fast_disk(uint64_t written_bytes, Duration took) {
  constexpr int64_t kFastBytesPerUs = 25, kSlowBytesPerUs = 10;
  constexpr int64_t kFastBytesMin = 2 << 20;
  constexpr Duration kSlowTimeMin = Duration::millis(400);
  const auto bytes = static_cast<int64_t>(written_bytes);
  if (bytes >= kFastBytesMin && bytes >= kFastBytesPerUs * took.us) return true;
  if (took >= kSlowTimeMin && bytes < kSlowBytesPerUs * took.us) return false;
  return std::nullopt;
}

class EarlyFlush {
 public:
  struct State {
    uint64_t unflushed_bytes = 0;
    uint64_t file_bytes = 0;  ///< of the whole database
    bool is_behind = false;   ///< A flush or a compaction is running or due.
    bool may_disk_be_slow = false;
  };

  /// Members need different seeds.
  EarlyFlush(uint64_t memtable_bytes, uint64_t seed) : memtable_bytes_(memtable_bytes), random_(seed) {}

  /// After true, the caller must flush.
  bool take_due(const State& state) {
    const uint64_t piece_bytes = std::max(kPieceBytesMin, state.file_bytes / kPiecesMax) * percent_ / 100;
    const bool fills_quickly = state.unflushed_bytes >= memtable_bytes_ / 2;
    if (state.may_disk_be_slow || state.is_behind || fills_quickly || state.unflushed_bytes < piece_bytes)
      return false;
    percent_ = draw_percent();
    return true;
  }

 private:
  static constexpr uint64_t kPieceBytesMin = 4 << 20;
  /// Each piece can stay a file of large values, so a large database gets larger pieces.
  static constexpr uint64_t kPiecesMax = 256;

  uint64_t draw_percent() { return random_.between(100, 200); }

  uint64_t memtable_bytes_;
  Random random_;
  uint64_t percent_ = draw_percent();
};

}  // namespace rallypoint::storage
