// DiskWatcher: decides when the data disk is measured, and keeps the spare file.
//
// The spare file holds space that the member gives to itself when another program has filled the disk, so
// that it can still start, delete and compact. Only a disk with little free space has one.
//
// An embedded member shares its disk with its job's checkpoints, which may fill it. So it always has a spare
// file, which counts as free space. It takes from that file what it needs, and fills the file up when there
// is room.
//
// Owned by the Node. It has a thread of its own, because a disk that hangs must not block the node loop.
#pragma once

#include <condition_variable>
#include <functional>
#include <mutex>
#include <string>
#include <thread>

#include "raft/base/units.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {

/// Makes the spare file that of an embedded member. Call it before other threads measure the disk.
void hold_room_in_spare_file(const std::string& data_dir);
void release_spare_file(const std::string& data_dir);
/// Deletes the spare file if the disk has too little room for a start.
void release_spare_file_if_needed(const std::string& data_dir);

class DiskWatcher {
 public:
  /// `measure_disk` is called on any thread, and for the first time before this returns.
  DiskWatcher(std::string data_dir, std::function<storage::DiskBudget()> measure_disk);
  DiskWatcher(const DiskWatcher&) = delete;
  ~DiskWatcher();

 private:
  /// Returns the time until the next measurement.
  Duration measure();
  void keep_spare_file(const storage::DiskBudget& disk) const;
  void keep_held_room(const storage::DiskBudget& disk) const;
  void run(Duration pause);

  const std::string data_dir_;
  const std::function<storage::DiskBudget()> measure_disk_;
  uint64_t last_free_bytes_ = UINT64_MAX;
  uint64_t calm_measurements_ = 0;

  std::mutex mutex_;  ///< guards is_stopping_
  bool is_stopping_ = false;
  std::condition_variable stopped_;
  std::thread thread_;
};

}  // namespace rallypoint::server
