#include "storage/engine/rocks_errors.h"

#include <cerrno>
#include <system_error>

#include "raft/base/damaged_data.h"
#include "storage/fs/disk_budget.h"
#include "storage/fs/disk_failure.h"

namespace rallypoint::storage {

RocksError classify(const rocksdb::Status& status) {
  if (status.ok()) return RocksError::kNone;
  // RocksDB keeps only the text of errno, and some errors of opening a database arrive as corruption.
  const auto names = [text = status.ToString()](int error) {
    return text.find(": " + std::generic_category().message(error)) != std::string::npos;
  };
  if (status.subcode() == rocksdb::Status::kNoSpace || names(ENOSPC) || names(EDQUOT))
    return RocksError::kNoRoom;
  if (names(EMFILE) || names(ENFILE)) return RocksError::kTransient;
  if (names(EIO)) return RocksError::kDevice;
  if (status.IsCorruption() || status.IsPathNotFound() || names(ENOENT)) return RocksError::kDamage;
  if (status.IsTryAgain() || status.IsBusy() || status.IsTimedOut() || status.IsIncomplete() ||
      status.IsAborted())
    return RocksError::kTransient;
  return RocksError::kOther;
}

Status from_rocks(const rocksdb::Status& status, const std::string& directory) {
  if (status.ok()) return Status::ok();
  const std::string message = "state in " + directory + ": " + status.ToString();
  switch (classify(status)) {
    case RocksError::kTransient:
      return Status::unavailable(message);
    case RocksError::kNoRoom:
      return lack_of_room(message + "; free space on this disk");
    case RocksError::kDamage:
      return Status::data_loss(message + "; " + kDamagedDataAdvice);
    case RocksError::kDevice:
      return disk_failure(message);
    case RocksError::kNone:
    case RocksError::kOther:
      break;
  }
  return Status::internal(message);
}

}  // namespace rallypoint::storage
