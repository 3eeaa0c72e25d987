// EarlyFlush decides when a memtable is flushed before it is full. Pure.
//
// All members apply the same writes, so their memtables would fill at the same moment, and no majority would
// be free of a long flush. So each member flushes small pieces, whose sizes it draws at random. The rest of
// the memtable is for heavy load and slow disks, where more files would only make writes stall sooner.
// On a slow disk, a flush would also take the time that a burst needs for the log. So a very small one comes
// first, which shows the speed.
//
// The thread of RocksReclaimer owns it, and asks it several times a second.
#pragma once

#include <algorithm>
#include <cstdint>
#include <utility>

#include "raft/base/random.h"
#include "raft/base/units.h"

namespace rallypoint::storage {

class EarlyFlush {
 public:
  struct State {
    uint64_t unflushed_bytes = 0;
    uint64_t file_bytes = 0;  ///< of the whole database
    bool is_behind = false;   ///< A flush or a compaction is running or due.
  };

  /// Members need different seeds.
  EarlyFlush(uint64_t memtable_bytes, uint64_t seed) : memtable_bytes_(memtable_bytes), random_(seed) {}

  /// After true, the caller must flush, and call on_flushed().
  bool take_due(const State& state) {
    const uint64_t piece_bytes = std::max(kPieceBytesMin, state.file_bytes / kPiecesMax) * percent_ / 100;
    if (std::exchange(unflushed_bytes_, state.unflushed_bytes) >= memtable_bytes_ / 2 &&
        speed_ == Speed::kSlow)
      speed_ = Speed::kUnknown;
    if (speed_ == Speed::kSlow || piece_bytes >= memtable_bytes_ / 2) return false;
    const uint64_t due_bytes = speed_ == Speed::kFast ? piece_bytes : kTrialBytes;
    const bool fills_quickly = state.unflushed_bytes >= memtable_bytes_ / 2;
    if (state.is_behind || fills_quickly || state.unflushed_bytes < due_bytes) return false;
    percent_ = draw_percent();
    return true;
  }
  void on_flushed(Duration took) {
    const bool is_slow =
        took > kSlowFlush && unflushed_bytes_ < kFastBytesPerUs * static_cast<uint64_t>(took.us);
    speed_ = is_slow ? Speed::kSlow : Speed::kFast;
  }

 private:
  /// A slow disk gets another trial in the next memtable.
  enum class Speed : uint8_t { kUnknown, kFast, kSlow };
  static constexpr uint64_t kTrialBytes = 512 << 10, kFastBytesPerUs = 10;
  static constexpr Duration kSlowFlush = Duration::millis(200);
  static constexpr uint64_t kPieceBytesMin = 4 << 20;
  /// Each piece can stay a file of large values, so a large database gets larger pieces.
  static constexpr uint64_t kPiecesMax = 256;

  uint64_t draw_percent() { return random_.between(100, 200); }

  uint64_t memtable_bytes_;
  uint64_t unflushed_bytes_ = 0;  ///< at the last take_due()
  Speed speed_ = Speed::kUnknown;
  Random random_;
  uint64_t percent_ = draw_percent();
};

}  // namespace rallypoint::storage
