// TableEngine: the engine of simulated members. It uses its disk as RocksDB does. A flush adds tables, which
// never change, and a deleted row takes more space until a compaction has replaced its tables.
//
//   MANIFEST = table_number:u32* crc:u32                               oldest first; replaced by a rename
//   table    = (kind:u8 key_bytes:u32 value_bytes:u32 key value)* crc:u32
//
// Reads are served from memory. Opening, compacting and verify_files() read the files and find damage.
// It has no thread, so its owner calls work() a moment after has_work() has become true.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "storage/fs/memory_file_system.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::node_sim {

class TableEngine final : public storage::Engine {
 public:
  /// Each error for a damaged file contains this text.
  static constexpr const char* kChecksumError = "has a wrong checksum";

  /// Writes fail with `fault` while it is an error. It must outlive the engine.
  TableEngine(storage::MemoryFileSystem& files, std::string directory, uint64_t seed, const Status& fault)
      : files_(files), directory_(std::move(directory)), random_(seed), fault_(fault) {}
  /// One of these two must succeed first. DataLoss: a file is damaged or missing.
  Status open();
  Status open_read_only();

  [[nodiscard]] bool has_work() const { return failure_.is_ok() && (is_flush_due_ || is_compacting()); }
  /// Flushes, and takes one step of a compaction. The next write reports an error.
  void work();

  Result<std::optional<std::string>> get(std::string_view key) const override { return rows_.get(key); }
  Status scan(std::string_view from, std::string_view to, const Visitor& visit) const override {
    return rows_.scan(from, to, visit);
  }
  std::unique_ptr<storage::EngineView> snapshot() const override { return rows_.snapshot(); }
  Status write(const storage::WriteBatch& batch) override;
  Status start_flush() override;
  Status flush() override;
  Result<std::optional<std::string>> get_persisted(std::string_view key) const override;
  Status defragment(const std::function<bool()>& is_cancelled) override;
  Status verify_files(const std::function<bool(uint64_t)>& goes_on) const override;
  Status link_files(const std::string& folder) override;
  [[nodiscard]] uint64_t bytes_used() const override { return total_.bytes + unflushed_bytes_; }
  [[nodiscard]] uint64_t unflushed_bytes() const override { return unflushed_bytes_; }

 private:
  struct Size {
    uint64_t bytes = 0;
    uint64_t live_bytes = 0;  ///< of the rows that no later table replaces or deletes
  };
  struct Place {
    uint32_t table = 0;
    uint64_t bytes = 0;
  };

  [[nodiscard]] Status health() const { return failure_.is_ok() ? fault_ : failure_; }
  [[nodiscard]] std::string path_of(const std::string& name) const { return directory_ + "/" + name; }
  [[nodiscard]] Result<std::string> read_file(const std::string& name) const;
  Status write_file(const std::string& name, std::string content);
  Status write_manifest();
  Status write_memtable();
  Status add_table(size_t position, const std::string& content);
  void index_table(uint32_t table, std::string_view content);
  [[nodiscard]] bool is_compacting() const { return compacted_ < compaction_end_; }
  void begin_compaction();
  Status compact_step();
  Status replace_tables(size_t count);

  storage::MemoryFileSystem& files_;
  const std::string directory_;
  Random random_;
  const Status& fault_;
  Status failure_;              ///< After a failed flush or compaction, all writes fail.
  storage::MemoryEngine rows_;  ///< all rows, flushed or not

  std::string erased_ranges_;                    ///< encoded; they are older than all rows of memtable_
  std::map<std::string, std::string> memtable_;  ///< the encoded last change of each key
  uint64_t unflushed_bytes_ = 0;
  bool is_flush_due_ = false;

  std::vector<uint32_t> tables_;  ///< oldest first
  uint32_t last_table_ = 0;
  std::map<uint32_t, Size> sizes_;
  Size total_;
  std::map<std::string, Place, std::less<>> places_;  ///< of the live rows in the tables
  size_t compacted_ = 0, compaction_end_ = 0;         ///< positions in tables_
};

}  // namespace rallypoint::node_sim
