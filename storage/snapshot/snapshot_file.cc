#include "storage/snapshot/snapshot_file.h"

#include <algorithm>
#include <cstdio>

#include "raft/base/check.h"
#include "storage/snapshot/dump_file.h"
#include "storage/snapshot/row_loader.h"
#include "storage/snapshot/snapshot_format.h"

namespace rallypoint::storage {
namespace {

using namespace snapshot_format;  // NOLINT: private to this folder

constexpr std::string_view kSuffix = ".snap", kFolderSuffix = ".files";
constexpr size_t kNameBytes = 16 + 1 + 16 + kSuffix.size();

Status at_path(const std::string& path, const Status& status) {
  return {status.code(), "snapshot " + path + ": " + status.message(), status.reason()};
}

/// Writes from front to back, in pieces of a block's size.
class Writer {
 public:
  Writer(FileSystem& file_system, const std::string& directory, File& file, DiskUse use)
      : file_(file_system, directory, file, DumpFile::kSnapshotPieceBytes, use) {}

  Status head(const SnapshotPoint& point) { return file_.append(encode_head(point)); }

  Status row(std::string_view key, std::string_view value) {
    append_row(body_, key, value);
    ++block_rows_;
    ++foot_.rows;
    return body_.size() >= kBlockBytesTarget ? close_block() : Status::ok();
  }

  Status finish() {
    RALLY_RETURN_IF_ERROR(close_block());
    foot_.bytes = file_.bytes();
    RALLY_RETURN_IF_ERROR(file_.append(encode_foot(foot_)));
    return file_.sync();
  }

 private:
  Status close_block() {
    if (body_.empty()) return Status::ok();
    const std::string head = encode_block_head(body_, block_rows_);
    foot_.total = add_to_total(foot_.total, decode_block_head(head).crc);
    RALLY_RETURN_IF_ERROR(file_.append(head, body_));
    body_.clear();
    block_rows_ = 0;
    return Status::ok();
  }

  DumpFile file_;
  std::string body_;
  uint32_t block_rows_ = 0;
  Foot foot_;
};

/// Exactly `count` bytes, or DataLoss.
Result<std::string> read_exactly(const File& file, uint64_t offset, size_t count) {
  auto bytes = file.read_at(offset, count);
  if (bytes.is_ok() && bytes->size() != count) return Status::data_loss("cut short while it was read");
  return bytes;
}

Status damaged_block(uint64_t offset, const char* what) {
  return Status::data_loss("the block at offset " + std::to_string(offset) + " is damaged: " + what);
}

bool is_finished_name(std::string_view name) {
  return name.size() == kNameBytes && name.ends_with(kSuffix);
}

}  // namespace

Status SnapshotScan::read_head(uint64_t end) {
  if (end < kHeadFixedBytes) return Status::ok();
  auto fixed = read_exactly(file_, 0, kHeadFixedBytes);
  if (!fixed.is_ok()) return fixed.status();
  const auto size = head_bytes(*fixed);
  if (!size.is_ok()) return size.status();
  if (end < *size) return Status::ok();
  auto head = read_exactly(file_, 0, *size);
  if (!head.is_ok()) return head.status();
  auto point = decode_head(*head);
  if (!point.is_ok()) return point.status();
  point_ = std::move(*point);
  at_ = *size;
  return Status::ok();
}

Status SnapshotScan::read_to(uint64_t end, const RowSeen& row_seen) {
  if (at_ == 0) RALLY_RETURN_IF_ERROR(read_head(end));
  while (at_ != 0 && !is_at_foot_ && at_ + kBlockHeadBytes <= end) {
    auto head = read_exactly(file_, at_, kBlockHeadBytes);
    if (!head.is_ok()) return head.status();
    const BlockHead block = decode_block_head(*head);
    if (block.body_bytes == 0) {
      is_at_foot_ = true;
      break;
    }
    if (block.body_bytes > kBlockBytesMax) return damaged_block(at_, "its size is impossible");
    if (end < at_ + kBlockHeadBytes + block.body_bytes) break;
    auto body = read_exactly(file_, at_ + kBlockHeadBytes, block.body_bytes);
    if (!body.is_ok()) return body.status();
    if (block_crc(block, *body) != block.crc) return damaged_block(at_, "its checksum is wrong");
    std::string_view rest = *body;
    for (uint32_t i = 0; i < block.rows; ++i) {
      const auto row = take_row(rest);
      if (!row) return damaged_block(at_, "a row runs over its end");
      if (rows_ > 0 && row->key <= last_key_) return damaged_block(at_, "its keys do not ascend");
      last_key_ = row->key;
      ++rows_;
      if (row_seen) RALLY_RETURN_IF_ERROR(row_seen(row->key, row->value));
    }
    if (!rest.empty()) return damaged_block(at_, "bytes behind its last row");
    total_ = add_to_total(total_, block.crc);
    at_ += kBlockHeadBytes + block.body_bytes;
  }
  return Status::ok();
}

Result<SnapshotInfo> SnapshotScan::finish(uint64_t end) const {
  if (!is_at_foot_ || end < at_ + kFootBytes) return Status::data_loss("cut short at offset " + std::to_string(end));
  auto foot_bytes = read_exactly(file_, at_, kFootBytes);
  if (!foot_bytes.is_ok()) return foot_bytes.status();
  const auto foot = decode_foot(*foot_bytes);
  if (!foot.is_ok()) return foot.status();
  if (at_ + kFootBytes != end) return Status::data_loss("bytes behind the foot");
  if (foot->rows != rows_ || foot->bytes != at_ || foot->total != total_) {
    return Status::data_loss("the foot does not agree with the blocks: some are missing, doubled or moved");
  }
  return SnapshotInfo{{}, point_, end, rows_};
}

std::string snapshot_path(const std::string& directory, Index index, Term term) {
  char name[kNameBytes + 1];
  std::snprintf(name, sizeof name, "%016llx-%016llx%s", static_cast<unsigned long long>(index.value()),
                static_cast<unsigned long long>(term.value()), kSuffix.data());
  return directory + "/" + name;
}

std::string snapshot_folder(const std::string& directory, Index index, Term term) {
  std::string path = snapshot_path(directory, index, term);
  return path.replace(path.size() - kSuffix.size(), kSuffix.size(), kFolderSuffix);
}

namespace {
/// All of `view`, durable and checked.
Result<SnapshotInfo> write_file(FileSystem& file_system, const std::string& directory, const std::string& path, const SnapshotPoint& point, const EngineView& view,
                                    const std::function<bool()>& is_cancelled, DiskUse use) {
  auto file = file_system.open(path, FileSystem::Mode::kCreateOrOpen);
  if (!file.is_ok()) return file.status();
  RALLY_RETURN_IF_ERROR((*file)->truncate(0));

  Writer writer(file_system, directory, **file, use);
  RALLY_RETURN_IF_ERROR(writer.head(point));
  const auto check_wanted = [&] { return is_cancelled && is_cancelled() ? Status(Code::kCancelled, "the snapshot is not needed any more") : Status::ok(); };
  Status written;
  const Status scanned = view.scan("", "", [&](std::string_view key, std::string_view value) {
    written = check_wanted();
    if (written.is_ok()) written = writer.row(key, value);
    return written.is_ok();
  });
  RALLY_RETURN_IF_ERROR(written);
  RALLY_RETURN_IF_ERROR(scanned);
  RALLY_RETURN_IF_ERROR(writer.finish());
  return read_snapshot(file_system, path, [&](std::string_view, std::string_view) { return check_wanted(); });
}
}  // namespace

Result<SnapshotInfo> write_snapshot(FileSystem& file_system, const std::string& directory,
                                    const SnapshotPoint& point, const EngineView& view,
                                    const std::function<bool()>& is_cancelled, DiskUse use) {
  RALLY_RETURN_IF_ERROR(file_system.create_directories(directory));
  const std::string final_path = snapshot_path(directory, point.index, point.term);
  const std::string path = final_path + std::string(kUnfinishedSuffix);
  auto info = write_file(file_system, directory, path, point, view, is_cancelled, use);
  if (!info.is_ok()) {
    (void)file_system.remove(path);  // the disk may be full of it
    return info;
  }
  RALLY_RETURN_IF_ERROR(file_system.rename(path, final_path));
  RALLY_RETURN_IF_ERROR(file_system.sync_directory(directory));
  info->path = final_path;
  return info;
}

Result<SnapshotInfo> read_snapshot(FileSystem& file_system, const std::string& path, const RowSeen& row, uint64_t dump_bytes) {
  auto file = file_system.open(path, FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  const auto size = (*file)->size();
  if (!size.is_ok()) return size.status();
  const uint64_t end = std::min(*size, dump_bytes);
  SnapshotScan scan(**file);
  if (Status status = scan.read_to(end, row); !status.is_ok()) return at_path(path, status);
  auto info = scan.finish(end);
  if (!info.is_ok()) return at_path(path, info.status());
  info->path = path;
  return info;
}

Result<SnapshotInfo> verify_snapshot(FileSystem& file_system, const std::string& path) {
  return read_snapshot(file_system, path, nullptr);
}

Result<SnapshotInfo> load_snapshot(FileSystem& file_system, const std::string& path, Engine& engine,
                                   size_t batch_bytes, uint64_t dump_bytes) {
  RowLoader loader(engine, batch_bytes);
  auto info = read_snapshot(file_system, path, [&](std::string_view key, std::string_view value) { return loader.add(key, value); }, dump_bytes);
  if (info.is_ok()) RALLY_RETURN_IF_ERROR(loader.finish());
  return info;
}

Result<std::vector<std::string>> list_snapshots(FileSystem& file_system, const std::string& directory) {
  std::vector<std::string> paths;
  auto present = file_system.exists(directory);
  if (!present.is_ok()) return present.status();
  if (!*present) return paths;
  auto names = file_system.list(directory);
  if (!names.is_ok()) return names.status();
  for (const std::string& name : *names) {
    if (is_finished_name(name)) {
      paths.push_back(directory + "/" + name);
    }
  }
  std::reverse(paths.begin(), paths.end());
  return paths;
}

Status remove_snapshots(FileSystem& file_system, const std::string& directory, Index up_to) {
  auto present = file_system.exists(directory);
  if (!present.is_ok() || !*present) return present.status();
  auto names = file_system.list(directory);
  if (!names.is_ok()) return names.status();
  const std::string newest = snapshot_path(directory, up_to, Term(UINT64_MAX));  // the names have the order of the indexes
  for (const std::string& name : *names) {
    const std::string path = directory + "/" + name;
    if (path <= newest && is_finished_name(name)) RALLY_RETURN_IF_ERROR(file_system.remove(path));
    if (path <= newest && name.ends_with(kFolderSuffix)) RALLY_RETURN_IF_ERROR(file_system.remove_all(path));
  }
  return Status::ok();
}

Status remove_unfinished_snapshots(FileSystem& file_system, const std::string& directory) {
  auto present = file_system.exists(directory);
  if (!present.is_ok()) return present.status();
  if (!*present) return Status::ok();
  auto names = file_system.list(directory);
  if (!names.is_ok()) return names.status();
  for (const std::string& name : *names) {
    if (!name.ends_with(kUnfinishedSuffix)) continue;
    RALLY_RETURN_IF_ERROR(file_system.remove_all(directory + "/" + name));  // a file, or a folder that was a client's
  }
  return Status::ok();
}

}  // namespace rallypoint::storage
