#include "storage/fs/posix_file_system.h"

#include <fcntl.h>
#include <limits.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <new>
#include <system_error>

#include "raft/base/file_modes.h"
#include "storage/fs/disk_budget.h"
#include "storage/fs/disk_failure.h"

namespace rallypoint::storage {
namespace {

Status error_status(int error, const char* call, const std::string& path) {
  std::string what = std::string(call) + " " + path + ": " + std::generic_category().message(error);
  switch (error) {
    case ENOSPC:
    case EDQUOT:
      return lack_of_room(what + "; free space on this disk");
    case EIO:
      return disk_failure(what);
    case ENOENT:
      return Status::not_found(what);
    case EEXIST:
      return Status::already_exists(what);
    case EACCES:
    case EPERM:
    case EROFS:
      return {Code::kPermissionDenied, what + "; the node's user must own this path and be able to write it"};
    case EINVAL:
      return Status::invalid_argument(what);
    case ENOSYS:
    case EOPNOTSUPP:
    case EXDEV:
      return Status::unimplemented(what);
    case EMFILE:
    case ENFILE:
      return Status::resource_exhausted(what + "; raise the limit of open files (ulimit -n)");
    default:
      return Status::internal(what);
  }
}

/// A system call again for as long as signals interrupt it.
template <class Call>
auto retrying(Call call) {
  decltype(call()) result;
  do {
    result = call();
  } while (result < 0 && errno == EINTR);
  return result;
}

class PosixFile final : public File {
 public:
  PosixFile(int descriptor, std::string path, bool syncs)
      : descriptor_(descriptor), path_(std::move(path)), syncs_(syncs) {}
  ~PosixFile() override { ::close(descriptor_); }

  Status write_at(uint64_t offset, std::string_view data) override {
    while (!data.empty()) {
      const ssize_t written = retrying(
          [&] { return ::pwrite(descriptor_, data.data(), data.size(), static_cast<off_t>(offset)); });
      if (written < 0) return error_status(errno, "write", path_);
      if (written == 0) return error_status(ENOSPC, "write", path_);
      data.remove_prefix(static_cast<size_t>(written));
      offset += static_cast<uint64_t>(written);
    }
    return Status::ok();
  }

  Status write_at(uint64_t offset, const std::vector<std::string_view>& pieces) override {
    vectors_.clear();
    for (const std::string_view piece : pieces) {
      if (!piece.empty()) vectors_.push_back({const_cast<char*>(piece.data()), piece.size()});
    }
    // A kill between two calls could leave half a sector, which the log would take for corruption.
    if (vectors_.size() > IOV_MAX) {
      std::string joined;
      for (const std::string_view piece : pieces) joined += piece;
      return write_at(offset, std::string_view(joined));
    }
    for (size_t next = 0; next < vectors_.size();) {
      const auto count = static_cast<int>(vectors_.size() - next);
      const ssize_t result = retrying(
          [&] { return ::pwritev(descriptor_, &vectors_[next], count, static_cast<off_t>(offset)); });
      if (result < 0) return error_status(errno, "write", path_);
      if (result == 0) return error_status(ENOSPC, "write", path_);
      auto written = static_cast<size_t>(result);
      offset += written;
      while (next < vectors_.size() && written >= vectors_[next].iov_len) written -= vectors_[next++].iov_len;
      if (written > 0) {  // stopped within a piece
        vectors_[next].iov_base = static_cast<char*>(vectors_[next].iov_base) + written;
        vectors_[next].iov_len -= written;
      }
    }
    return Status::ok();
  }

  Result<std::string> read_at(uint64_t offset, size_t count) const override {
    std::string data(count, '\0');
    size_t filled = 0;
    while (filled < count) {
      const ssize_t result = retrying([&] {
        return ::pread(descriptor_, data.data() + filled, count - filled,
                       static_cast<off_t>(offset + filled));
      });
      if (result < 0) return error_status(errno, "read", path_);
      if (result == 0) break;
      filled += static_cast<size_t>(result);
    }
    data.resize(filled);
    return data;
  }

  Status sync() override {
    if (syncs_ && retrying([&] { return ::fdatasync(descriptor_); }) < 0)
      return error_status(errno, "fdatasync", path_);
    return Status::ok();
  }

  Status truncate(uint64_t size) override {
    if (retrying([&] { return ::ftruncate(descriptor_, static_cast<off_t>(size)); }) < 0) {
      return error_status(errno, "ftruncate", path_);
    }
    return Status::ok();
  }

  Result<uint64_t> size() const override {
    struct stat status {};
    if (::fstat(descriptor_, &status) < 0) return error_status(errno, "fstat", path_);
    return static_cast<uint64_t>(status.st_size);
  }

 private:
  int descriptor_;
  std::string path_;
  std::vector<iovec> vectors_;  // kept for its memory
  const bool syncs_;
};

/// Whole blocks past the page cache. The last block of a write is written again with what comes next, from a copy that
/// is kept; reads go through the page cache, which the kernel keeps in step.
class AppendedFile final : public File {
 public:
  /// Takes `direct`, a descriptor with O_DIRECT of the same file.
  AppendedFile(std::unique_ptr<File> file, int direct, const std::string& path)
      : file_(std::move(file)), direct_(direct, path, /*syncs=*/true) {}

  Status write_at(uint64_t offset, std::string_view data) override {
    return write_at(offset, std::vector<std::string_view>{data});
  }

  Status write_at(uint64_t offset, const std::vector<std::string_view>& pieces) override {
    if (!is_direct_) return file_->write_at(offset, pieces);
    RALLY_RETURN_IF_ERROR(begin_at(offset));
    for (std::string_view piece : pieces) {
      while (!piece.empty()) {
        const size_t count = std::min(piece.size(), kBufferBytes - filled_);
        std::memcpy(buffer_.get() + filled_, piece.data(), count);
        filled_ += count;
        piece.remove_prefix(count);
        if (filled_ == kBufferBytes) RALLY_RETURN_IF_ERROR(write_buffer());
      }
    }
    return write_buffer();
  }

  Result<std::string> read_at(uint64_t offset, size_t count) const override {
    return file_->read_at(offset, count);
  }
  Status sync() override { return file_->sync(); }
  Status truncate(uint64_t size) override {
    start_ = filled_ = 0;
    return file_->truncate(size);
  }
  Result<uint64_t> size() const override { return file_->size(); }

 private:
  static constexpr size_t kBlockBytes = 4096;  // no disk asks for a larger unit
  static constexpr size_t kBufferBytes = 64 * kBlockBytes;
  struct Free {
    void operator()(char* memory) const { std::free(memory); }
  };

  /// Has the block's bytes before `offset` in the buffer.
  Status begin_at(uint64_t offset) {
    if (buffer_ == nullptr) buffer_.reset(static_cast<char*>(std::aligned_alloc(kBlockBytes, kBufferBytes)));
    if (buffer_ == nullptr) throw std::bad_alloc();
    if (offset == start_ + filled_) return Status::ok();
    start_ = offset / kBlockBytes * kBlockBytes;
    filled_ = offset - start_;
    auto before = file_->read_at(start_, filled_);
    if (!before.is_ok()) return before.status();
    before->resize(filled_);  // a hole beyond the end reads as zeros
    std::memcpy(buffer_.get(), before->data(), filled_);
    return Status::ok();
  }

  /// Keeps the last block if it is not full.
  Status write_buffer() {
    const size_t whole = filled_ / kBlockBytes * kBlockBytes;
    const size_t rest = filled_ - whole;
    const size_t padded = whole + (rest > 0 ? kBlockBytes : 0);
    std::memset(buffer_.get() + filled_, 0, padded - filled_);
    RALLY_RETURN_IF_ERROR(write_blocks({buffer_.get(), padded}));
    if (whole > 0) std::memcpy(buffer_.get(), buffer_.get() + whole, rest);
    start_ += whole;
    filled_ = rest;
    return Status::ok();
  }

  Status write_blocks(std::string_view blocks) {
    if (is_direct_) {
      Status status = direct_.write_at(start_, blocks);
      if (status.code() != Code::kInvalidArgument) return status;
      is_direct_ = false;  // some file systems say so only now
    }
    return file_->write_at(start_, blocks);
  }

  std::unique_ptr<File> file_;
  PosixFile direct_;
  bool is_direct_ = true;
  std::unique_ptr<char, Free> buffer_;
  uint64_t start_ = 0;  ///< of the buffer in the file
  size_t filled_ = 0;
};

int flags_of(FileSystem::Mode mode) {
  switch (mode) {
    case FileSystem::Mode::kRead:
      return O_CLOEXEC | O_RDONLY;
    case FileSystem::Mode::kReadWrite:
      return O_CLOEXEC | O_RDWR;
    case FileSystem::Mode::kCreate:
      return O_CLOEXEC | O_RDWR | O_CREAT | O_EXCL;
    case FileSystem::Mode::kCreateOrOpen:
      return O_CLOEXEC | O_RDWR | O_CREAT;
  }
  return O_CLOEXEC | O_RDONLY;
}

}  // namespace

Result<std::unique_ptr<File>> PosixFileSystem::open_appended(const std::string& path, Mode mode) {
  auto file = open(path, mode);
  if (!file.is_ok() || !syncs_) return file;
  const int direct = retrying([&] { return ::open(path.c_str(), O_CLOEXEC | O_WRONLY | O_DIRECT); });
  if (direct < 0) return file;
  return std::unique_ptr<File>(std::make_unique<AppendedFile>(std::move(*file), direct, path));
}

Result<std::unique_ptr<File>> PosixFileSystem::open(const std::string& path, Mode mode) {
  const int descriptor =
      retrying([&] { return ::open(path.c_str(), flags_of(mode), file_modes::for_file()); });
  if (descriptor < 0) return error_status(errno, "open", path);
  return std::unique_ptr<File>(std::make_unique<PosixFile>(descriptor, path, syncs_));
}

Status PosixFileSystem::create_directories(const std::string& path) {
  if (path.empty()) return Status::ok();
  if (::mkdir(path.c_str(), file_modes::for_directory()) == 0)
    return sync_directory(std::filesystem::path(path).parent_path().string());
  if (errno == EEXIST) {
    struct stat status {};
    if (::stat(path.c_str(), &status) < 0) return error_status(errno, "stat", path);
    return S_ISDIR(status.st_mode) ? Status::ok() : error_status(EEXIST, "mkdir", path);
  }
  if (errno != ENOENT) return error_status(errno, "mkdir", path);
  std::filesystem::path parent = std::filesystem::path(path).parent_path();
  if (parent.empty() || parent.string() == path) return error_status(ENOENT, "mkdir", path);
  RALLY_RETURN_IF_ERROR(create_directories(parent.string()));
  // "a/b/" has the parent "a/b", which by now exists.
  if (::mkdir(path.c_str(), file_modes::for_directory()) < 0 && errno != EEXIST) return error_status(errno, "mkdir", path);
  return sync_directory(parent.string());
}

Result<std::vector<std::string>> PosixFileSystem::list(const std::string& directory) {
  std::error_code error;
  std::vector<std::string> names;
  std::filesystem::directory_iterator at(directory, error);
  for (; !error && at != std::filesystem::directory_iterator(); at.increment(error)) {
    names.push_back(at->path().filename().string());
  }
  if (error) return error_status(error.value(), "list", directory);
  std::sort(names.begin(), names.end());
  return names;
}

Result<bool> PosixFileSystem::exists(const std::string& path) {
  struct stat status {};
  if (::stat(path.c_str(), &status) == 0) return true;
  if (errno == ENOENT || errno == ENOTDIR) return false;
  return error_status(errno, "stat", path);
}

Status PosixFileSystem::rename(const std::string& from, const std::string& to) {
  if (::rename(from.c_str(), to.c_str()) < 0) return error_status(errno, "rename", from + " -> " + to);
  return Status::ok();
}

Status PosixFileSystem::exchange(const std::string& one, const std::string& other) {
  // musl has no renameat2(), and its headers lack RENAME_EXCHANGE.
  constexpr unsigned kRenameExchange = 2;
  if (::syscall(SYS_renameat2, AT_FDCWD, one.c_str(), AT_FDCWD, other.c_str(), kRenameExchange) == 0) return Status::ok();
  // NFS refuses the flag with EINVAL, and filters of system calls refuse the call with ENOSYS or EPERM.
  if (errno == EINVAL || errno == ENOSYS || errno == EPERM || errno == EOPNOTSUPP) return FileSystem::exchange(one, other);
  return error_status(errno, "exchange", one + " and " + other);
}

Status PosixFileSystem::remove(const std::string& path) {
  if (::unlink(path.c_str()) < 0) return error_status(errno, "unlink", path);
  return Status::ok();
}

Status PosixFileSystem::remove_all(const std::string& path) {
  std::error_code error;
  if (std::filesystem::remove_all(path, error); error) return error_status(error.value(), "remove", path);
  const std::string parent = std::filesystem::path(path).parent_path().string();
  Status synced = sync_directory(parent);
  return synced.code() == Code::kNotFound ? Status::ok() : synced;
}

Status PosixFileSystem::sync_directory(const std::string& path) {
  const std::string name = path.empty() ? "." : path;
  const int descriptor = retrying([&] { return ::open(name.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC); });
  if (descriptor < 0) return error_status(errno, "open", name);
  const int result = syncs_ ? retrying([&] { return ::fsync(descriptor); }) : 0;
  const int error = errno;
  ::close(descriptor);
  return result < 0 ? error_status(error, "fsync", name) : Status::ok();
}

Result<uint64_t> PosixFileSystem::size_of_all(const std::string& path) {
  std::error_code error;
  const auto status = std::filesystem::symlink_status(path, error);
  if (status.type() == std::filesystem::file_type::not_found) return uint64_t{0};
  if (error) return error_status(error.value(), "stat", path);
  if (!std::filesystem::is_directory(status)) {
    const uint64_t bytes = std::filesystem::file_size(path, error);
    return error ? Result<uint64_t>(error_status(error.value(), "stat", path)) : bytes;
  }
  auto names = list(path);
  if (!names.is_ok()) return names.status();
  uint64_t bytes = 0;
  for (const std::string& name : *names) {
    auto below = size_of_all(path + "/" + name);
    if (!below.is_ok()) return below.status();
    bytes += *below;
  }
  return bytes;
}

Result<FileSystem::Space> PosixFileSystem::space(const std::string& path) {
  struct statvfs disk {};
  if (::statvfs(path.c_str(), &disk) < 0) return error_status(errno, "statvfs", path);
  const bool has_inodes = disk.f_files == 0 || disk.f_favail > 0;
  return Space{has_inodes ? uint64_t{disk.f_bavail} * disk.f_frsize : 0, uint64_t{disk.f_blocks} * disk.f_frsize};
}

}  // namespace rallypoint::storage
