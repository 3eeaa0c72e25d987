#include "server/lifecycle/member/room_wait.h"

#include <algorithm>

#include "raft/base/reason.h"
#include "server/common/obs/logging.h"
#include "server/common/protocol/errors.h"
#include "server/coordination/calls/replies.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/member/disk_watcher.h"
#include "server/node/disk_guard.h"
#include "storage/auth/policy.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {
namespace {

/// The pause doubles with each try that fails, because the free space does not show a user's quota.
constexpr Duration kRoomPauseMin = Duration::seconds(1), kRoomPauseMax = Duration::seconds(8);
/// The need is an estimate, so a try follows after this time even without it. A try that lasts so long has
/// succeeded.
constexpr Duration kRoomWaitMax = Duration::seconds(60);

bool expects_reply(const Request& request) {
  return !std::holds_alternative<CancelCall>(request) && !std::holds_alternative<CancelWatch>(request) &&
         !std::holds_alternative<V3WatchFlow>(request) && !std::holds_alternative<V3More>(request);
}

}  // namespace

void RoomWait::remember(const Backend& node, uint64_t unflushed_bytes) {
  const ClusterView last = node.cluster_view();
  view_.members = last.members;
  view_.raft_term = last.raft_term;
  view_.commit_index = view_.applied_index = last.applied_index;
  view_.cluster_version = last.cluster_version;
  policy_ = node.auth_policy();
  memory = std::make_shared<MemoryPools>(node.memory->plan);
  unflushed_bytes_ = unflushed_bytes;
}

bool RoomWait::begin(const Status& error, Instant now) {
  if (!storage::is_lack_of_room(error)) return false;
  const Result<Identity> identity = read_member_identity(file_system_, data_dir_);
  if (!identity.is_ok()) return false;
  view_.cluster_id = identity->cluster_id;
  view_.member_id = identity->member.value();
  view_.lifecycle_state = Reason::kDiskFull;
  // Without an index, released clients would take this member for empty and advise a recovery.
  if (const auto stored = read_peers_file(file_system_, data_dir_); stored && view_.applied_index == 0)
    view_.commit_index = view_.applied_index = stored->progress().committed();
  remove_temporary_files(file_system_, data_dir_);
  if (const Result<uint64_t> bytes = file_system_.size_of_all(data_dir_ + "/state"); bytes.is_ok())
    view_.db_bytes = *bytes;

  const bool has_failed_again = tried_at_ && now - *tried_at_ < kRoomWaitMax;
  pause_ = has_failed_again ? std::clamp(Duration::micros(2 * pause_.us), kRoomPauseMin, kRoomPauseMax)
                            : Duration();
  began_ = now;
  // A program that is still filling the disk would take the space of the spare file at once.
  if (has_failed_again) release_spare_file(data_dir_);
  measure();
  log_error(view_.advice, {{"error", error}});
  return true;
}

bool RoomWait::measure() {
  const storage::DiskBudget budget = storage::DiskBudget::of(file_system_, data_dir_);
  const uint64_t needed_bytes = budget.floor_bytes() + unflushed_bytes_;
  const bool has_room = budget.free_bytes >= needed_bytes;
  const std::lock_guard lock(mutex_);
  view_.advice = has_room ? "the disk of " + data_dir_ +
                                " has refused a write for lack of room; check its free space, its inodes and "
                                "the user's quota, and this member goes on by itself"
                          : advise_on_room(budget, data_dir_, needed_bytes, "to start");
  if (budget.is_known())
    view_.files = std::make_shared<FilesView>(FilesView{budget.total_bytes, budget.free_bytes, {}});
  return has_room;
}

bool RoomWait::is_over(Instant now) {
  // The first try needs no free space, because a start deletes what the failed write has left.
  const Duration wait = measure() || pause_ == Duration() ? pause_ : kRoomWaitMax;
  if (now - began_ < wait) return false;
  tried_at_ = now;
  return true;
}

void RoomWait::submit(std::vector<Request>&& requests) {
  etcdserverpb::ResponseHeader header;
  header.set_cluster_id(view_.cluster_id);
  header.set_member_id(view_.member_id);
  Replies replies;
  for (const Request& request : requests) {
    const Call& call = std::visit([](const auto& one) -> const Call& { return one.call; }, request);
    const auto* read = std::get_if<V3Read>(&request);
    if (read != nullptr && read->kind == V3Read::Kind::kStatus)
      replies.add(call, Bytes(header.SerializeAsString()));
    else if (expects_reply(request) && call.sink != nullptr)
      replies.fail(call, v3::waiting_for_room_error(), {});
  }
  replies.flush();
}

ClusterView RoomWait::cluster_view() const {
  const std::lock_guard lock(mutex_);
  ClusterView view = view_;
  view.service = service_state();
  view.unhealthy_reason = v3::kWaitsForRoomText;
  view.unhealthy_cause = view.advice_cause = Reason::kDiskFull;
  return view;
}

uint64_t RoomWait::auth_serial() const {
  return policy_ != nullptr ? policy_->serial : 0;
}

}  // namespace rallypoint::server
