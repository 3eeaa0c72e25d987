#include "server/lifecycle/member/state_files.h"

#include <utility>

#include "raft/membership.h"
#include "server/state/rows.h"
#include "server/state/state_check.h"

namespace rallypoint::server {

Result<raft::SnapshotMeta> read_state_files(const storage::EngineOpener& open_read_only,
                                            const std::string& folder, bool verifies,
                                            const std::function<bool()>& is_cancelled) {
  const auto opened = open_read_only(folder);
  if (!opened.is_ok()) return opened.status();
  const storage::Engine& copy = **opened;
  if (verifies) {
    RALLY_RETURN_IF_ERROR(checked_view(copy)->scan("", "", [&](auto, auto) { return !is_cancelled(); }));
    RALLY_RETURN_IF_ERROR(copy.verify_files([&](uint64_t) { return !is_cancelled(); }));
  }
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

}  // namespace rallypoint::server
