// Disk: what of a node outlives its process: a lossy file system with the log and the snapshots, and the rows that the
// engines of its state directories had flushed. It also holds the faults that wait for the member's next operations.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>

#include "raft/base/random.h"
#include "tests/support/memory_engine.h"
#include "storage/fs/memory_file_system.h"

namespace rallypoint::node_sim {

/// What a member uses its disk for.
enum class DiskWork : uint8_t { kWrite, kReceiveSnapshot, kMakeOrLoadSnapshot, kRecovery };

struct DiskFault {
  enum class Kind : uint8_t { kPowerLoss, kKill, kFailedOperation, kFailedSync, kFailedEngine, kNoSpace };
  Kind kind = Kind::kPowerLoss;
  DiskWork during = DiskWork::kWrite;
  uint64_t operation = 1;  ///< counted from the beginning of that work; syncs and engines fail at once
};

class Disk {
 public:
  explicit Disk(uint64_t seed) : random_(seed) {}

  storage::MemoryFileSystem& files() { return files_; }
  Result<std::shared_ptr<storage::Engine>> open_engine(const std::string& path) {
    size_t found = 0;
    for (const char* name : kEngineFiles) {
      const auto exists = files_.exists(path + name);
      if (!exists.is_ok()) return exists.status();
      if (*exists) ++found;
    }
    if (found == 1) return Status::data_loss("a file of the engine in " + path + " is missing");
    if (found == 0) {
      engines_.erase(path);
      for (const char* name : kEngineFiles) files_.set_contents(path + name, "");
    }
    auto& engine = engines_[path];
    if (engine == nullptr) engine = std::make_shared<storage::MemoryEngine>(random_.next() | 1);
    return std::shared_ptr<storage::Engine>(engine);
  }
  /// The process is gone; `power` too: then so is what was not synced.
  void crash(bool power) {
    if (power) files_.crash(random_.next());
    else files_.kill_process();
    std::erase_if(engines_, [this](const auto& entry) { return !*files_.exists(entry.first); });
    for (auto& [path, engine] : engines_) engine->crash();
    fail_engines(Status::ok());
  }

  /// A new disk with `directory` as a process would find it if this disk's process were killed now.
  [[nodiscard]] std::unique_ptr<Disk> copy(const std::string& directory, uint64_t seed) {
    auto other = std::make_unique<Disk>(seed);
    copy_files(directory, *other, directory);
    for (const auto& [path, engine] : engines_)
      other->engines_[path] = std::make_shared<storage::MemoryEngine>(other->random_.next() | 1, engine->persisted());
    return other;
  }
  /// Copies a file or a directory durably, without the rows of engines.
  void copy_files(const std::string& from, Disk& other, const std::string& to) {
    const auto names = files_.list(from);
    if (names.is_ok() && other.files_.create_directories(to).is_ok())
      for (const std::string& name : *names) copy_files(from + "/" + name, other, to + "/" + name);
    if (files_.open(from, storage::FileSystem::Mode::kRead).is_ok()) other.files_.set_contents(to, files_.contents(from));
  }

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
      case DiskFault::Kind::kNoSpace: return files_.fail_operation(fault.operation, Status::resource_exhausted(kFullError));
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
    files_.set_capacity(std::nullopt);
    fail_engines(Status::ok());
  }

  /// A member that stops must give one of these texts as its reason.
  static constexpr const char* kOperationError = "simulated I/O error";
  static constexpr const char* kSyncError = "simulated error of a sync";
  static constexpr const char* kEngineError = "simulated error of the engine";
  static constexpr const char* kFullError = "the disk is full";

 private:
  /// These stand for RocksDB's files. A directory with neither is new, and one with only one was removed in part.
  static constexpr const char* kEngineFiles[] = {"/ENGINE", "/TABLE"};
  void fail_engines(const Status& status) {
    for (auto& [path, engine] : engines_) engine->fail_writes(status);
  }

  Random random_;
  storage::MemoryFileSystem files_;
  std::map<std::string, std::shared_ptr<storage::MemoryEngine>> engines_;
  std::optional<DiskFault> planned_;
  bool halt_is_power_loss_ = true;
};

}  // namespace rallypoint::node_sim
