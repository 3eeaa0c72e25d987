#include "server/node/state_files.h"

#include <utility>

#include "raft/membership.h"
#include "server/state/rows.h"
#include "server/state/state_check.h"
#include "storage/engine/rocks_engine.h"

namespace rallypoint::server {
namespace {

Result<raft::SnapshotMeta> check_copy(const storage::Engine& copy,
                                      const std::function<bool()>& is_cancelled) {
  RALLY_RETURN_IF_ERROR(checked_view(copy)->scan("", "", [&](auto, auto) { return !is_cancelled(); }));
  RALLY_RETURN_IF_ERROR(copy.verify_files([&](uint64_t) { return !is_cancelled(); }));
  if (is_cancelled()) return Status(Code::kCancelled, "the snapshot is not needed any more");
  const auto row = copy.get(rows::kMeta);
  if (!row.is_ok()) return row.status();
  pb::StateMeta meta;
  if (!meta.ParseFromString(row->value_or("")) || meta.index() == 0)
    return Status::internal("the copy of the state has no meta row");
  auto membership = raft::decode_membership(Bytes::copy_of(meta.membership()));
  if (!membership.is_ok()) return membership.status();
  return raft::SnapshotMeta{Term(meta.term()), Index(meta.index()), std::move(*membership)};
}

}  // namespace

Result<raft::SnapshotMeta> link_state_files(storage::Engine& engine, const std::string& folder,
                                            const std::function<bool()>& is_cancelled) {
  const auto copy = dynamic_cast<storage::RocksEngine&>(engine).checkpoint(folder);
  Result<raft::SnapshotMeta> meta = copy.is_ok() ? check_copy(**copy, is_cancelled) : copy.status();
  if (meta.status().code() == Code::kDataLoss) engine.report_damage();
  return meta;
}

}  // namespace rallypoint::server
