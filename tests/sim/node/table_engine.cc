#include "tests/sim/node/table_engine.h"

#include <algorithm>
#include <set>

#include "raft/base/byte_order.h"
#include "raft/base/crc32c.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::node_sim {
namespace {

using RowKind = storage::WriteBatch::Operation::Kind;

constexpr const char* kManifestName = "MANIFEST";
constexpr const char* kNextManifestName = "MANIFEST.next";
/// A memtable of this size is flushed, and a table ends with the row that reaches it.
constexpr uint64_t kTableBytes = 16 << 10;
/// A compaction begins when one part in so many of the tables is unused.
constexpr uint64_t kUnusedShareDivisor = 6;
constexpr size_t kRowHeadBytes = 9, kChecksumBytes = 4;

struct TableRow {
  RowKind kind;
  std::string_view key, value, encoded;
};

std::string table_name(uint32_t table) {
  return std::to_string(table) + ".table";
}

void encode_table_row(const storage::WriteBatch::Operation& operation, std::string& out) {
  out += static_cast<char>(operation.kind);
  append_little_endian(out, static_cast<uint32_t>(operation.key.size()));
  append_little_endian(out, static_cast<uint32_t>(operation.content().size()));
  out.append(operation.key).append(operation.content());
}

std::vector<TableRow> decode_table(std::string_view content) {
  std::vector<TableRow> rows;
  while (!content.empty()) {
    const auto key_bytes = little_endian_at<uint32_t>(content, 1);
    const std::string_view row =
        content.substr(0, kRowHeadBytes + key_bytes + little_endian_at<uint32_t>(content, 5));
    rows.push_back({static_cast<RowKind>(row[0]), row.substr(kRowHeadBytes, key_bytes),
                    row.substr(kRowHeadBytes + key_bytes), row});
    content.remove_prefix(row.size());
  }
  return rows;
}

}  // namespace

// ---- Files

Result<std::string> TableEngine::read_file(const std::string& name) const {
  const auto file = files_.open(path_of(name), storage::FileSystem::Mode::kRead);
  if (file.status().code() == Code::kNotFound) return Status::data_loss(path_of(name) + " is missing");
  if (!file.is_ok()) return file.status();
  const std::string& stored = files_.contents(path_of(name));
  std::string content = stored.substr(0, storage::bytes_above(stored.size(), kChecksumBytes));
  if (stored.size() < kChecksumBytes ||
      crc32c(0, content) != little_endian_at<uint32_t>(stored, content.size()))
    return Status::data_loss(path_of(name) + " " + kChecksumError);
  return content;
}

Status TableEngine::write_file(const std::string& name, std::string content) {
  append_little_endian(content, crc32c(0, content));
  const auto file = files_.open(path_of(name), storage::FileSystem::Mode::kCreate);
  if (!file.is_ok()) return file.status();
  RALLY_RETURN_IF_ERROR((*file)->write_at(0, content));
  return (*file)->sync();
}

Status TableEngine::write_manifest() {
  std::string content;
  for (const uint32_t table : tables_) append_little_endian(content, table);
  RALLY_RETURN_IF_ERROR(write_file(kNextManifestName, std::move(content)));
  RALLY_RETURN_IF_ERROR(files_.sync_directory(directory_));
  RALLY_RETURN_IF_ERROR(files_.rename(path_of(kNextManifestName), path_of(kManifestName)));
  return files_.sync_directory(directory_);
}

Status TableEngine::open() {
  RALLY_RETURN_IF_ERROR(files_.create_directories(directory_));
  const auto names = files_.list(directory_);
  if (!names.is_ok()) return names.status();
  std::set<std::string> unused(names->begin(), names->end());
  const bool is_new = unused.size() == unused.count(kNextManifestName);
  if (!is_new) {
    RALLY_RETURN_IF_ERROR(open_read_only());
    // The last process may have ended before its manifest was durable.
    RALLY_RETURN_IF_ERROR(files_.sync_directory(directory_));
  }
  unused.erase(kManifestName);
  for (const uint32_t table : tables_) unused.erase(table_name(table));
  for (const std::string& name : unused) RALLY_RETURN_IF_ERROR(files_.remove(path_of(name)));
  return is_new ? write_manifest() : Status::ok();
}

Status TableEngine::open_read_only() {
  const auto manifest = read_file(kManifestName);
  if (!manifest.is_ok()) return manifest.status();
  storage::WriteBatch batch;
  for (size_t offset = 0; offset < manifest->size(); offset += sizeof(uint32_t)) {
    const auto table = little_endian_at<uint32_t>(*manifest, offset);
    const auto content = read_file(table_name(table));
    if (!content.is_ok()) return content.status();
    tables_.push_back(table);
    last_table_ = std::max(last_table_, table);
    index_table(table, *content);
    for (const TableRow& row : decode_table(*content)) {
      if (row.kind == RowKind::kPut) batch.put(std::string(row.key), std::string(row.value));
      if (row.kind == RowKind::kErase) batch.erase(std::string(row.key));
      if (row.kind == RowKind::kEraseRange) batch.erase_range(std::string(row.key), std::string(row.value));
    }
  }
  return rows_.write(batch);
}

Status TableEngine::add_table(size_t position, const std::string& content) {
  RALLY_RETURN_IF_ERROR(write_file(table_name(++last_table_), content));
  tables_.insert(tables_.begin() + static_cast<ptrdiff_t>(position), last_table_);
  index_table(last_table_, content);
  return Status::ok();
}

void TableEngine::index_table(uint32_t table, std::string_view content) {
  Size& size = sizes_[table];
  size.bytes = content.size();
  total_.bytes += size.bytes;
  for (const TableRow& row : decode_table(content)) {
    const auto covers = [&](std::string_view key) {
      return row.kind == RowKind::kEraseRange ? key < row.value : key == row.key;
    };
    auto old = places_.lower_bound(row.key);
    for (; old != places_.end() && covers(old->first); old = places_.erase(old)) {
      sizes_.at(old->second.table).live_bytes -= old->second.bytes;
      total_.live_bytes -= old->second.bytes;
    }
    if (row.kind != RowKind::kPut) continue;
    places_.emplace_hint(old, row.key, Place{table, row.encoded.size()});
    size.live_bytes += row.encoded.size();
    total_.live_bytes += row.encoded.size();
  }
}

Result<std::optional<std::string>> TableEngine::get_persisted(std::string_view key) const {
  RALLY_RETURN_IF_ERROR(failure_);  // places_ may be ahead of the manifest.
  std::optional<std::string> value;
  const auto place = places_.find(key);
  if (place == places_.end()) return value;
  const auto content = read_file(table_name(place->second.table));
  if (!content.is_ok()) return content.status();
  for (const TableRow& row : decode_table(*content))
    if (row.key == key) value = row.value;
  return value;
}

Status TableEngine::verify_files(const std::function<bool(uint64_t)>& goes_on) const {
  for (const uint32_t table : tables_) {
    const auto content = read_file(table_name(table));
    if (!content.is_ok() || !goes_on(content->size())) return content.status();
  }
  return Status::ok();
}

Status TableEngine::link_files(const std::string& folder) {
  RALLY_RETURN_IF_ERROR(flush());
  RALLY_RETURN_IF_ERROR(files_.create_directories(folder));
  const auto link = [&](const std::string& name) { return files_.link(path_of(name), folder + "/" + name); };
  for (const uint32_t table : tables_) RALLY_RETURN_IF_ERROR(link(table_name(table)));
  return link(kManifestName);
}

// ---- Writes and flushes

Status TableEngine::write(const storage::WriteBatch& batch) {
  RALLY_RETURN_IF_ERROR(health());
  for (const storage::WriteBatch::Operation& operation : batch.operations()) {
    const bool is_range = operation.kind == RowKind::kEraseRange;
    if (is_range) {
      for (auto row = memtable_.lower_bound(operation.key);
           row != memtable_.end() && row->first < operation.value; row = memtable_.erase(row))
        unflushed_bytes_ -= row->second.size();
    }
    std::string& encoded = is_range ? erased_ranges_ : memtable_[operation.key];
    unflushed_bytes_ -= encoded.size();
    if (!is_range) encoded.clear();
    encode_table_row(operation, encoded);
    unflushed_bytes_ += encoded.size();
  }
  is_flush_due_ |= unflushed_bytes_ >= kTableBytes || random_.chance(1, 64);
  return rows_.write(batch);
}

Status TableEngine::start_flush() {
  is_flush_due_ = true;
  return health();
}

Status TableEngine::flush() {
  is_flush_due_ = false;
  RALLY_RETURN_IF_ERROR(health());
  if (unflushed_bytes_ != 0) failure_ = write_memtable();
  return failure_;
}

Status TableEngine::write_memtable() {
  std::string content = std::exchange(erased_ranges_, {});
  for (const auto& [key, encoded] : std::exchange(memtable_, {})) {
    if (content.size() >= kTableBytes)
      RALLY_RETURN_IF_ERROR(add_table(tables_.size(), std::exchange(content, {})));
    content += encoded;
  }
  RALLY_RETURN_IF_ERROR(add_table(tables_.size(), content));
  RALLY_RETURN_IF_ERROR(write_manifest());
  unflushed_bytes_ = 0;
  return Status::ok();
}

void TableEngine::work() {
  if (is_flush_due_ && !flush().is_ok()) return;
  if (is_compacting()) (void)compact_step();  // A step without room is tried again.
  const uint64_t unused_bytes = total_.bytes - total_.live_bytes;
  if (!is_compacting() && unused_bytes > std::max(kTableBytes, total_.bytes / kUnusedShareDivisor))
    begin_compaction();
}

// ---- Compactions

/// It begins with the oldest table. So it may drop each deletion, because the deleted rows are gone by then.
void TableEngine::begin_compaction() {
  compacted_ = 0;
  compaction_end_ = tables_.size();
}

Status TableEngine::defragment(const std::function<bool()>&) {
  RALLY_RETURN_IF_ERROR(flush());
  for (begin_compaction(); is_compacting();) RALLY_RETURN_IF_ERROR(compact_step());
  return Status::ok();
}

Status TableEngine::compact_step() {
  for (; is_compacting(); ++compacted_) {
    const Size& first = sizes_.at(tables_[compacted_]);
    uint64_t live_bytes = first.live_bytes;
    size_t end = compacted_ + 1;
    for (; end < compaction_end_ && live_bytes + sizes_.at(tables_[end]).live_bytes <= kTableBytes; ++end)
      live_bytes += sizes_.at(tables_[end]).live_bytes;
    if (end == compacted_ + 1 && live_bytes == first.bytes) continue;
    RALLY_RETURN_IF_ERROR(storage::DiskBudget::of(files_, directory_)
                              .check(storage::DiskUse::kEssential, "a compaction", live_bytes));
    return failure_ = replace_tables(end - compacted_);
  }
  return Status::ok();
}

Status TableEngine::replace_tables(size_t count) {
  const auto first = tables_.begin() + static_cast<ptrdiff_t>(compacted_);
  const std::vector<uint32_t> replaced(first, first + static_cast<ptrdiff_t>(count));
  std::string merged;
  for (const uint32_t table : replaced) {
    const auto content = read_file(table_name(table));
    if (!content.is_ok()) return content.status();
    for (const TableRow& row : decode_table(*content)) {
      const auto place = row.kind == RowKind::kPut ? places_.find(row.key) : places_.end();
      if (place != places_.end() && place->second.table == table) merged += row.encoded;
    }
  }
  tables_.erase(first, first + static_cast<ptrdiff_t>(count));
  compaction_end_ -= count;
  if (!merged.empty()) {
    ++compaction_end_;
    RALLY_RETURN_IF_ERROR(add_table(compacted_++, merged));
  }
  RALLY_RETURN_IF_ERROR(write_manifest());
  for (const uint32_t table : replaced) {
    total_.bytes -= sizes_.extract(table).mapped().bytes;
    RALLY_RETURN_IF_ERROR(files_.remove(path_of(table_name(table))));
  }
  return Status::ok();
}

}  // namespace rallypoint::node_sim
