#include "server/lifecycle/member/disk_watcher.h"

#include <fcntl.h>
#include <pthread.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <filesystem>
#include <optional>
#include <utility>

#include "raft/base/file_modes.h"
#include "server/common/obs/logging.h"

namespace rallypoint::server {
namespace {

/// A disk with more free space gets no spare file. That saves its cost for most members, and for their
/// copies.
constexpr uint64_t kSpareFileFreeBytesMax = uint64_t{4} << 30;
/// The next measurement comes before a writer of this speed can reach the reserve, within these bounds.
constexpr uint64_t kFastestBytesPerMicrosecond = 1000;
constexpr uint64_t kDiskPauseMicrosecondsMin = 10'000, kDiskPauseMicrosecondsMax = 2'000'000;
/// A disk counts as filling until so many measurements in a row have not found less free space.
constexpr unsigned kCalmMeasurements = 10;
/// The size of an embedded member's spare file, which takes at most one part in so many of the disk.
constexpr uint64_t kHeldRoomBytes = 32 << 20, kHeldRoomDivisor = 8;

bool needs_spare_space(const storage::DiskBudget& disk) {
  return disk.free_bytes <= disk.spare_file_bytes();
}

/// All releases ignore hidden files there.
std::string spare_file_of(const std::string& data_dir) {
  return data_dir + "/state/.spare";
}

/// On a file system that cannot allocate space in advance, the file stays empty.
void make_spare_file(const std::string& data_dir, uint64_t bytes) {
  const int file =
      ::open(spare_file_of(data_dir).c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, file_modes::for_file());
  if (file < 0) return;
  if (::lseek(file, 0, SEEK_END) < static_cast<off_t>(bytes))
    (void)::fallocate(file, 0, 0, static_cast<off_t>(bytes));
  ::close(file);
}

}  // namespace

void hold_room_in_spare_file(const std::string& data_dir) {
  storage::DiskBudget::hold_room_in(spare_file_of(data_dir));
}

void release_spare_file(const std::string& data_dir) {
  if (::unlink(spare_file_of(data_dir).c_str()) == 0)
    log_warning("deleted the spare file to go on with a full disk", {{"path", spare_file_of(data_dir)}});
}

void release_spare_file_if_needed(const std::string& data_dir) {
  if (needs_spare_space(storage::DiskBudget::of(data_dir))) release_spare_file(data_dir);
}

DiskWatcher::DiskWatcher(std::string data_dir, std::function<storage::DiskBudget()> measure_disk)
    : data_dir_(std::move(data_dir)), measure_disk_(std::move(measure_disk)) {
  thread_ = std::thread([this, pause = measure()] { run(pause); });
  ::pthread_setname_np(thread_.native_handle(), "disk");
}

DiskWatcher::~DiskWatcher() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
  }
  stopped_.notify_one();
  thread_.join();
}

void DiskWatcher::run(Duration pause) {
  for (;; pause = measure()) {
    std::unique_lock lock(mutex_);
    if (stopped_.wait_for(lock, std::chrono::microseconds(pause.us), [this] { return is_stopping_; })) return;
  }
}

Duration DiskWatcher::measure() {
  const storage::DiskBudget disk = measure_disk_();
  const uint64_t free_bytes = disk.free_bytes;
  // A program that is still filling the disk would take the space of the spare file too.
  const bool has_fallen = free_bytes < std::exchange(last_free_bytes_, free_bytes);
  calm_measurements_ = has_fallen ? 0 : calm_measurements_ + 1;
  disk.holds_room ? keep_held_room(disk) : keep_spare_file(disk);
  const uint64_t room = disk.room(storage::DiskUse::kDeferrable);
  const uint64_t pause_us =
      std::clamp(room / kFastestBytesPerMicrosecond, kDiskPauseMicrosecondsMin, kDiskPauseMicrosecondsMax);
  return Duration::micros(static_cast<int64_t>(pause_us));
}

void DiskWatcher::keep_spare_file(const storage::DiskBudget& disk) const {
  if (needs_spare_space(disk) && calm_measurements_ >= kCalmMeasurements) release_spare_file(data_dir_);
  if (disk.room(storage::DiskUse::kDeferrable) >= disk.spare_file_bytes() &&
      disk.free_bytes < kSpareFileFreeBytesMax)
    make_spare_file(data_dir_, disk.spare_file_bytes());
}

/// The reserve stays outside the file, so that the log and the engine can write.
void DiskWatcher::keep_held_room(const storage::DiskBudget& disk) const {
  const uint64_t bytes = std::min({kHeldRoomBytes, disk.total_bytes / kHeldRoomDivisor,
                                   storage::bytes_above(disk.free_bytes, disk.reserve_bytes())});
  std::error_code error;
  const uint64_t held_bytes = std::filesystem::file_size(spare_file_of(data_dir_), error);
  if (error || held_bytes < bytes)
    make_spare_file(data_dir_, bytes);
  else if (held_bytes > bytes && calm_measurements_ != 0)
    std::filesystem::resize_file(spare_file_of(data_dir_), bytes, error);
}

}  // namespace rallypoint::server
