#include "server/lifecycle/startup/member_data.h"

#include <algorithm>

#include "server/common/system/checked_file.h"
#include "server/lifecycle/directory/quarantine.h"

namespace rallypoint::server {
namespace {

/// The oldest is forgotten.
constexpr int kKeptBesideMax = 16;

}  // namespace

Status MemberData::keep_beside(const std::vector<uint64_t>& successors) {
  auto& kept = *file.mutable_kept_beside();
  bool has_changed = false;
  for (const uint64_t successor : successors) {
    if (successor == 0 || std::ranges::count(kept, successor) != 0) continue;
    if (kept.size() == kKeptBesideMax) kept.erase(kept.begin());
    kept.Add(successor);
    has_changed = true;
  }
  *own.mutable_kept_beside() = kept;
  return has_changed ? write_identity(context_.fs, context_.dir, file) : Status::ok();
}

pb::WayBack MemberData::way_back_from_here() const {
  pb::WayBack way;
  way.set_cluster_id(own.cluster_id());
  way.set_member_id(own.self().id());
  *way.mutable_info() = own.info();
  return way;
}

Status MemberData::write_stopped(pb::WayBack way, pb::WayBack::Cause cause, std::string reason,
                                 bool may_return) {
  way.set_cause(cause);
  way.set_reason(std::move(reason));
  way.set_may_return(may_return);
  return write_checked_file(context_.fs, context_.dir, kStoppedFile, way.SerializeAsString());
}

Status MemberData::vote_again(const std::vector<uint64_t>& successors) {
  RALLY_RETURN_IF_ERROR(keep_beside(successors));
  // A crash may have come just before the data was put aside. Any other note keeps the member held.
  const auto reason = quarantine_reason(context_.fs, context_.dir);
  if (!reason.is_ok()) return reason.status();
  if (*reason == kJoinsAnewReason) RALLY_RETURN_IF_ERROR(remove_quarantine_note(context_.fs, context_.dir));
  return context_.fs.remove_all(context_.dir + "/" + kStoppedFile);
}

}  // namespace rallypoint::server
