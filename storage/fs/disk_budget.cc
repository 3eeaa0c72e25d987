#include "storage/fs/disk_budget.h"

#include <filesystem>
#include <utility>

#include "raft/base/reason.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::storage {
namespace {

/// Never destroyed, because threads may measure while the process exits.
std::string& file_with_held_room() {
  static auto* const file = new std::string;
  return *file;
}

DiskBudget with_held_room(FileSystem& file_system, DiskBudget budget) {
  if (file_with_held_room().empty()) return budget;
  budget.holds_room = true;
  if (const auto held = file_system.size_of_all(file_with_held_room()); held.is_ok())
    budget.free_bytes += *held;
  return budget;
}

std::string megabytes_down(uint64_t bytes) {
  return std::to_string(bytes / 1'000'000) + " MB";
}

std::string megabytes_up(uint64_t bytes) {
  return megabytes_down(bytes + 999'999);
}

}  // namespace

bool is_lack_of_room(const Status& status) {
  return status.reason() == Reason::kDiskFull;
}

Status lack_of_room(std::string message) {
  return {Code::kResourceExhausted, std::move(message), Reason::kDiskFull};
}

void DiskBudget::hold_room_in(std::string file) {
  file_with_held_room() = std::move(file);
}

DiskBudget DiskBudget::of(FileSystem& file_system, const std::string& path) {
  for (std::filesystem::path at = path;; at = at.parent_path()) {
    const auto space = file_system.space(at.empty() ? "." : at.string());
    // ramfs and FUSE without statfs report no blocks at all.
    if (space.is_ok() && space->total_bytes != 0 && space->total_bytes < kUnknownBytes)
      return with_held_room(file_system, {space->total_bytes, space->free_bytes});
    if (space.status().code() != Code::kNotFound || !at.has_relative_path()) return {};
  }
}

DiskBudget DiskBudget::of(const std::string& path) {
  PosixFileSystem file_system;
  return of(file_system, path);
}

Status DiskBudget::check(DiskUse use, std::string_view what, uint64_t bytes, uint64_t written) const {
  if (is_negligible(bytes)) use = DiskUse::kEssential;
  if (bytes_above(bytes, written) <= room(use)) return Status::ok();
  return lack_of_room(std::string(what) + " needs at least " + megabytes_up(bytes) + ", but only " +
                      megabytes_down(free_bytes + written) + " are free, and " +
                      megabytes_up(kept_bytes(use)) +
                      " of them are kept for the log and the state; free or add space on this disk");
}

std::string DiskBudget::describe_need(const std::string& path, uint64_t needed_bytes) const {
  return "the disk of " + path + " is full: " + megabytes_down(free_bytes) + " are free, and it needs " +
         megabytes_up(needed_bytes);
}

}  // namespace rallypoint::storage
