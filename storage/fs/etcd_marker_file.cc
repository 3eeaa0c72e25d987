#include "storage/fs/etcd_marker_file.h"

#include <filesystem>

#include "storage/fs/posix_file_system.h"

namespace rallypoint::storage {
namespace {

Result<std::string> read_marker_head(FileSystem& fs, const std::string& path) {
  const auto file = fs.open(path, FileSystem::Mode::kRead);
  return file.is_ok() ? (*file)->read_at(0, kMarkerFirstLine.size()) : file.status();
}

bool is_marker_file(FileSystem& fs, const std::string& path) {
  // A text may replace the link, and the reverse, between two steps.
  const bool was_link = is_marker_link(path);
  const Result<std::string> head = read_marker_head(fs, path);
  return was_link || (head.is_ok() ? *head == kMarkerFirstLine : is_marker_link(path));
}

}  // namespace

bool has_marker_link_target(FileSystem& fs) {
  return read_marker_head(fs, kMarkerLinkTarget).status().code() == Code::kInvalidArgument;
}

bool is_marker_link(const std::string& path) {
  std::error_code ignored;
  return std::filesystem::read_symlink(path, ignored) == kMarkerLinkTarget;
}

bool is_marker_directory(FileSystem& fs, const std::string& member) {
  return fs.list(member + "/snap/db").is_ok();
}

bool is_etcd_marker(FileSystem& fs, const std::string& member) {
  // The form may change meanwhile. A file that became a directory would fail the first two tests.
  return is_marker_directory(fs, member) || is_marker_file(fs, member + "/snap/db") ||
         is_marker_directory(fs, member);
}

bool is_etcd_marker(const std::string& member) {
  PosixFileSystem fs;
  return is_etcd_marker(fs, member);
}

Status check_is_no_marker_file(FileSystem& fs, const std::string& path) {
  return is_marker_file(fs, path) ? refuse_marker(path) : Status::ok();
}

Status refuse_marker(const std::string& path) {
  return Status::failed_precondition(
      path +
      " is not a backup. It is the marker that stops etcd, and holds no keys. To save a backup, run "
      "'rallypoint snapshot save FILE'. The whole data directory of a stopped member can also be restored");
}

}  // namespace rallypoint::storage
