// Frees the blocks of a deleted file in small steps. If a large file is freed at once, the syncs of the log
// on the same disk wait for tens of milliseconds, above all on a file system that discards blocks.
//
//   const GradualRelease release(path, is_cancelled);
//   ... delete the file, and close it ...
//
// The destructor does the work. It leaves a file alone that still has a name, or that anybody else has open.
#pragma once

#include <functional>
#include <string>

namespace rallypoint::server {

class GradualRelease {
 public:
  /// Once `is_cancelled` returns true, the rest is freed at once.
  GradualRelease(const std::string& path, std::function<bool()> is_cancelled);
  ~GradualRelease();
  GradualRelease(const GradualRelease&) = delete;
  GradualRelease& operator=(const GradualRelease&) = delete;

 private:
  const int fd_;
  const std::function<bool()> is_cancelled_;
};

}  // namespace rallypoint::server
