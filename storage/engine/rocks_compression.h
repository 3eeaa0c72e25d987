// RocksCompression switches LZ4 for new blob files on and off, and knows which files are compressed. Private
// to storage/engine.
//
// A RocksDB can be built without LZ4, and earlier releases accepted such a build. So the way back to them
// needs a database in which no file is compressed:
//
//   plain ---- set(true) ----> on ---- set(false) ----> decompressing
//     ^                         ^------ set(true) ----------|
//     +------- the reclaimer has emptied the last file -----+
//
// The state is not stored: a start finds it in the headers of the files. So a kill changes nothing.
// RocksEngine owns it. The database must outlive it.
#pragma once

#include <rocksdb/db.h>

#include <cstdint>
#include <future>
#include <map>
#include <mutex>
#include <optional>
#include <set>
#include <string>

#include "raft/base/status.h"
#include "storage/engine/engine.h"

namespace rallypoint::storage {

/// FailedPrecondition if the linked RocksDB has no LZ4.
Status check_rocks_codec();

class RocksCompression {
 public:
  /// The database must have been opened without compression.
  RocksCompression(rocksdb::DB& db, bool is_on);
  RocksCompression(const RocksCompression&) = delete;
  RocksCompression& operator=(const RocksCompression&) = delete;

  /// Only the writer of the database calls it. It does not wait, so a few more files may get the former
  /// codec.
  void set(bool is_on);

  // Any thread may call these three.
  [[nodiscard]] std::optional<CompressedFiles> compressed_files() const;
  [[nodiscard]] bool is_on() const;
  /// Meanwhile the copy of a value can be much larger than the original.
  [[nodiscard]] bool is_decompressing() const;

  // The others read files, and need RocksReclaimer::step_mutex_.
  /// True if a value is not compressed, and its copy would be.
  bool can_compress_more();
  /// About the space that a copy of the used values takes. UINT64_MAX while that is unknown.
  uint64_t copy_bytes(const rocksdb::BlobMetaData& file);
  /// The files to empty next, whose copies take about `step_bytes` and at most `room_bytes`. There are none
  /// unless the room suffices for all files. This call also notices when the last one is gone.
  std::set<uint64_t> choose_files(uint64_t step_bytes, uint64_t room_bytes);
  /// A view may keep replaced values in these files. They are chosen again when it has ended.
  void on_emptied(const std::set<uint64_t>& files);

 private:
  enum class State : uint8_t { kPlain, kOn, kDecompressing };
  struct BlobFile {
    std::optional<bool> is_compressed;    ///< empty until its header could be read
    std::optional<uint64_t> plain_bytes;  ///< of all its records, also of unused ones
    uint64_t emptied_at = 0;              ///< RocksDB's sequence number when its values were copied
  };

  void start_switch(bool is_on);
  /// The live files. It forgets the others.
  rocksdb::ColumnFamilyMetaData list_files();
  std::optional<bool> is_compressed(const rocksdb::BlobMetaData& file);
  [[nodiscard]] uint64_t property(const std::string& name) const;

  rocksdb::DB& db_;
  std::map<uint64_t, BlobFile> files_;  ///< by number
  /// The last switches after which no flush, and no compaction, was seen running.
  uint64_t flushes_ended_after_ = 0, compactions_ended_after_ = 0;

  mutable std::mutex mutex_;  ///< Guards the next four.
  State state_ = State::kPlain;
  uint64_t begun_switches_ = 0, ended_switches_ = 0;
  CompressedFiles progress_;
  /// The newest switch, which waits for the earlier ones. It is last, so the destructor waits for it first.
  std::future<void> switched_;
};

}  // namespace rallypoint::storage
