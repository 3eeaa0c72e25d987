#include "storage/engine/rocks_scan.h"

#include <memory>

#include "raft/base/yield.h"

namespace rallypoint::storage {
namespace {

/// Tells whether rows lie in a deleted range. It must be asked in the order of the keys.
class RangeDeletions {
 public:
  RangeDeletions(rocksdb::DB& db, const rocksdb::ReadOptions& options) : db_(db), options_(options) {}

  /// OK if the row exists, NotFound if it is deleted, or a read error.
  rocksdb::Status look_up(const rocksdb::Slice& key) {
    if (live_ == nullptr) {
      live_.reset(db_.NewIterator(options_));
      live_->Seek(key);
    }
    if (is_before(key)) live_->Next();
    if (is_before(key)) live_->Seek(key);
    if (live_->Valid() && live_->key() == key) return rocksdb::Status::OK();
    rocksdb::PinnableSlice value;
    return db_.Get(options_, db_.DefaultColumnFamily(), key, &value);
  }

 private:
  [[nodiscard]] bool is_before(const rocksdb::Slice& key) const {
    return live_->Valid() && live_->key().compare(key) < 0;
  }

  rocksdb::DB& db_;
  const rocksdb::ReadOptions options_;
  std::unique_ptr<rocksdb::Iterator> live_;
};

}  // namespace

rocksdb::Status scan_rocks(rocksdb::DB& db, rocksdb::ReadOptions options, std::optional<char> history_prefix,
                           std::string_view from, std::string_view to, const EngineView::Visitor& visit) {
  const rocksdb::Slice upper(to);
  if (!to.empty()) options.iterate_upper_bound = &upper;
  RangeDeletions deletions(db, options);
  options.ignore_range_deletions = true;
  const std::unique_ptr<rocksdb::Iterator> row(db.NewIterator(options));
  for (row->Seek(from); row->Valid(); row->Next()) {
    const std::string_view key = row->key().ToStringView();
    if (!history_prefix || !key.starts_with(*history_prefix)) {
      rocksdb::Status status = deletions.look_up(key);
      yield_point();  // The visitor does not see deleted rows, and there may be millions.
      if (status.IsNotFound()) continue;
      if (!status.ok()) return status;
    }
    if (!visit(key, row->value().ToStringView())) return rocksdb::Status::OK();
  }
  return row->status();
}

}  // namespace rallypoint::storage
