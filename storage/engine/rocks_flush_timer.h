// RocksFlushTimer learns from the flushes of a database whether its disk is fast. Private to storage/engine.
//
// RocksDB calls it from the thread that flushes, for one flush at a time. Any thread may ask it.
#pragma once

#include <rocksdb/db.h>
#include <rocksdb/listener.h>

#include <atomic>
#include <cstdint>

#include "storage/engine/early_flush.h"

namespace rallypoint::storage {

class RocksFlushTimer final : public rocksdb::EventListener {
 public:
  [[nodiscard]] bool is_disk_fast() const { return is_disk_fast_; }

  void OnFlushBegin(rocksdb::DB* db, const rocksdb::FlushJobInfo& /*flush*/) override {
    began_ns_ = db->GetEnv()->NowNanos();
  }
  void OnFlushCompleted(rocksdb::DB* db, const rocksdb::FlushJobInfo& flush) override {
    uint64_t bytes = flush.table_properties.data_size;
    for (const auto& file : flush.blob_file_addition_infos) bytes += file.total_blob_bytes;
    const auto took = Duration::micros(static_cast<int64_t>((db->GetEnv()->NowNanos() - began_ns_) / 1000));
    if (const auto is_fast = shows_fast_disk(bytes, took)) is_disk_fast_ = *is_fast;
  }

 private:
  std::atomic<uint64_t> began_ns_{0};
  std::atomic<bool> is_disk_fast_{false};
};

}  // namespace rallypoint::storage
