// RocksEngine: the state machine's rows in RocksDB. Its own WAL is off: the Raft log is the WAL, and what a
// crash takes from the memtable is applied again from there. One column family, so that one flush covers
// everything.
//
// write(), start_flush() and flush() belong to the node loop; snapshots, get() and get_persisted() may be used from
// any thread. After a failed flush or a damaged table, every write() fails until the database is opened again
// (rocks_file_guard.h). One other thread may run defragment() or verify_files().
#pragma once

#include <atomic>
#include <memory>
#include <mutex>
#include <optional>
#include <set>
#include <string>

#include "storage/engine/engine.h"
#include "storage/fs/disk_budget.h"

namespace rocksdb {
class DB;
struct ReadOptions;
class WriteBatch;
}

namespace rallypoint::storage {

class RocksCompression;
class RocksFileGuard;
class RocksReclaimer;

/// Large values are compressed while the value of the row `key` allows it (rocks_compression.h). That row is never deleted.
struct CompressionRule {
  std::string key;
  std::function<bool(std::string_view value)> allows;
};

struct RocksOptions {
  /// Rows gathered in memory before a flush starts by itself. Bytes; default 8 MiB. Up to three exist. More: fewer
  /// flushes and files, but more log to keep and to replay after a crash.
  size_t memtable_bytes = 8 << 20;
  /// Cache of table blocks. Bytes; default 32 MiB.
  size_t block_cache_bytes = 32 << 20;
  /// The first byte of keys that no erase_range() has ever covered. A scan reads these rows once, and others twice (rocks_scan.h).
  std::optional<char> history_prefix = std::nullopt;
  /// Tests replace the measurement of the disk. Several threads call it.
  std::function<DiskBudget()> measure_disk = nullptr;
  std::optional<CompressionRule> compression = std::nullopt;
};

class RocksEngine final : public Engine {
 public:
  /// Opens the database in `directory`, or makes an empty one there. DataLoss: tables or manifest are
  /// damaged. FailedPrecondition: only a newer RocksDB can read them (rocks_version.h), or this one has no LZ4.
  static Result<std::unique_ptr<RocksEngine>> open(const std::string& directory,
                                                   const RocksOptions& options = {});
  /// Opens it without changing it, with little memory and few file descriptors.
  static Result<std::shared_ptr<Engine>> open_read_only(const std::string& directory);
  ~RocksEngine() override;

  Result<std::optional<std::string>> get(std::string_view key) const override;
  Status scan(std::string_view from, std::string_view to, const Visitor& visit) const override;
  Status write(const WriteBatch& batch) override;
  std::unique_ptr<EngineView> snapshot() const override;
  Status start_flush() override;
  Status flush() override;
  Result<std::optional<std::string>> get_persisted(std::string_view key) const override;
  Status defragment(const std::function<bool()>& is_cancelled) override;
  Status verify_files(const std::function<bool(uint64_t bytes)>& goes_on) const override;
  Status link_files(const std::string& folder) override;
  bool take_damage_seen() override { return is_damage_seen_.exchange(false); }
  void report_damage() const override;
  [[nodiscard]] bool has_met_damage() const override;
  void forget_damage() override;
  [[nodiscard]] uint64_t bytes_used() const override;
  [[nodiscard]] uint64_t unflushed_bytes() const override;
  [[nodiscard]] std::optional<CompressedFiles> compressed_files() const override;
  /// Tests call it instead of waiting for the thread that frees the space of deleted rows (rocks_reclaimer.h).
  void reclaim();

 private:
  class View;
  RocksEngine(std::string directory, RocksOptions options);
  /// Passes the result of a read on, and remembers damage.
  Status note_damage(Status status) const;
  Result<std::optional<std::string>> get_with(const rocksdb::ReadOptions& options, std::string_view key) const;
  Status scan_with(const rocksdb::ReadOptions& options, std::string_view from, std::string_view to, const Visitor& visit) const;
  Status write_rows(rocksdb::WriteBatch& rocks);
  /// Waits until the views that exist now are gone.
  Status wait_for_views(const std::function<bool()>& is_cancelled);
  /// It also copies the large values out of the oldest `moved_share` of their files.
  Status compact_all(double moved_share, const std::function<bool()>& is_cancelled);

  std::string directory_;
  RocksOptions options_;
  std::unique_ptr<RocksFileGuard> guard_;
  std::unique_ptr<rocksdb::DB> db_;
  // A read-only engine has neither.
  std::unique_ptr<RocksCompression> compression_;
  std::unique_ptr<RocksReclaimer> reclaimer_;
  mutable std::atomic<bool> is_damage_seen_{false};
  mutable std::mutex views_mutex_;
  mutable uint64_t next_view_ = 0;
  mutable std::set<uint64_t> open_views_;
};

/// As an EngineOpener, without compression.
Result<std::shared_ptr<Engine>> open_rocks_engine(const std::string& directory);
/// The same with a block cache and memtables of these sizes. A small disk gets smaller memtables.
EngineOpener rocks_engine_opener(size_t cache_bytes, size_t memtable_bytes_max = RocksOptions().memtable_bytes,
                                 const std::optional<CompressionRule>& compression = std::nullopt);

}  // namespace rallypoint::storage
