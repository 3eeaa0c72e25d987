#include "storage/fs/bucket.h"

#include <sys/vfs.h>

#include <chrono>
#include <cstdint>
#include <thread>

namespace rallypoint::storage {
namespace {

/// From linux/magic.h. gVisor reports all volumes as 9p.
constexpr int64_t kFuseMagic = 0x65735546, k9pMagic = 0x01021997;
/// Several members may use the same probe at once. After so many attempts the defaults are returned.
constexpr int kProbeAttemptsMax = 3;
/// A driver learns a moment later that a file was closed, and may refuse to remove it until then.
constexpr int kRemovalAttemptsMax = 10;
constexpr std::chrono::milliseconds kRemovalPause{20};
constexpr size_t kCopiedPieceBytes = 64 << 10;

bool remove_closed_file(FileSystem& file_system, const std::string& path) {
  for (int attempt = 0; attempt < kRemovalAttemptsMax; ++attempt) {
    if (const Status status = file_system.remove(path); status.is_ok() || status.code() == Code::kNotFound)
      return true;
    std::this_thread::sleep_for(kRemovalPause);
  }
  return false;
}

Status copy_in_one_pass(const File& from, File& to, const std::function<bool()>& is_cancelled) {
  for (uint64_t offset = 0;;) {
    if (is_cancelled && is_cancelled()) return {Code::kCancelled, "the copy was interrupted"};
    const Result<std::string> piece = from.read_at(offset, kCopiedPieceBytes);
    if (!piece.is_ok()) return piece.status();
    if (piece->empty()) return to.sync();
    RALLY_RETURN_IF_ERROR(to.write_at(offset, *piece));
    offset += piece->size();
  }
}

}  // namespace

bool may_be_bucket(const std::string& path) {
  struct statfs found{};
  return ::statfs(path.c_str(), &found) == 0 && (found.f_type == kFuseMagic || found.f_type == k9pMagic);
}

DirectoryAbilities probe_directory(FileSystem& file_system, const std::string& directory) {
  if (!may_be_bucket(directory)) return {};
  const std::string probe = directory + "/.rallypoint-probe", renamed = probe + ".renamed";
  for (int attempt = 0; attempt < kProbeAttemptsMax; ++attempt) {
    // Mountpoint uploads an empty file only some time after it is closed.
    if (const auto file = file_system.open(probe, FileSystem::Mode::kCreate);
        file.is_ok() && (*file)->write_at(0, "\n").is_ok())
      (void)(*file)->sync();
    const Code code = file_system.rename(probe, renamed).code();
    if (code == Code::kNotFound) continue;
    const bool is_refused =
        code == Code::kUnimplemented || code == Code::kPermissionDenied || code == Code::kInvalidArgument;
    return {!is_refused, remove_closed_file(file_system, code == Code::kOk ? renamed : probe)};
  }
  return {};
}

Status copy_to_new_file(FileSystem& file_system, const std::string& from, const std::string& to,
                        const std::function<bool()>& is_cancelled) {
  const auto source = file_system.open(from, FileSystem::Mode::kRead);
  if (!source.is_ok()) return source.status();
  auto target = file_system.open(to, FileSystem::Mode::kCreate);
  if (!target.is_ok()) return target.status();
  Status status = copy_in_one_pass(**source, **target, is_cancelled);
  target->reset();
  if (status.is_ok() || remove_closed_file(file_system, to)) return status;
  return {status.code(), status.message() + "; the incomplete file " + to + " can't be removed"};
}

}  // namespace rallypoint::storage
