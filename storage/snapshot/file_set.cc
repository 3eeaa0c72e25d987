#include "storage/snapshot/file_set.h"

#include <algorithm>
#include <utility>

#include "raft/base/byte_order.h"
#include "raft/base/crc32c.h"

namespace rallypoint::storage {
namespace {

constexpr size_t kListOffset = kFileSetMagic.size() + 4, kListedFileFixedBytes = 12;
constexpr uint32_t kListBytesMax = 16 << 20;
/// A sync of the log, which is on the same disk, waits for no more than this.
constexpr uint64_t kUnsyncedFileBytesMax = 4 << 20;

Status malformed_file_set(const std::string& what) {
  return Status::data_loss("the received snapshot is damaged: " + what);
}

/// A name from another machine must not lead out of the folder.
bool is_plain_name(std::string_view name) {
  return !name.empty() && name.front() != '.' &&
         std::ranges::all_of(name, [](char letter) { return letter > ' ' && letter != '/'; });
}

Result<std::vector<ListedFile>> decode_file_list(std::string_view list) {
  std::vector<ListedFile> files;
  while (!list.empty()) {
    if (list.size() < kListedFileFixedBytes) return malformed_file_set("its list of files is cut short");
    const auto name_bytes = little_endian_at<uint32_t>(list, 0);
    const std::string_view name = list.substr(kListedFileFixedBytes, name_bytes);
    if (name.size() != name_bytes || !is_plain_name(name))
      return malformed_file_set("a file has an invalid name");
    files.push_back({std::string(name), little_endian_at<uint64_t>(list, 4)});
    list.remove_prefix(kListedFileFixedBytes + name_bytes);
  }
  return files;
}

}  // namespace

Result<FileSetReader> FileSetReader::open(FileSystem& file_system, std::string folder) {
  const auto names = file_system.list(folder);
  if (!names.is_ok()) return names.status();
  std::vector<ListedFile> files;
  for (const std::string& name : *names) {
    const auto bytes = file_system.size_of_all((folder + "/").append(name));
    if (!bytes.is_ok()) return bytes.status();
    files.push_back({name, *bytes});
  }
  return FileSetReader(file_system, std::move(folder), std::move(files));
}

FileSetReader::FileSetReader(FileSystem& file_system, std::string folder, std::vector<ListedFile> files)
    : file_system_(&file_system), folder_(std::move(folder)), files_(std::move(files)), head_(kFileSetMagic) {
  std::string list;
  for (const ListedFile& file : files_) {
    append_little_endian(list, static_cast<uint32_t>(file.name.size()));
    append_little_endian(list, file.bytes);
    list += file.name;
  }
  append_little_endian(head_, static_cast<uint32_t>(list.size()));
  head_ += list;
  append_little_endian(head_, crc32c(0, head_));
  ends_.push_back(head_.size());
  for (const ListedFile& file : files_) ends_.push_back(ends_.back() + file.bytes);
}

Result<std::string> FileSetReader::read(uint64_t offset, size_t count) const {
  std::string data = offset < head_.size() ? head_.substr(offset, count) : std::string();
  while (data.size() < count && offset + data.size() < bytes()) {
    const uint64_t at = offset + data.size();
    const auto end = std::ranges::upper_bound(ends_, at);
    const std::string path = folder_ + "/" + files_[end - ends_.begin() - 1].name;
    const auto file = file_system_->open(path, FileSystem::Mode::kRead);
    if (!file.is_ok()) return file.status();
    const size_t wanted = std::min<uint64_t>(count - data.size(), *end - at);
    auto part = (*file)->read_at(at - *std::prev(end), wanted);
    if (!part.is_ok()) return part.status();
    if (part->size() != wanted) return Status::data_loss(path + " became shorter while it was sent");
    data = data.empty() ? std::move(*part) : std::move(data) + *part;
  }
  return data;
}

Status FileSetWriter::append(std::string_view data) {
  while (!has_list_ && !data.empty()) RALLY_RETURN_IF_ERROR(take_head(data));
  while (finished_files_ < files_.size() && (!data.empty() || files_[finished_files_].bytes == 0))
    RALLY_RETURN_IF_ERROR(take_content(data));
  return data.empty() ? Status::ok() : malformed_file_set("bytes follow its last file");
}

Status FileSetWriter::take_head(std::string_view& data) {
  const bool has_size = head_.size() >= kListOffset;
  const uint32_t list_bytes = has_size ? little_endian_at<uint32_t>(head_, kFileSetMagic.size()) : 0;
  if (list_bytes > kListBytesMax) return malformed_file_set("its list of files is too long");
  const size_t head_bytes = has_size ? kListOffset + list_bytes + 4 : kListOffset;
  const std::string_view taken = data.substr(0, head_bytes - head_.size());
  head_ += taken;
  data.remove_prefix(taken.size());
  if (!has_size || head_.size() < head_bytes) return Status::ok();

  const std::string_view summed = std::string_view(head_).substr(0, head_bytes - 4);
  if (crc32c(0, summed) != little_endian_at<uint32_t>(head_, summed.size()))
    return malformed_file_set("its list of files has a wrong checksum");
  auto files = decode_file_list(summed.substr(kListOffset));
  if (!files.is_ok()) return files.status();
  files_ = std::move(*files);
  has_list_ = true;
  return Status::ok();
}

Status FileSetWriter::take_content(std::string_view& data) {
  const ListedFile& listed = files_[finished_files_];
  if (file_ == nullptr) {
    auto file = file_system_.open(folder_ + "/" + listed.name, FileSystem::Mode::kCreate);
    if (!file.is_ok()) return file.status();
    file_ = std::move(*file);
    written_bytes_ = synced_bytes_ = 0;
  }
  const std::string_view taken = data.substr(0, listed.bytes - written_bytes_);
  if (!taken.empty()) RALLY_RETURN_IF_ERROR(file_->write_at(written_bytes_, taken));
  written_bytes_ += taken.size();
  data.remove_prefix(taken.size());
  const bool is_whole = written_bytes_ == listed.bytes;
  if (!is_whole && written_bytes_ - synced_bytes_ < kUnsyncedFileBytesMax) return Status::ok();
  synced_bytes_ = written_bytes_;
  RALLY_RETURN_IF_ERROR(file_->sync());
  if (is_whole) {
    file_.reset();
    ++finished_files_;
  }
  return Status::ok();
}

Status FileSetWriter::finish() {
  if (!has_list_ || finished_files_ < files_.size()) return malformed_file_set("it is cut short");
  return file_system_.sync_directory(folder_);
}

}  // namespace rallypoint::storage
