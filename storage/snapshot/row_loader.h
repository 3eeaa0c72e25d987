// RowLoader: fills an engine with many rows, in batches of a bounded size. Single-threaded.
#pragma once

#include <string>
#include <string_view>

#include "storage/engine/engine.h"
#include "storage/snapshot/snapshot_file.h"

namespace rallypoint::storage {

class RowLoader {
 public:
  explicit RowLoader(Engine& engine, size_t batch_bytes = kLoadBatchBytes)
      : engine_(engine), batch_bytes_(batch_bytes) {}

  Status add(std::string_view key, std::string_view value) {
    batch_.put(std::string(key), std::string(value));
    gathered_bytes_ += key.size() + value.size();
    return gathered_bytes_ >= batch_bytes_ ? write() : Status::ok();
  }

  /// Writes the rest and flushes the engine.
  Status finish() {
    if (!batch_.empty()) RALLY_RETURN_IF_ERROR(write());
    return engine_.flush();
  }

 private:
  Status write() {
    Status written = engine_.write(batch_);
    batch_.clear();
    gathered_bytes_ = 0;
    return written;
  }

  Engine& engine_;
  size_t batch_bytes_;
  WriteBatch batch_;
  size_t gathered_bytes_ = 0;
};

}  // namespace rallypoint::storage
