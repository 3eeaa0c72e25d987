#include "server/common/system/checked_file.h"

#include <cstring>

#include "raft/base/crc32c.h"

namespace rallypoint::server {

Status write_checked_file(storage::FileSystem& fs, const std::string& directory, const std::string& name, const std::string& content) {
  const uint32_t crc = crc32c(0, content);
  std::string bytes(reinterpret_cast<const char*>(&crc), sizeof crc);
  bytes += content;
  const std::string path = directory + "/" + name, part = path + ".part";
  auto file = fs.open(part, storage::FileSystem::Mode::kCreateOrOpen);
  if (!file.is_ok()) return file.status();
  RALLY_RETURN_IF_ERROR((*file)->truncate(0));
  RALLY_RETURN_IF_ERROR((*file)->write_at(0, bytes));
  RALLY_RETURN_IF_ERROR((*file)->sync());
  RALLY_RETURN_IF_ERROR(fs.rename(part, path));
  return fs.sync_directory(directory);
}

Result<std::string> read_checked_file(storage::FileSystem& fs, const std::string& directory, const std::string& name) {
  const std::string path = directory + "/" + name;
  auto file = fs.open(path, storage::FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  auto size = (*file)->size();
  if (!size.is_ok()) return size.status();
  auto bytes = (*file)->read_at(0, *size);
  if (!bytes.is_ok()) return bytes.status();
  uint32_t crc = 0;
  if (bytes->size() > sizeof crc) std::memcpy(&crc, bytes->data(), sizeof crc);
  if (bytes->size() <= sizeof crc || crc32c(0, std::string_view(*bytes).substr(sizeof crc)) != crc) return Status::data_loss(path + " is damaged");
  return bytes->substr(sizeof crc);
}

}  // namespace rallypoint::server
