#include "storage/engine/rocks_blob_runs.h"

#include <rocksdb/compaction_filter.h>
#include <rocksdb/table_properties.h>

#include <memory>
#include <span>
#include <string_view>
#include <utility>

#include "raft/base/byte_order.h"

namespace rallypoint::storage {
namespace {

/// For each run: blob_file:le64, the sizes of the first and the last key:le32, and these keys.
constexpr const char* kBlobRunsProperty = "rallypoint.blob.runs";
constexpr size_t kRunHeaderBytes = 8 + 4 + 4;

/// A reference to a large value is the byte 1, and then the number of its file as a varint (RocksDB's
/// db/blob/blob_index.h). No file has the number 0.
uint64_t blob_file_of(std::string_view reference) {
  if (!reference.starts_with('\1')) return 0;
  uint64_t number = 0;
  for (size_t at = 1; at < reference.size() && at <= 10; ++at) {
    const auto byte = static_cast<uint8_t>(reference[at]);
    number |= uint64_t{byte & 0x7fU} << (7 * (at - 1));
    if (byte < 0x80) return number;
  }
  return 0;
}

class RunRecorder final : public rocksdb::TablePropertiesCollector {
 public:
  [[nodiscard]] const char* Name() const override { return "BlobRuns"; }
  [[nodiscard]] rocksdb::UserCollectedProperties GetReadableProperties() const override { return {}; }

  rocksdb::Status AddUserKey(const rocksdb::Slice& key, const rocksdb::Slice& value, rocksdb::EntryType type,
                             rocksdb::SequenceNumber, uint64_t) override {
    if (type != rocksdb::kEntryBlobIndex) return rocksdb::Status::OK();
    if (const uint64_t file = blob_file_of(value.ToStringView()); file != open_.blob_file) {
      close_run();
      open_.blob_file = file;
      open_.first = key.ToStringView();
    }
    open_.last = key.ToStringView();
    return rocksdb::Status::OK();
  }

  rocksdb::Status Finish(rocksdb::UserCollectedProperties* properties) override {
    close_run();
    (*properties)[kBlobRunsProperty] = runs_;
    return rocksdb::Status::OK();
  }

 private:
  void close_run() {
    if (open_.blob_file == 0) return;
    append_little_endian(runs_, std::exchange(open_.blob_file, 0));
    append_little_endian(runs_, static_cast<uint32_t>(open_.first.size()));
    append_little_endian(runs_, static_cast<uint32_t>(open_.last.size()));
    runs_.append(open_.first).append(open_.last);
  }

  BlobRun open_;
  std::string runs_;
};

class RunRecorders final : public rocksdb::TablePropertiesCollectorFactory {
 public:
  [[nodiscard]] const char* Name() const override { return "BlobRuns"; }
  rocksdb::TablePropertiesCollector* CreateTablePropertiesCollector(Context) override {
    return new RunRecorder;
  }
};

/// Replaces values by themselves. RocksDB then stores them in a new blob file.
class RunMover final : public rocksdb::CompactionFilter {
 public:
  explicit RunMover(std::span<const BlobRun> runs) : runs_(runs) {}
  [[nodiscard]] const char* Name() const override { return "RunMover"; }

  /// After kUndetermined, RocksDB reads and verifies the value, and calls FilterV2() with it.
  Decision FilterBlobByKey(int, const rocksdb::Slice& key, std::string*, std::string*) const override {
    while (!runs_.empty() && runs_.front().last < key.ToStringView()) runs_ = runs_.subspan(1);
    moves_next_ = !runs_.empty() && runs_.front().first <= key.ToStringView();
    return moves_next_ ? Decision::kUndetermined : Decision::kKeep;
  }

  Decision FilterV2(int, const rocksdb::Slice&, ValueType type, const rocksdb::Slice& value,
                    std::string* new_value, std::string*) const override {
    if (!std::exchange(moves_next_, false) || type != ValueType::kValue) return Decision::kKeep;
    *new_value = value.ToStringView();
    return Decision::kChangeValue;
  }

 private:
  mutable std::span<const BlobRun> runs_;
  mutable bool moves_next_ = false;
};

/// RocksDB takes no filter for a single compaction, but it asks for one on the thread that compacts.
thread_local std::span<const BlobRun> runs_moved_by_this_thread;

class RunMovers final : public rocksdb::CompactionFilterFactory {
 public:
  [[nodiscard]] const char* Name() const override { return "RunMover"; }
  std::unique_ptr<rocksdb::CompactionFilter> CreateCompactionFilter(
      const rocksdb::CompactionFilter::Context&) override {
    if (runs_moved_by_this_thread.empty()) return nullptr;
    return std::make_unique<RunMover>(runs_moved_by_this_thread);
  }
};

}  // namespace

void enable_blob_runs(rocksdb::Options& options) {
  options.table_properties_collector_factories.push_back(std::make_shared<RunRecorders>());
  options.compaction_filter_factory = std::make_shared<RunMovers>();
}

std::optional<std::vector<BlobRun>> blob_runs_of(const rocksdb::TableProperties& table) {
  const auto property = table.user_collected_properties.find(kBlobRunsProperty);
  if (property == table.user_collected_properties.end()) return std::nullopt;
  std::vector<BlobRun> runs;
  for (std::string_view rest = property->second; !rest.empty();) {
    if (rest.size() < kRunHeaderBytes) return std::nullopt;
    const size_t first = little_endian_at<uint32_t>(rest, 8), last = little_endian_at<uint32_t>(rest, 12);
    if (rest.size() < kRunHeaderBytes + first + last) return std::nullopt;
    runs.push_back({little_endian_at<uint64_t>(rest), std::string(rest.substr(kRunHeaderBytes, first)),
                    std::string(rest.substr(kRunHeaderBytes + first, last))});
    rest.remove_prefix(kRunHeaderBytes + first + last);
  }
  return runs;
}

rocksdb::Status compact_tables(rocksdb::DB& db, const std::vector<std::string>& tables, int level,
                               const std::vector<BlobRun>& moved) {
  rocksdb::CompactionOptions options;
  options.compression = rocksdb::kNoCompression;
  options.output_file_size_limit = db.GetOptions().target_file_size_base;
  options.max_subcompactions = 1;
  runs_moved_by_this_thread = moved;
  rocksdb::Status status = db.CompactFiles(options, tables, level);
  runs_moved_by_this_thread = {};
  return status;
}

}  // namespace rallypoint::storage
