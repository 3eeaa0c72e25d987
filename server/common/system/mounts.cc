#include "server/common/system/mounts.h"

#include <fstream>
#include <sstream>

namespace rallypoint::server {
namespace {

/// The kernel writes a space in a path as \040.
std::string unescape_mount_path(const std::string& text) {
  std::string path;
  for (size_t i = 0; i < text.size(); ++i) {
    const bool is_escape = text[i] == '\\' && i + 3 < text.size();
    const auto digit = [&](size_t offset) { return text[i + offset] - '0'; };
    path += is_escape ? static_cast<char>(digit(1) * 64 + digit(2) * 8 + digit(3)) : text[i];
    if (is_escape) i += 3;
  }
  return path;
}

std::vector<Mount> read_mounts(const std::string& root) {
  std::vector<Mount> mounts;
  std::ifstream file(root + "/proc/self/mountinfo");
  for (std::string line; std::getline(file, line);) {
    // ID PARENT DEVICE ROOT MOUNT_POINT ... - TYPE SOURCE OPTIONS
    const size_t separator = line.find(" - ");
    if (separator == std::string::npos) continue;
    std::string skipped, mounted_path, mount_point, type;
    std::istringstream(line) >> skipped >> skipped >> skipped >> mounted_path >> mount_point;
    std::istringstream(line.substr(separator)) >> skipped >> type;
    mounts.push_back({unescape_mount_path(mounted_path), unescape_mount_path(mount_point), type,
                      line.substr(line.rfind(' ') + 1)});
  }
  return mounts;
}

/// Each line of the file is "ID:CONTROLLERS:PATH". In version 2 the list of controllers is empty.
std::string own_cgroup(const std::string& root, const std::string& controller) {
  std::ifstream file(root + "/proc/self/cgroup");
  std::string id, controllers, path;
  while (std::getline(file, id, ':') && std::getline(file, controllers, ':') && std::getline(file, path))
    if (("," + controllers + ",").find("," + controller + ",") != std::string::npos) return path;
  return "/";
}

}  // namespace

std::optional<Mount> mount_of(const std::string& path, const std::string& root) {
  std::optional<Mount> found;
  for (const Mount& mount : read_mounts(root)) {
    const bool holds_path = mount.mount_point == "/" || (path + "/").starts_with(mount.mount_point + "/");
    // Of two mounts at one point, the later one hides the earlier.
    if (holds_path && (!found || mount.mount_point.size() >= found->mount_point.size())) found = mount;
  }
  return found;
}

std::vector<CgroupDirectory> cgroup_directories(const std::string& controller, const std::string& root) {
  std::vector<CgroupDirectory> directories;
  for (const Mount& mount : read_mounts(root)) {
    const bool is_v2 = mount.type == "cgroup2";
    if (!is_v2 && (mount.type != "cgroup" || !mount.has_option(controller))) continue;
    // A container often has only its own part of the hierarchy mounted.
    std::string group = own_cgroup(root, is_v2 ? "" : controller);
    if (mount.mounted_path != "/")
      group = group.starts_with(mount.mounted_path) ? group.substr(mount.mounted_path.size()) : "";
    const std::string top = root + mount.mount_point;
    while (true) {
      directories.push_back({top + group, is_v2});
      const size_t slash = group.rfind('/');
      if (slash == std::string::npos) break;
      group.resize(slash);
    }
  }
  return directories;
}

}  // namespace rallypoint::server
