#include "server/node/disk_watcher.h"

#include <fcntl.h>
#include <pthread.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <optional>
#include <utility>

#include "raft/base/file_modes.h"
#include "server/obs/logging.h"
#include "server/system/disk_plan.h"

namespace rallypoint::server {
namespace {

/// A disk with more free space gets no spare file. That saves its cost for most members, and for their
/// copies.
constexpr uint64_t kSpareFileFreeBytesMax = uint64_t{4} << 30;
/// The next measurement comes before a writer of this speed can reach the reserve, within these bounds.
constexpr uint64_t kFastestBytesPerMicrosecond = 1000;
constexpr uint64_t kDiskPauseMicrosecondsMin = 10'000, kDiskPauseMicrosecondsMax = 2'000'000;
constexpr Duration kFullDiskPause = Duration::millis(100);

struct MeasuredDisk {
  DiskPlan plan;
  uint64_t free_bytes = 0;

  /// False if the engine could fail to write what it has in memory.
  [[nodiscard]] bool has_room_to_work() const { return free_bytes >= plan.spare_file_bytes() / 2; }
};

std::optional<MeasuredDisk> measure_disk(const std::string& path) {
  struct statvfs disk {};
  if (::statvfs(path.c_str(), &disk) != 0 || disk.f_blocks == 0) return std::nullopt;
  return MeasuredDisk{{disk.f_blocks * disk.f_frsize}, disk.f_bavail * disk.f_frsize};
}

/// All releases ignore hidden files there.
std::string spare_file_of(const std::string& data_dir) {
  return data_dir + "/state/.spare";
}

void release_spare_file(const std::string& data_dir) {
  if (::unlink(spare_file_of(data_dir).c_str()) == 0)
    log_warning("deleted the spare file to go on with a full disk", {{"path", spare_file_of(data_dir)}});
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

std::string full_disk_advice(const std::string& data_dir, const MeasuredDisk& disk) {
  const auto megabytes = [](uint64_t bytes) { return std::to_string(bytes / 1'000'000) + " MB"; };
  return "the disk of " + data_dir + " is full: " + megabytes(disk.free_bytes) + " are free, and it needs " +
         megabytes(disk.plan.resume_bytes() + 999'999) +
         "; free or add space on it, or delete keys and run 'rallypoint compact REVISION'";
}

}  // namespace

void release_spare_file_if_needed(const std::string& data_dir) {
  if (const auto disk = measure_disk(data_dir); disk && !disk->has_room_to_work())
    release_spare_file(data_dir);
}

DiskWatcher::DiskWatcher(std::string data_dir, std::function<void(DiskChanged)> report)
    : data_dir_(std::move(data_dir)), report_(std::move(report)) {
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

std::string DiskWatcher::advice() const {
  const std::lock_guard lock(mutex_);
  return advice_;
}

void DiskWatcher::run(Duration pause) {
  for (;; pause = measure()) {
    std::unique_lock lock(mutex_);
    if (stopped_.wait_for(lock, std::chrono::microseconds(pause.us), [this] { return is_stopping_; })) return;
  }
}

Duration DiskWatcher::measure() {
  const std::optional<MeasuredDisk> disk = measure_disk(data_dir_);
  if (!disk) return Duration::micros(kDiskPauseMicrosecondsMax);
  const DiskPlan& plan = disk->plan;
  const uint64_t free_bytes = disk->free_bytes;
  // A program that is still filling the disk would take the space of the spare file too.
  const bool is_filling = free_bytes < std::exchange(last_free_bytes_, free_bytes);
  if (!disk->has_room_to_work() && !is_filling) release_spare_file(data_dir_);
  if (free_bytes >= plan.resume_bytes() + plan.spare_file_bytes() && free_bytes < kSpareFileFreeBytesMax)
    make_spare_file(data_dir_, plan.spare_file_bytes());

  const bool is_full = free_bytes < (reported_.is_full ? plan.resume_bytes() : plan.reserve_bytes());
  const DiskChanged state{is_full, disk->has_room_to_work(), is_full ? free_bytes >> 20 << 20 : 0};
  const std::string text = state.is_full ? full_disk_advice(data_dir_, *disk) : "";
  {
    const std::lock_guard lock(mutex_);
    advice_ = text;
  }
  const DiskChanged before = std::exchange(reported_, state);
  if (state != before) report_(state);
  if (state.is_full && !before.is_full) log_error(text);
  if (!state.is_full && before.is_full) log_info("the disk has room again", {{"data_dir", data_dir_}});
  if (state.is_full) return kFullDiskPause;
  const uint64_t pause_us = std::clamp((free_bytes - plan.reserve_bytes()) / kFastestBytesPerMicrosecond,
                                       kDiskPauseMicrosecondsMin, kDiskPauseMicrosecondsMax);
  return Duration::micros(static_cast<int64_t>(pause_us));
}

}  // namespace rallypoint::server
