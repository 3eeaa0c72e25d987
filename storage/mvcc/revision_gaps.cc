#include "storage/mvcc/revision_gaps.h"

#include <algorithm>
#include <ranges>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/byte_order.h"
#include "storage/mvcc/row.h"

namespace rallypoint::mvcc {
namespace {

constexpr std::string_view kGapsRow = "Kgaps";
constexpr size_t kGapBytes = 16;

/// The start of 2025. Counted from here, microseconds stay below 2^50 until 2060. JavaScript and jq round
/// numbers above 2^53.
constexpr int64_t kJumpEpochUnixUs = 1'735'689'600'000'000;
/// A clock beyond this is wrong by more than a century.
constexpr int64_t kJumpClockMaxUs = int64_t{1} << 52;
/// With a wrong clock, a jump skips at least so many revisions. The clock adds up to 13 days of microseconds.
constexpr int64_t kBlindJumpMin = 1'000'000'000;
constexpr uint64_t kBlindJumpSpread = uint64_t{1} << 40;

}  // namespace

Result<RevisionGaps> RevisionGaps::load(const storage::EngineView& view) {
  const auto row = view.get(kGapsRow);
  if (!row.is_ok()) return row.status();
  const std::string bytes = row->value_or("");
  if (bytes.size() % kGapBytes != 0) return Status::data_loss("the keyspace's row of gaps is malformed");
  RevisionGaps loaded;
  for (size_t at = 0; at < bytes.size(); at += kGapBytes)
    loaded.gaps_.push_back({big_endian_at<int64_t>(bytes, at), big_endian_at<int64_t>(bytes, at + 8)});
  return loaded;
}

const RevisionGap* RevisionGaps::find(int64_t revision) const {
  const auto gap = std::ranges::upper_bound(gaps_, revision, {}, &RevisionGap::after);
  return gap != gaps_.end() && gap->before < revision ? &*gap : nullptr;
}

int64_t RevisionGaps::next_written(int64_t revision) const {
  for (const RevisionGap& gap : gaps_)
    if (gap.before < revision && revision <= gap.after) revision = gap.after + 1;
  return revision;
}

int64_t RevisionGaps::without_jumps(int64_t revision) const {
  int64_t skipped = 0;
  for (const RevisionGap& gap : gaps_)
    if (gap.after <= revision) skipped += gap.after - gap.before;
  return revision - skipped;
}

int64_t RevisionGaps::go_back(int64_t revision, int64_t writes) const {
  int64_t earlier = revision - writes;
  for (const RevisionGap& gap : std::views::reverse(gaps_))
    if (earlier < gap.after && gap.after <= revision) earlier -= gap.after - gap.before;
  return earlier;
}

int64_t revision_after_jump(int64_t revision, int64_t unix_us) {
  // No cluster makes a million revisions a second, so none that began with a jump can overtake the clock.
  const int64_t clock = std::max(unix_us, kJumpEpochUnixUs) - kJumpEpochUnixUs;
  if (revision < clock && clock < kJumpClockMaxUs) return clock;
  // A wrong clock still runs, so a later restore of the same backup gets further than this one.
  return revision + kBlindJumpMin + static_cast<int64_t>(static_cast<uint64_t>(unix_us) % kBlindJumpSpread);
}

Result<RevisionGap> add_revision_jump(const storage::EngineView& view, int64_t unix_us,
                                      storage::WriteBatch& batch) {
  const Result<KeyspaceMeta> stored = read_keyspace_meta(view);
  if (!stored.is_ok()) return stored.status();
  const auto earlier = view.get(kGapsRow);
  if (!earlier.is_ok()) return earlier.status();
  const RevisionGap gap{stored->revision, revision_after_jump(stored->revision, unix_us)};
  std::string gaps = earlier->value_or("");
  append_big_endian(gaps, static_cast<uint64_t>(gap.before));
  append_big_endian(gaps, static_cast<uint64_t>(gap.after));
  batch.put(std::string(kGapsRow), std::move(gaps));
  put_keyspace_meta({gap.after, stored->compacted, stored->digest}, batch);
  return gap;
}

}  // namespace rallypoint::mvcc
