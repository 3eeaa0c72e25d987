#include "storage/engine/rocks_compression.h"

#include <rocksdb/convenience.h>

#include <algorithm>
#include <fstream>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/byte_order.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::storage {
namespace {

// RocksDB tells neither the codec of a blob file nor the size of its values (db/blob/blob_log_format.h).
//
//   file   = header record* footer
//   record = key_bytes:le64 value_bytes:le64 other:16 key value
//
// A compressed value begins with its plain size as a varint.
constexpr size_t kBlobHeaderBytes = 30, kBlobCodecOffset = 13, kBlobRecordHeadBytes = 32;
/// For a file that cannot be measured. The damage may be in an unused record, which no copy reads.
constexpr uint64_t kAssumedGain = 4;

std::ifstream open_blob_file(const rocksdb::BlobMetaData& file) {
  return std::ifstream(file.blob_file_path + "/" + file.blob_file_name, std::ios::binary);
}

std::optional<bool> read_is_compressed(const rocksdb::BlobMetaData& file) {
  char header[kBlobHeaderBytes];
  if (!open_blob_file(file).read(header, sizeof header)) return std::nullopt;
  return header[kBlobCodecOffset] != rocksdb::kNoCompression;
}

/// The result only decides about room, so no checksum is verified.
std::optional<uint64_t> read_plain_bytes(const rocksdb::BlobMetaData& file) {
  std::ifstream stream = open_blob_file(file);
  stream.ignore(kBlobHeaderBytes);
  uint64_t bytes = 0;
  for (uint64_t record = 0; record < file.total_blob_count; ++record) {
    char head[kBlobRecordHeadBytes];
    if (!stream.read(head, sizeof head)) return std::nullopt;
    const auto key_bytes = little_endian_at<uint64_t>({head, sizeof head});
    auto unread_bytes = little_endian_at<uint64_t>({head, sizeof head}, 8);
    if (std::max(key_bytes, unread_bytes) > file.blob_file_size) return std::nullopt;
    stream.ignore(static_cast<std::streamsize>(key_bytes));
    bytes += sizeof head + key_bytes;
    for (unsigned shift = 0, byte = 0x80; byte >= 0x80 && shift < 32 && unread_bytes > 0; shift += 7) {
      byte = static_cast<uint8_t>(stream.get());
      bytes += uint64_t{byte & 0x7fU} << shift;
      --unread_bytes;
    }
    stream.ignore(static_cast<std::streamsize>(unread_bytes));
  }
  return stream.good() ? std::optional(bytes) : std::nullopt;
}

/// Assumes that the unused values have shrunk as much as the others.
uint64_t used_plain_bytes(const rocksdb::BlobMetaData& file, uint64_t plain_bytes) {
  const double used_share = 1 - static_cast<double>(file.garbage_blob_bytes) /
                                    static_cast<double>(std::max<uint64_t>(file.total_blob_bytes, 1));
  return static_cast<uint64_t>(used_share * static_cast<double>(plain_bytes));
}

uint64_t growth_of(const rocksdb::BlobMetaData& file, uint64_t plain_bytes) {
  return bytes_above(used_plain_bytes(file, plain_bytes), file.blob_file_size);
}

bool has_running_compaction(const rocksdb::ColumnFamilyMetaData& files) {
  return std::ranges::any_of(files.levels, [](const rocksdb::LevelMetaData& level) {
    return std::ranges::any_of(level.files, &rocksdb::SstFileMetaData::being_compacted);
  });
}

}  // namespace

Status check_rocks_codec() {
  if (std::ranges::count(rocksdb::GetSupportedCompressions(), rocksdb::kLZ4Compression) != 0)
    return Status::ok();
  return Status::failed_precondition(
      "this binary's RocksDB was built without LZ4, which Rallypoint needs for its data. The state is "
      "unchanged. Use a released binary, or build RocksDB with -DWITH_LZ4=ON; see docs/reference/builds.md");
}

RocksCompression::RocksCompression(rocksdb::DB& db, bool is_on) : db_(db) {
  const auto may_be_compressed = [this](const auto& file) { return is_compressed(file).value_or(true); };
  if (is_on) {
    set(true);
    switched_.wait();  // The replay of the log must neither wait for the switch nor write plain files.
  } else if (std::ranges::any_of(list_files().blob_files, may_be_compressed)) {
    state_ = State::kDecompressing;
  }
}

void RocksCompression::set(bool is_on) {
  const std::lock_guard lock(mutex_);
  if (is_on == (state_ == State::kOn)) return;
  state_ = is_on ? State::kOn : State::kDecompressing;
  progress_ = {};
  start_switch(is_on);
}

/// RocksDB syncs two files for a new option, and may queue the call behind a delayed write.
void RocksCompression::start_switch(bool is_on) {
  ++begun_switches_;
  switched_ = std::async(std::launch::async, [this, is_on, earlier = std::move(switched_)]() mutable {
    if (earlier.valid()) earlier.get();
    // The option takes effect even if the disk has no room for the file that records it.
    db_.SetOptions({{"blob_compression_type", is_on ? "kLZ4Compression" : "kNoCompression"}})
        .PermitUncheckedError();
    const std::lock_guard lock(mutex_);
    ++ended_switches_;
  });
}

std::optional<CompressedFiles> RocksCompression::compressed_files() const {
  const std::lock_guard lock(mutex_);
  return state_ == State::kPlain ? std::nullopt : std::optional(progress_);
}

bool RocksCompression::is_on() const {
  const std::lock_guard lock(mutex_);
  return state_ == State::kOn;
}

bool RocksCompression::is_decompressing() const {
  const std::lock_guard lock(mutex_);
  return state_ == State::kDecompressing;
}

bool RocksCompression::can_compress_more() {
  return is_on() && std::ranges::any_of(list_files().blob_files,
                                        [this](const auto& file) { return is_compressed(file) == false; });
}

uint64_t RocksCompression::copy_bytes(const rocksdb::BlobMetaData& file) {
  std::unique_lock lock(mutex_);
  const bool may_expand = state_ == State::kDecompressing || ended_switches_ != begun_switches_;
  lock.unlock();
  if (!may_expand || is_compressed(file) == false) return file.total_blob_bytes - file.garbage_blob_bytes;
  const std::optional<uint64_t> plain_bytes = files_[file.blob_file_number].plain_bytes;
  return plain_bytes ? used_plain_bytes(file, *plain_bytes) : UINT64_MAX;
}

std::set<uint64_t> RocksCompression::choose_files(uint64_t step_bytes, uint64_t room_bytes) {
  using Properties = rocksdb::DB::Properties;
  std::unique_lock lock(mutex_);
  if (state_ != State::kDecompressing || ended_switches_ != begun_switches_) return {};
  const uint64_t switches = begun_switches_;
  lock.unlock();
  if (db_.GetOptions().blob_compression_type != rocksdb::kNoCompression) return {};
  // A flush or a compaction that began before the switch still compresses, and its files are not listed yet.
  if (property(Properties::kNumRunningFlushes) == 0) flushes_ended_after_ = switches;
  rocksdb::ColumnFamilyMetaData live = list_files();
  if (!has_running_compaction(live)) compactions_ended_after_ = switches;
  const bool lists_all = flushes_ended_after_ == switches && compactions_ended_after_ == switches;
  std::erase_if(live.blob_files, [this](const auto& file) { return is_compressed(file) == false; });

  CompressedFiles progress;
  uint64_t read_bytes = 0, growth = 0, margin = 0;
  bool knows_all = true;
  for (const rocksdb::BlobMetaData& file : live.blob_files) {
    std::optional<uint64_t>& plain_bytes = files_[file.blob_file_number].plain_bytes;
    if (!plain_bytes && read_bytes < step_bytes) {
      plain_bytes = read_plain_bytes(file).value_or(kAssumedGain * file.blob_file_size);
      read_bytes += file.blob_file_size;
    }
    knows_all &= plain_bytes.has_value();
    // A file is read once to measure it, and once to copy it.
    progress.unread_bytes += (plain_bytes ? 1 : 2) * file.blob_file_size;
    if (!plain_bytes) continue;
    growth += growth_of(file, *plain_bytes);
    // One file and its whole copy must fit at once. The margin is what that takes beyond the growth.
    margin = std::max(margin, *plain_bytes - growth_of(file, *plain_bytes));
  }
  // A rewrite that ends halfway would only leave the clients a full disk.
  if (knows_all) progress.missing_room_bytes = bytes_above(growth + margin, room_bytes);

  lock.lock();
  if (begun_switches_ != switches) return {};
  progress_ = progress;
  if (live.blob_files.empty() && lists_all) state_ = State::kPlain;
  lock.unlock();
  if (!knows_all || progress.missing_room_bytes != 0) return {};

  const uint64_t oldest_view = property(Properties::kOldestSnapshotSequence);  // 0 without views
  std::set<uint64_t> chosen;
  uint64_t copied = 0;
  for (const rocksdb::BlobMetaData& file : live.blob_files) {
    const BlobFile& known = files_[file.blob_file_number];
    if (oldest_view != 0 && oldest_view < known.emptied_at) continue;
    copied += known.plain_bytes.value_or(0);
    if (!chosen.empty() && copied > std::min(step_bytes, room_bytes)) break;
    chosen.insert(file.blob_file_number);
  }
  return chosen;
}

void RocksCompression::on_emptied(const std::set<uint64_t>& files) {
  for (const uint64_t number : files) files_[number].emptied_at = db_.GetLatestSequenceNumber();
}

rocksdb::ColumnFamilyMetaData RocksCompression::list_files() {
  rocksdb::ColumnFamilyMetaData live;
  db_.GetColumnFamilyMetaData(&live);
  std::erase_if(files_, [&](const auto& known) {
    return !std::ranges::binary_search(live.blob_files, known.first, {},
                                       &rocksdb::BlobMetaData::blob_file_number);
  });
  return live;
}

std::optional<bool> RocksCompression::is_compressed(const rocksdb::BlobMetaData& file) {
  std::optional<bool>& known = files_[file.blob_file_number].is_compressed;
  if (!known) known = read_is_compressed(file);
  return known;
}

uint64_t RocksCompression::property(const std::string& name) const {
  uint64_t value = 0;
  db_.GetIntProperty(name, &value);
  return value;
}

}  // namespace rallypoint::storage
