// EarlyFlush decides when a memtable is flushed before it is full. Pure.
//
// All members apply the same writes, so their memtables would fill at the same moment, and no majority would
// be free of a long flush. So each member flushes small pieces, whose sizes it draws at random. The rest of
// the memtable is for heavy load, where more files would only make writes stall sooner.
// On a slow disk, a flush would take the time that a burst needs for the log. So there is no early flush
// until that of a full memtable has shown that the disk is fast.
//
// The thread of RocksReclaimer owns it, and asks it several times a second.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>

#include "raft/base/random.h"
#include "raft/base/units.h"

namespace rallypoint::storage {

class EarlyFlush {
 public:
  struct State {
    Instant now;
    uint64_t unflushed_bytes = 0;  ///< of the memtable that takes the writes
    uint64_t file_bytes = 0;       ///< of the whole database
    bool is_flushing = false;
    bool is_compacting = false;  ///< A compaction is running or due.
  };

  /// Members need different seeds.
  EarlyFlush(uint64_t memtable_bytes, uint64_t seed) : memtable_bytes_(memtable_bytes), random_(seed) {}

  /// After true, the caller must flush, and call on_flushed().
  bool take_due(const State& state) {
    time_other_flushes(state);
    const uint64_t piece_bytes = std::max(kPieceBytesMin, state.file_bytes / kPiecesMax) * percent_ / 100;
    const bool fills_quickly = state.unflushed_bytes >= memtable_bytes_ / 2;
    if (!is_disk_fast_ || state.is_flushing || state.is_compacting || fills_quickly ||
        state.unflushed_bytes < piece_bytes)
      return false;
    percent_ = draw_percent();
    return true;
  }
  void on_flushed(Instant now) {
    is_disk_fast_ = bytes_per_us(last_, now) >= kSlowBytesPerUs;
    last_ = {.now = now};
  }

 private:
  /// The gap keeps one slow sync from ending the early flushes.
  static constexpr uint64_t kFastBytesPerUs = 25, kSlowBytesPerUs = 10;
  static constexpr uint64_t kPieceBytesMin = 4 << 20;
  /// Each piece can stay a file of large values, so a large database gets larger pieces.
  static constexpr uint64_t kPiecesMax = 256;

  /// The least speed of a flush that began after `before`, and has ended by `now`.
  static uint64_t bytes_per_us(const State& before, Instant now) {
    return before.unflushed_bytes / static_cast<uint64_t>(std::max<int64_t>((now - before.now).us, 1));
  }
  void time_other_flushes(const State& state) {
    if (!before_flush_ && state.unflushed_bytes < last_.unflushed_bytes) before_flush_ = last_;
    last_ = state;
    if (!before_flush_ || state.is_flushing) return;
    is_disk_fast_ |= bytes_per_us(*before_flush_, state.now) >= kFastBytesPerUs;
    before_flush_.reset();
  }
  uint64_t draw_percent() { return random_.between(100, 200); }

  uint64_t memtable_bytes_;
  State last_;
  std::optional<State> before_flush_;  ///< while a flush runs that this rule has not asked for
  bool is_disk_fast_ = false;
  Random random_;
  uint64_t percent_ = draw_percent();
};

}  // namespace rallypoint::storage
