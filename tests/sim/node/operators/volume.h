// Volume: a data directory as an operator handles it. It can be copied, moved to another machine, and filled
// from a backup. What the Checker knows about a directory travels with it.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include "raft/types.h"
#include "server/common/config/options.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/snapshot/snapshot_file.h"
#include "tests/sim/node/disk.h"

namespace rallypoint::node_sim::operators {

inline constexpr const char* kDataDir = "data";

struct Backup {
  uint64_t cluster = 0;
  storage::SnapshotPoint point;
  storage::WriteBatch rows;

  [[nodiscard]] pb::BackupOffer offer() const;
};

/// The most that a directory has ever stored, in any of its copies.
struct Extent {
  uint64_t writes = 0;
  Term term;
  Index index;
};

/// The truth about a volume, whatever its files say.
struct Past {
  bool is_copy = false;
  bool is_drill = false;
  std::map<DirectoryId, uint64_t> writes;   ///< the Extent::writes that it has seen
  std::map<DirectoryId, Extent> forgotten;  ///< by a rollback, until it has caught up with that
  size_t founders_min = SIZE_MAX;           ///< the fewest that the options of its processes have named
  // As of the last time that it was a member's:
  uint64_t cluster = 0;
  raft::Member member;
  std::string name;
  int64_t revision = 0;
  bool had_data = false;  ///< It was a voter in what it had applied.
};

/// As in PosixFileSystem, remove_all() is durable also for a single file.
class Volume final : public storage::FileSystem {
 public:
  explicit Volume(std::unique_ptr<Disk> disk) : disk_(std::move(disk)) {}

  /// Its machine may run.
  [[nodiscard]] std::unique_ptr<Volume> copy(uint64_t seed) const;
  /// Writes an empty volume as server::restore_snapshot() does, which needs RocksDB and a real lock.
  Status restore(const Backup& backup, const server::Options& options, DirectoryId directory);
  /// The names of the folders to which data was moved.
  [[nodiscard]] std::set<std::string> copies();
  [[nodiscard]] Disk& disk() const { return *disk_; }
  [[nodiscard]] Past& past() { return past_; }

  Status rename(const std::string& from, const std::string& to) override { return files().rename(from, to); }
  Status remove_all(const std::string& path) override;
  Result<std::unique_ptr<storage::File>> open(const std::string& path, Mode mode) override {
    return files().open(path, mode);
  }
  Status create_directories(const std::string& path) override { return files().create_directories(path); }
  Result<std::vector<std::string>> list(const std::string& path) override { return files().list(path); }
  Result<bool> exists(const std::string& path) override { return files().exists(path); }
  Status remove(const std::string& path) override { return files().remove(path); }
  Status sync_directory(const std::string& path) override { return files().sync_directory(path); }
  Result<uint64_t> size_of_all(const std::string& path) override { return files().size_of_all(path); }
  Result<Space> space(const std::string& path) override { return files().space(path); }

 private:
  [[nodiscard]] storage::MemoryFileSystem& files() const { return disk_->files(); }

  std::unique_ptr<Disk> disk_;
  Past past_;
};

}  // namespace rallypoint::node_sim::operators
