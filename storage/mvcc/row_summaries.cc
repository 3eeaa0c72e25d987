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
/// take_removed() stops when it has parsed so many summaries. Reading a block counts as kReadWork of them.
constexpr size_t kCleaningWorkMax = 4096, kReadWork = 64;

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
template <class Visit>
Status parse_block(std::string_view block, Revision& last, const Visit& visit) {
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
    visit(RowSummary{block.substr(0, key_size), version, static_cast<int64_t>(create_revision),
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
    if (key.size() != kSummaryKeyBytes) {
      status = Status::data_loss("the key of a summary is malformed");
      return false;
    }
    Listed& listed = blocks_[{big_endian_at<int64_t>(key, 2), big_endian_at<uint32_t>(key, 10)}];
    status = parse_block(block, last, [&](const RowSummary& row) {
      ++listed.rows;
      visit(row);
    });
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
  blocks_[open_.first].rows = open_.rows;
  open_.summaries.shrink_to_fit();
  unwritten_.push_back(std::exchange(open_, {}));
}

void RowSummaries::on_removed(const Removed& row) {
  if (open_.rows != 0 && open_.first <= row.revision) close_block();
  auto block = blocks_.upper_bound(row.revision);
  if (block == blocks_.begin()) return;  // Only with wrong summaries, which a start then discards.
  --block;
  if (block->second.removed.empty()) stale_.insert(block->first);
  block->second.removed.push_back(row);
}

Result<std::vector<RowSummaries::Removed>> RowSummaries::take_removed(const storage::EngineView& engine,
                                                                      size_t rows_max, uint64_t bytes_max) {
  std::vector<Removed> taken;
  for (size_t work = 0, bytes = 0; is_stale() && work < kCleaningWorkMax && bytes < bytes_max;) {
    const Revision first = *stale_.begin();
    auto& [listed, removed] = blocks_.at(first);
    // Taking a part of a block means rewriting it twice.
    if (!taken.empty() && taken.size() + removed.size() > rows_max) break;
    std::ranges::sort(removed, {}, &Removed::revision);
    const auto rows = std::span(removed).first(std::min(removed.size(), rows_max));
    RALLY_RETURN_IF_ERROR(drop_from_block(engine, first, rows, rows.size() == listed));
    if (rows.size() != listed) work += kReadWork + listed;
    if (const auto block = rewritten_.find(first); block != rewritten_.end()) bytes += block->second.size();
    listed -= rows.size();
    taken.insert(taken.end(), rows.begin(), rows.end());
    removed = std::vector(removed.begin() + std::ssize(rows), removed.end());
    if (!removed.empty()) break;
    stale_.erase(first);
    if (listed == 0) blocks_.erase(first);
  }
  return taken;
}

Status RowSummaries::drop_from_block(const storage::EngineView& engine, const Revision& first,
                                     std::span<const Removed> rows, bool are_all) {
  const auto unwritten = std::ranges::lower_bound(unwritten_, first, {}, &Block::first);
  const bool is_unwritten = unwritten != unwritten_.end() && unwritten->first == first;
  std::string kept;
  if (!are_all) {
    std::string block;
    if (is_unwritten || rewritten_.contains(first)) {
      block = is_unwritten ? unwritten->summaries : rewritten_[first];
    } else {
      auto stored = engine.get(block_key(first));
      if (!stored.is_ok()) return stored.status();
      block = std::move(*stored).value_or("");
    }
    Revision last;
    RALLY_RETURN_IF_ERROR(parse_block(block, last, [&](const RowSummary& row) {
      while (!rows.empty() && rows.front().revision < row.version.revision()) rows = rows.subspan(1);
      if (rows.empty() || rows.front().revision != row.version.revision()) append_summary(kept, row);
    }));
  }
  (is_unwritten ? unwritten->summaries : rewritten_[first]) = std::move(kept);
  return Status::ok();
}

void RowSummaries::collect_changes(storage::WriteBatch& batch) {
  if (std::exchange(discards_stored_, false))
    batch.erase_range(std::string(kSummaryPrefix), std::string(kSummariesEnd));
  for (size_t i = 0; i < kBlocksPerBatchMax && !unwritten_.empty(); ++i, unwritten_.pop_front())
    if (Block& block = unwritten_.front(); !block.summaries.empty())
      batch.put(block_key(block.first), std::move(block.summaries));
  for (auto& [first, summaries] : std::exchange(rewritten_, {})) {
    if (summaries.empty())
      batch.erase(block_key(first));
    else
      batch.put(block_key(first), std::move(summaries));
  }
}

}  // namespace rallypoint::mvcc
