// Disk: what of a node outlives its process: a lossy file system with the log, the engine's tables and the snapshots.
// It also holds the faults that wait for the member's next operations.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "raft/base/random.h"
#include "storage/fs/disk_budget.h"
#include "storage/fs/memory_file_system.h"
#include "tests/sim/node/profile.h"
#include "tests/sim/node/table_engine.h"

namespace rallypoint::node_sim {

/// What a member uses its disk for.
enum class DiskWork : uint8_t { kWrite, kReceiveSnapshot, kMakeOrLoadSnapshot, kRecovery };

struct DiskFault {
  enum class Kind : uint8_t { kPowerLoss, kKill, kFailedOperation, kFailedSync, kFailedEngine, kNoSpace };
  Kind kind = Kind::kPowerLoss;
  DiskWork during = DiskWork::kWrite;
  uint64_t operation = 1;  ///< counted from the beginning of that work; syncs and engines fail at once
};

inline std::string with_flipped_bit(std::string data, Random& random) {
  char& byte = data.at(random.below(data.size()));
  byte = static_cast<char>(byte ^ (1 << random.below(8)));
  return data;
}

class Disk {
 public:
  Disk(uint64_t seed, uint64_t bytes) : random_(seed), bytes_(bytes) { remove_foreign_files(); }

  storage::MemoryFileSystem& files() { return files_; }
  Result<std::shared_ptr<storage::Engine>> open_engine(const std::string& path, bool is_read_only = false) {
    auto engine = std::make_shared<TableEngine>(files_, path, random_.next(), engine_fault_);
    RALLY_RETURN_IF_ERROR(is_read_only ? engine->open_read_only() : engine->open());
    return std::shared_ptr<storage::Engine>(std::move(engine));
  }
  storage::EngineKind engine_kind(SnapshotKind snapshots) {
    storage::EngineKind kind{[this](const std::string& path) { return open_engine(path); }};
    if (snapshots == SnapshotKind::kFiles) kind.open_read_only = [this](const std::string& path) { return open_engine(path, true); };
    kind.files_format = snapshots == SnapshotKind::kDumpOfOlderRelease ? 0 : 1;
    return kind;
  }
  /// The process is gone; `power` too: then so is what was not synced.
  void crash(bool power) {
    if (power) files_.crash(random_.next());
    else files_.kill_process();
    fail_engines(Status::ok());
  }

  /// A new disk with `directory` as a process would find it if this disk's process were killed now.
  [[nodiscard]] std::unique_ptr<Disk> copy(const std::string& directory, uint64_t seed) {
    auto other = std::make_unique<Disk>(seed, bytes_);
    copy_files(directory, *other, directory);
    return other;
  }
  /// Copies a file or a directory durably.
  void copy_files(const std::string& from, Disk& other, const std::string& to) {
    const auto names = files_.list(from);
    if (names.is_ok() && other.files_.create_directories(to).is_ok())
      for (const std::string& name : *names) copy_files(from + "/" + name, other, to + "/" + name);
    if (files_.open(from, storage::FileSystem::Mode::kRead).is_ok()) other.files_.set_contents(to, files_.contents(from));
  }

  /// Another program takes all other space.
  void leave_free(uint64_t bytes) {
    const uint64_t own_bytes = std::min(bytes_, files_.used_bytes() + bytes);
    files_.set_capacity(own_bytes, bytes_ - own_bytes);
  }
  /// No file can grow, and no measurement shows it, as with a user's quota.
  void refuse_growth() { files_.set_capacity(0); }
  void remove_foreign_files() { files_.set_capacity(bytes_); }

  /// Flips a bit of one file at or below `path`, if there is any. All links to that file see it.
  void damage_file(const std::string& path) {
    if (const auto names = files_.list(path); names.is_ok()) {
      if (!names->empty()) damage_file(path + "/" + (*names)[random_.below(names->size())]);
      return;
    }
    files_.set_contents(path, with_flipped_bit(files_.contents(path), random_));
    is_damaged_ = true;
  }
  [[nodiscard]] bool is_damaged() const { return is_damaged_; }

  /// Replaces the fault that waits. It also waits across restarts.
  void plan(DiskFault fault) { planned_ = fault; }
  /// Starts the planned fault if it waits for this work.
  void begin(DiskWork work) {
    if (!planned_ || planned_->during != work) return;
    const DiskFault fault = *std::exchange(planned_, std::nullopt);
    switch (fault.kind) {
      case DiskFault::Kind::kPowerLoss:
      case DiskFault::Kind::kKill: return halt(fault.operation, fault.kind == DiskFault::Kind::kPowerLoss);
      case DiskFault::Kind::kFailedOperation: return files_.fail_operation(fault.operation, Status::data_loss(kOperationError));
      case DiskFault::Kind::kNoSpace: return files_.fail_operation(fault.operation, storage::lack_of_room(kFullError));
      case DiskFault::Kind::kFailedSync: return files_.fail_syncs(Status::data_loss(kSyncError));
      case DiskFault::Kind::kFailedEngine: return fail_engines(Status::data_loss(kEngineError));
    }
  }
  /// The process ends in that operation from now on, by a loss of `power` or by a kill.
  void halt(uint64_t operation, bool power) {
    files_.halt_at(operation);
    halt_is_power_loss_ = power;
  }
  [[nodiscard]] bool has_lost_power() const { return files_.halted() && halt_is_power_loss_; }
  /// Ends all faults, and forgets those that have not happened yet.
  void repair() {
    planned_.reset();
    files_.halt_at(0);
    files_.fail_operation(0, Status::ok());
    files_.fail_syncs(Status::ok());
    remove_foreign_files();
    fail_engines(Status::ok());
  }

  /// A member that stops must give one of these texts as its reason.
  static constexpr const char* kOperationError = "simulated I/O error";
  static constexpr const char* kSyncError = "simulated error of a sync";
  static constexpr const char* kEngineError = "simulated error of the engine";
  static constexpr const char* kFullError = "the disk is full";

 private:
  void fail_engines(const Status& status) { engine_fault_ = status; }

  Random random_;
  const uint64_t bytes_;
  storage::MemoryFileSystem files_;
  Status engine_fault_;
  bool is_damaged_ = false;
  std::optional<DiskFault> planned_;
  bool halt_is_power_loss_ = true;
};

}  // namespace rallypoint::node_sim
