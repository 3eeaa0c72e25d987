#include "server/system/disk_plan.h"

#include <filesystem>
#include <system_error>

namespace rallypoint::server {

DiskPlan DiskPlan::of(const std::string& path) {
  std::error_code error;
  for (auto at = std::filesystem::absolute(path, error);; at = at.parent_path()) {
    const uint64_t total = std::filesystem::space(at, error).capacity;
    if (!error) return total != 0 ? DiskPlan{total} : DiskPlan{};
    if (!at.has_relative_path()) return {};
  }
}

}  // namespace rallypoint::server
