#include "server/state/state_check.h"

#include <string>
#include <utility>

#include "raft/base/crc32c.h"
#include "raft/base/damaged_data.h"
#include "server/state/rows.h"
#include "storage/mvcc/row.h"
#include "storage/mvcc/row_summaries.h"
#include "storage/mvcc/tally_difference.h"

namespace rallypoint::server {
namespace {

Status damaged_state(const std::string& what) {
  return Status::data_loss("the state is damaged: " + what + "; " + kDamagedDataAdvice);
}

class CheckedView final : public storage::EngineView {
 public:
  explicit CheckedView(std::unique_ptr<storage::EngineView> view) : view_(std::move(view)) {}

  Result<std::optional<std::string>> get(std::string_view key) const override { return view_->get(key); }

  Status scan(std::string_view from, std::string_view to, const Visitor& visit) const override {
    if (!from.empty() || !to.empty()) return view_->scan(from, to, visit);
    mvcc::RowTally found;
    bool has_found_meta = false;
    bool goes_on = true;
    RALLY_RETURN_IF_ERROR(view_->scan(from, to, [&](std::string_view key, std::string_view value) {
      if (const auto name = mvcc::parse_row_key(key))
        found.add(name->revision, name->is_delete, crc32c(0, value));
      has_found_meta |= key == rows::kMeta;
      goes_on = key.starts_with(mvcc::kSummaryPrefix) || visit(key, value);
      return goes_on;
    }));
    if (!goes_on) return Status::ok();
    const auto row = view_->get(rows::kMeta);
    if (!row.is_ok() || !row->has_value()) return row.status();
    pb::StateMeta meta;
    if (!has_found_meta || !meta.ParseFromString(**row)) return damaged_state("its meta row can't be read");
    return compare_tally(meta, found);
  }

 private:
  std::unique_ptr<storage::EngineView> view_;
};

}  // namespace

std::optional<mvcc::RowTally> stored_tally(const pb::StateMeta& meta) {
  if (!meta.has_keyspace()) return std::nullopt;
  return mvcc::RowTally{meta.keyspace().rows(), meta.keyspace().hash()};
}

Status compare_tally(const pb::StateMeta& meta, const mvcc::RowTally& found) {
  const mvcc::RowTally stored = stored_tally(meta).value_or(found);
  return found == stored ? Status::ok() : damaged_state(mvcc::describe_difference(stored, found));
}

std::unique_ptr<storage::EngineView> checked_view(const storage::Engine& engine) {
  return std::make_unique<CheckedView>(engine.snapshot());
}

}  // namespace rallypoint::server
