#include "storage/mvcc/row_summaries.h"

#include <algorithm>
#include <array>
#include <iterator>

#include "storage/mvcc/row.h"

namespace rallypoint::mvcc {
namespace {

constexpr std::string_view kSummariesEnd = "Kt";
constexpr size_t kSummaryKeyBytes = 2 + 8 + 4;
/// A block is closed at any of these limits. The last bounds what a start reads of the rows.
constexpr size_t kBlockRowsMax = 512, kBlockBytesMax = 64 << 10, kBlockRowBytesMax = 4 << 20;
/// More is written with later batches. That happens after a start that has read all rows.
constexpr size_t kBlocksPerBatchMax = 16;

std::string block_key(const Revision& first) {
  return std::string(kSummaryPrefix) + rows_from(first.main, first.sub).substr(1);
}

void append_summary(std::string& out, const RowSummary& row) {
  const Version& version = row.version;
  const int64_t size_and_kind = 2 * int64_t{version.row_bytes} + version.is_tombstone;
  std::array<char, 8 * wire::kVarintBytesMax> numbers;
  char* end = numbers.data();
  for (const int64_t number : {version.main, int64_t{version.sub}, size_and_kind, int64_t{version.row_crc},
                               row.create_revision, row.number, row.lease, std::ssize(row.key)})
    end = wire::write_varint(end, static_cast<uint64_t>(number));
  out.append(numbers.data(), static_cast<size_t>(end - numbers.data())).append(row.key);
}

/// `last` is the revision before the block, and becomes its last one.
Status parse_block(std::string_view block, Revision& last, const RowSummaries::Visitor& visit) {
  while (!block.empty()) {
    std::array<uint64_t, 8> numbers = {};
    bool is_complete = true;
    for (uint64_t& number : numbers) is_complete &= wire::take_varint(block, number);
    const auto [main, sub, size_and_kind, crc, create_revision, number, lease, key_size] = numbers;
    const Version version{static_cast<int64_t>(main), static_cast<uint32_t>(sub),
                          static_cast<uint32_t>(size_and_kind / 2), static_cast<uint32_t>(crc),
                          size_and_kind % 2 == 1};
    if (!is_complete || key_size > block.size() || version.revision() <= last)
      return Status::data_loss("a summary of the keyspace's rows is malformed");
    last = version.revision();
    visit({block.substr(0, key_size), version, static_cast<int64_t>(create_revision),
           static_cast<int64_t>(number), static_cast<int64_t>(lease)});
    block.remove_prefix(key_size);
  }
  return Status::ok();
}

}  // namespace

Status RowSummaries::load(const storage::EngineView& engine, const Visitor& visit) {
  Status status;
  Revision last;
  const auto load_block = [&](std::string_view key, std::string_view block) {
    status = key.size() == kSummaryKeyBytes ? parse_block(block, last, visit)
                                            : Status::data_loss("the key of a summary is malformed");
    if (status.is_ok())
      blocks_.try_emplace(blocks_.end(), {big_endian_at<int64_t>(key, 2), big_endian_at<uint32_t>(key, 10)});
    return status.is_ok();
  };
  RALLY_RETURN_IF_ERROR(engine.scan(kSummaryPrefix, kSummariesEnd, load_block));
  return status;
}

Status RowSummaries::discard(const storage::EngineView& engine) {
  return engine.scan(kSummaryPrefix, kSummariesEnd, [this](std::string_view, std::string_view) {
    discards_stored_ = true;
    return true;  // Damage in them must stop the start, because it would stop the engine's next compaction.
  });
}

void RowSummaries::add(const RowSummary& row) {
  if (open_.rows++ == 0) open_.first = row.version.revision();
  append_summary(open_.summaries, row);
  open_.row_bytes += row.version.row_bytes;
  if (open_.rows >= kBlockRowsMax || open_.summaries.size() >= kBlockBytesMax ||
      open_.row_bytes >= kBlockRowBytesMax)
    close_block();
}

void RowSummaries::close_block() {
  blocks_.try_emplace(blocks_.end(), open_.first);
  recent_ = {};
  open_.summaries.shrink_to_fit();
  unwritten_.push_back(std::exchange(open_, {}));
}

bool RowSummaries::prepare_removal(int64_t main) {
  if (open_.rows != 0 && open_.first.main <= main) close_block();
  return unwritten_.size() <= kBlocksPerBatchMax || unwritten_[kBlocksPerBatchMax].first.main > main;
}

void RowSummaries::on_removed(const Revision& revision) {
  if (revision < recent_.first || recent_.end <= revision) {
    const auto next = blocks_.upper_bound(revision);
    if (next == blocks_.begin()) return;
    auto& [first, removed] = *std::prev(next);
    if (removed.empty()) stale_.insert(first);
    recent_ = {first, next == blocks_.end() ? Revision{INT64_MAX, 0} : next->first, &removed};
  }
  recent_.removed->push_back(revision);
}

Status RowSummaries::clean_block(const storage::EngineView& engine, storage::WriteBatch& batch) {
  const Revision first = stale_.extract(stale_.begin()).value();
  std::vector<Revision> removed = std::exchange(blocks_.at(first), {});
  recent_ = {};
  std::sort(removed.begin(), removed.end());
  const auto block = engine.get(block_key(first));
  if (!block.is_ok()) return block.status();
  std::string kept;
  Revision last;
  auto next = removed.begin();
  RALLY_RETURN_IF_ERROR(parse_block(block->value_or(""), last, [&](const RowSummary& row) {
    while (next != removed.end() && *next < row.version.revision()) ++next;
    if (next == removed.end() || *next != row.version.revision()) append_summary(kept, row);
  }));
  if (kept.empty()) {
    blocks_.erase(first);
    batch.erase(block_key(first));
  } else {
    batch.put(block_key(first), std::move(kept));
  }
  return Status::ok();
}

void RowSummaries::collect_changes(storage::WriteBatch& batch) {
  if (std::exchange(discards_stored_, false))
    batch.erase_range(std::string(kSummaryPrefix), std::string(kSummariesEnd));
  for (size_t i = 0; i < kBlocksPerBatchMax && !unwritten_.empty(); ++i, unwritten_.pop_front())
    batch.put(block_key(unwritten_.front().first), std::move(unwritten_.front().summaries));
}

}  // namespace rallypoint::mvcc
