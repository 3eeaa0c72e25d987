// DiskWatcher: measures the free space of the data disk, and keeps the spare file.
//
// The spare file holds space that the member gives to itself when another program has filled the disk, so
// that it can still start, delete and compact. Only a disk with little free space has one.
//
// Owned by the Node. It has a thread of its own, because a disk that hangs must not block the node loop.
#pragma once

#include <condition_variable>
#include <functional>
#include <mutex>
#include <string>
#include <thread>

#include "server/node/node_events.h"

namespace rallypoint::server {

/// Deletes the spare file if the disk has too little room for a start.
void release_spare_file_if_needed(const std::string& data_dir);

class DiskWatcher {
 public:
  /// `report` gets each change, on any thread. The first measurement is made before this returns.
  DiskWatcher(std::string data_dir, std::function<void(DiskChanged)> report);
  DiskWatcher(const DiskWatcher&) = delete;
  ~DiskWatcher();

  /// Empty, or that the disk is full and what to do. Any thread may ask.
  [[nodiscard]] std::string advice() const;

 private:
  /// Returns the time until the next measurement.
  Duration measure();
  void run(Duration pause);

  const std::string data_dir_;
  const std::function<void(DiskChanged)> report_;
  DiskChanged reported_;
  uint64_t last_free_bytes_ = UINT64_MAX;

  mutable std::mutex mutex_;  ///< guards the following two
  std::string advice_;
  bool is_stopping_ = false;
  std::condition_variable stopped_;
  std::thread thread_;
};

}  // namespace rallypoint::server
