#include "storage/snapshot/snapshot_transfer.h"

#include "storage/snapshot/snapshot_format.h"

namespace rallypoint::storage {
namespace {

std::string incoming_path(const std::string& directory) {
  return directory + "/incoming.part";
}

std::string incoming_folder(const std::string& directory) {
  return directory + "/incoming-files.part";
}

}  // namespace

Result<std::unique_ptr<SnapshotReader>> SnapshotReader::open_folder(FileSystem& file_system, const std::string& path, SnapshotPoint point) {
  auto files = FileSetReader::open(file_system, path);
  if (!files.is_ok()) return files.status();
  std::unique_ptr<SnapshotReader> reader(new SnapshotReader(nullptr, SnapshotInfo{path, std::move(point), files->bytes(), 0}));
  reader->files_ = std::move(*files);
  return reader;
}

Result<std::unique_ptr<SnapshotReader>> SnapshotReader::open(FileSystem& file_system,
                                                             const std::string& path) {
  auto file = file_system.open(path, FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  const auto size = (*file)->size();
  if (!size.is_ok()) return size.status();
  auto fixed = (*file)->read_at(0, snapshot_format::kHeadFixedBytes);
  if (!fixed.is_ok()) return fixed.status();
  const auto head_bytes = snapshot_format::head_bytes(*fixed);
  if (!head_bytes.is_ok()) return head_bytes.status();
  auto head = (*file)->read_at(0, *head_bytes);
  if (!head.is_ok()) return head.status();
  auto point = snapshot_format::decode_head(*head);
  if (!point.is_ok()) return point.status();
  return std::unique_ptr<SnapshotReader>(
      new SnapshotReader(std::move(file).value(), SnapshotInfo{path, std::move(point).value(), *size, 0}));
}

Result<SnapshotReader::Piece> SnapshotReader::read(uint64_t offset, size_t count) const {
  if (offset >= info_.bytes) {
    return Status(Code::kOutOfRange, "snapshot " + info_.path + " has " + std::to_string(info_.bytes) +
                                         " bytes, asked for those from " + std::to_string(offset));
  }
  auto bytes = files_ ? files_->read(offset, count) : file_->read_at(offset, count);
  if (!bytes.is_ok()) return bytes.status();
  Piece piece;
  piece.last = offset + bytes->size() >= info_.bytes;
  piece.data = Bytes(std::move(bytes).value());
  return piece;
}

Result<std::unique_ptr<SnapshotReceiver>> SnapshotReceiver::begin(FileSystem& file_system,
                                                                  std::string directory,
                                                                  SnapshotPoint point) {
  RALLY_RETURN_IF_ERROR(file_system.create_directories(directory));
  const auto has_leftover = file_system.exists(incoming_folder(directory));
  if (!has_leftover.is_ok()) return has_leftover.status();
  if (*has_leftover) RALLY_RETURN_IF_ERROR(file_system.remove_all(incoming_folder(directory)));
  auto file = file_system.open(incoming_path(directory), FileSystem::Mode::kCreateOrOpen);
  if (!file.is_ok()) return file.status();
  RALLY_RETURN_IF_ERROR((*file)->truncate(0));
  return std::unique_ptr<SnapshotReceiver>(
      new SnapshotReceiver(file_system, std::move(directory), std::move(point), std::move(file).value()));
}

Status SnapshotReceiver::append(uint64_t offset, std::string_view data) {
  if (offset > received_) {
    return {Code::kOutOfRange, "a piece at offset " + std::to_string(offset) + ", but only " +
                                   std::to_string(received_) + " bytes are here; go on from there"};
  }
  if (offset + data.size() <= received_) return Status::ok();
  data.remove_prefix(received_ - offset);
  if (received_ == 0 && data.starts_with(kFileSetMagic)) {
    RALLY_RETURN_IF_ERROR(file_system_.remove(incoming_path(directory_)));
    RALLY_RETURN_IF_ERROR(file_system_.create_directories(incoming_folder(directory_)));
    files_.emplace(file_system_, incoming_folder(directory_));
  }
  if (files_) {
    received_ += data.size();
    return files_->append(data);
  }
  RALLY_RETURN_IF_ERROR(file_->write_at(received_, data));
  RALLY_RETURN_IF_ERROR(file_->sync());
  received_ += data.size();
  return scan_.read_to(received_, nullptr);
}

Status SnapshotReceiver::discard(FileSystem& file_system, const std::string& directory) {
  RALLY_RETURN_IF_ERROR(file_system.remove_all(incoming_folder(directory)));
  return file_system.remove_all(incoming_path(directory));
}

Result<std::string> SnapshotReceiver::complete() {
  if (files_) {
    RALLY_RETURN_IF_ERROR(files_->finish());
    return incoming_folder(directory_);
  }
  const auto info = scan_.finish(received_);
  if (!info.is_ok()) return info.status();
  if (info->point == point_) return std::string();
  return Status::data_loss("received a snapshot at index " + std::to_string(info->point.index.value()) +
                           ", promised was one at " + std::to_string(point_.index.value()));
}

Result<SnapshotInfo> SnapshotReceiver::finish() {
  RALLY_RETURN_IF_ERROR(complete().status());
  if (files_) {
    const std::string folder = snapshot_folder(directory_, point_.index, point_.term);
    RALLY_RETURN_IF_ERROR(file_system_.remove_all(folder));  // A crash may have come before the log began anew.
    RALLY_RETURN_IF_ERROR(file_system_.rename(incoming_folder(directory_), folder));
    RALLY_RETURN_IF_ERROR(file_system_.sync_directory(directory_));
    return SnapshotInfo{folder, point_, received_, 0};
  }
  auto info = scan_.finish(received_);
  if (!info.is_ok()) return info;
  info->path = snapshot_path(directory_, point_.index, point_.term);
  RALLY_RETURN_IF_ERROR(file_system_.rename(incoming_path(directory_), info->path));
  RALLY_RETURN_IF_ERROR(file_system_.sync_directory(directory_));
  return info;
}

}  // namespace rallypoint::storage
