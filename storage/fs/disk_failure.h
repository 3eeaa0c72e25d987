// How an I/O error of the disk differs from damaged data. Both are DataLoss, but only the first may pass.
#pragma once

#include <string>

#include "raft/base/status.h"

namespace rallypoint::storage {

inline constexpr const char* kFailingDiskAdvice = "the disk fails, look into the kernel log and replace it";

inline Status disk_failure(const std::string& what) {
  return Status::data_loss(what + "; " + kFailingDiskAdvice);
}

inline bool is_disk_failure(const Status& status) {
  return status.code() == Code::kDataLoss && status.message().find(kFailingDiskAdvice) != std::string::npos;
}

}  // namespace rallypoint::storage
