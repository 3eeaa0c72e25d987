#include "storage/mvcc/revision_gaps.h"

#include <gtest/gtest.h>

#include "storage/mvcc/row.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::mvcc {
namespace {

constexpr int64_t kSecondUs = 1'000'000;
constexpr int64_t kYearUs = kSecondUs * 86'400 * 365;
constexpr int64_t kIn2027Us = 1'800'000'000 * kSecondUs;

TEST(RevisionJump, ASecondRestoreGetsBeyondAMillionWritesASecondWhateverTheClockShows) {
  const int64_t jumped_before = revision_after_jump(7, kIn2027Us);
  for (const int64_t saved : {int64_t{7}, jumped_before + 5, int64_t{1} << 62}) {
    for (const int64_t now : {int64_t{0}, kIn2027Us - 3600 * kSecondUs, kIn2027Us + kSecondUs}) {
      const int64_t first = revision_after_jump(saved, now);
      EXPECT_GT(first, saved);
      EXPECT_GE(revision_after_jump(saved, now + kSecondUs), first + 1'000'000) << saved << " " << now;
    }
  }
}

TEST(RevisionJump, AClockThatIsBehindSkipsABillion) {
  const int64_t saved = revision_after_jump(7, kIn2027Us);
  for (const int64_t now : {INT64_MIN, int64_t{0}, kIn2027Us - kYearUs, kIn2027Us})
    EXPECT_GE(revision_after_jump(saved, now), saved + 1'000'000'000) << now;
}

TEST(RevisionJump, StaysExactInADouble) {
  EXPECT_LT(revision_after_jump(7, kIn2027Us + 30 * kYearUs), int64_t{1} << 50);
  EXPECT_LT(revision_after_jump(7, kIn2027Us + 500 * kYearUs), int64_t{1} << 50);
}

TEST(RevisionGaps, CountsLeaveOutWhatWasSkipped) {
  storage::MemoryEngine engine;
  const auto jump_from = [&](int64_t revision, int64_t unix_us) {
    storage::WriteBatch meta, jump;
    put_keyspace_meta({.revision = revision}, meta);
    EXPECT_TRUE(engine.write(meta).is_ok());
    const RevisionGap gap = *add_revision_jump(engine, unix_us, jump);
    EXPECT_TRUE(engine.write(jump).is_ok());
    return gap.after;
  };
  // No write lies between the last two jumps.
  const int64_t first = jump_from(10, kIn2027Us), second = jump_from(first + 3, kIn2027Us + kSecondUs);
  const int64_t third = jump_from(second, kIn2027Us + 2 * kSecondUs);
  EXPECT_EQ(read_keyspace_meta(engine)->revision, third);
  const RevisionGaps gaps = *RevisionGaps::load(engine);

  for (const int64_t used : {int64_t{0}, int64_t{10}, first, first + 3, second, third, third + 1})
    EXPECT_EQ(gaps.find(used), nullptr) << used;
  for (const int64_t skipped : {int64_t{11}, first - 1, first + 4, second + 1})
    EXPECT_NE(gaps.find(skipped), nullptr) << skipped;
  EXPECT_EQ(gaps.next_written(10), 10);
  EXPECT_EQ(gaps.next_written(11), first + 1);
  EXPECT_EQ(gaps.next_written(first + 4), third + 1);
  EXPECT_EQ(gaps.without_jumps(third + 2), 15);
  for (int64_t writes = 0; writes < 20; ++writes) {
    const int64_t earlier = gaps.go_back(third + 2, writes);
    EXPECT_EQ(gaps.find(earlier), nullptr) << writes;
    EXPECT_EQ(gaps.without_jumps(earlier), 15 - writes);
  }
}

}  // namespace
}  // namespace rallypoint::mvcc
