// The mounts and the cgroups of this process, as /proc/self describes them (proc(5), cgroups(7)).
//
// `root` is put in front of all paths in /proc and /sys, so that tests can supply these files. Without /proc
// the results are empty.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

struct Mount {
  std::string mounted_path;  ///< The part of the file system that is mounted.
  std::string mount_point;
  std::string type;
  std::string options;  ///< Those of the file system, separated by commas.
  [[nodiscard]] bool has_option(const std::string& option) const {
    return ("," + options + ",").find("," + option + ",") != std::string::npos;
  }
};

/// Returns the mount that holds `path`, which must be absolute and free of symbolic links.
std::optional<Mount> mount_of(const std::string& path, const std::string& root = "");

struct CgroupDirectory {
  std::string path;
  bool is_v2 = false;
};

/// Returns the cgroup of this process and its ancestors, for a controller such as "cpu".
std::vector<CgroupDirectory> cgroup_directories(const std::string& controller, const std::string& root = "");

}  // namespace rallypoint::server
