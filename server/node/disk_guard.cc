#include "server/node/disk_guard.h"

#include <algorithm>
#include <string>
#include <utility>
#include <variant>

#include "server/state/command.pb.h"
#include "server/state/run_demand.h"
#include "server/state/space_rules.h"

namespace rallypoint::server {
namespace {

constexpr Duration kDiskAlarmRetry = Duration::seconds(1);
/// A full disk is defragmented again when the data has shrunk by one part in so many.
constexpr int64_t kReclaimedShareDivisor = 100;
constexpr Duration kReclaimRetry = Duration::seconds(30);
/// About what the engine writes for a deleted key, besides its name, until a compaction has removed it.
constexpr uint64_t kBytesPerDeletedKey = 128;
/// A delete of so many keys always passes.
constexpr uint64_t kDeletedKeysMin = 1000;
constexpr const char* kFullDisksText =
    "rallypoint: database space exceeded: the disks of the members are full; 'rallypoint status' names them";

int64_t stored_data_bytes(const StateMachine& machine) {
  const RallyState& rally = machine.rally();
  return machine.v3().keyspace().live_bytes() + machine.tree().bytes() + rally.store().use().bytes +
         static_cast<int64_t>(rally.jobs().open_bytes() + rally.jobs().ended_bytes());
}

/// Such a write must get the answer of its first try.
template <class Write>
bool may_repeat_a_write(const Write& write, const StateMachine& machine) {
  if (write.idempotency_key.empty()) return false;
  const uint64_t owner = machine.auth().policy().owner_of(write.call.caller);
  return write.session.first_sent.us != 0 || machine.v3().kept_answers().has(write.idempotency_key, owner);
}

bool adds_data(const V3Write& write) {
  if (write.kind != V3WriteKind::kTxn)
    return write.kind == V3WriteKind::kPut || write.kind == V3WriteKind::kLeaseGrant;
  etcdserverpb::TxnRequest txn;
  return txn.ParseFromArray(write.message.data(), static_cast<int>(write.message.size())) &&
         V3State::puts_something(txn);
}

/// A member would stop in the middle of such a delete, and again at each start.
Status check_room_to_delete(const V3Write& write, const mvcc::Keyspace& keyspace, uint64_t free_bytes) {
  etcdserverpb::DeleteRangeRequest request;
  if (write.kind != V3WriteKind::kDeleteRange ||
      !request.ParseFromArray(write.message.data(), static_cast<int>(write.message.size())))
    return Status::ok();
  etcdserverpb::RangeRequest range;
  range.set_key(request.key());
  range.set_range_end(request.range_end());
  const uint64_t keys_max =
      std::max(free_bytes / (kBytesPerDeletedKey + request.key().size()), kDeletedKeysMin);
  if (keyspace.cost_of(range, keys_max).keys <= keys_max) return Status::ok();
  return Status::resource_exhausted(
      "rallypoint: the disks are full, and a delete takes space until it is compacted; delete at most " +
      std::to_string(keys_max) + " keys with a longer prefix, run 'rallypoint compact REVISION', and go on");
}

bool adds_data(const V2Write& write, const v2::Tree& tree) {
  int64_t bytes = 0;
  tree.visit_growth(write.request, [&](std::string_view, const SpaceUse& change) { bytes += change.bytes; });
  return bytes > 0 && !tree.would_fail(write.request);
}

/// The joins and reports of a job that exists are small, and the job would end without them.
bool adds_data(const RallyCall& call, const RallyState& rally) {
  const RunDemand demand = demand_of(call.kind, call.message.view(), rally);
  return demand.growth.jobs > 0 || (demand.growth.bytes > 0 && !demand.adds_history);
}

}  // namespace

void DiskGuard::on_disk_changed(const DiskChanged& disk) {
  disk_ = disk;
  conditions_.own().set_is_disk_full(disk.is_full);
  conditions_.own().set_free_bytes(disk.free_bytes);
  if (!disk.is_full) data_bytes_max_.reset();
}

void DiskGuard::tick() {
  const std::optional<NodeId> full = replica_.is_leader() ? find_reason_to_stop() : std::nullopt;
  conditions_.own().set_stops_growth(full.has_value());
  if (full && replica_.is_established_leader()) raise_alarm(*full);
  if (disk_.is_full && disk_.has_room_to_work) reclaim_space();
}

std::optional<NodeId> DiskGuard::find_reason_to_stop() const {
  const std::vector<raft::Member>& voters = replica_.core.membership().voters;
  std::optional<NodeId> full;
  size_t with_room = 0;
  for (const raft::Member& voter : voters) {
    if (conditions_.of(voter.id, replica_.now).is_disk_full())
      full = voter.id;
    else if (!contacts_.is_silent(voter.id, replica_.now))
      ++with_room;
  }
  return 2 * with_room > voters.size() ? std::nullopt : full;
}

uint64_t DiskGuard::least_free_bytes() const {
  uint64_t least = UINT64_MAX;
  for (const raft::Member& voter : replica_.core.membership().voters)
    if (const pb::MemberCondition& condition = conditions_.of(voter.id, replica_.now);
        condition.is_disk_full())
      least = std::min<uint64_t>(least, condition.free_bytes());
  return least;
}

void DiskGuard::raise_alarm(NodeId member) {
  if (replica_.now < next_alarm_at_ || replica_.machine->v3().has_alarm(etcdserverpb::NOSPACE)) return;
  next_alarm_at_ = replica_.now + kDiskAlarmRetry;
  etcdserverpb::AlarmRequest alarm;
  alarm.set_action(etcdserverpb::AlarmRequest::ACTIVATE);
  alarm.set_alarm(etcdserverpb::NOSPACE);
  alarm.set_memberid(member.value());
  pb::Command command;
  command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kAlarm));
  command.mutable_v3_write()->set_request(alarm.SerializeAsString());
  command.mutable_v3_write()->set_automatic(true);
  requests_.proposals().add({}, Proposals::Kind::kInternal, command.SerializeAsString(), next_alarm_at_);
}

/// Without new writes, the engine would never drop deleted rows by itself.
void DiskGuard::reclaim_space() {
  const int64_t bytes = stored_data_bytes(*replica_.machine);
  const std::optional<Instant> failed_at = maintenance_.defragmentation_failed_at();
  if (failed_at && replica_.now - *failed_at >= kReclaimRetry) data_bytes_max_.reset();
  if (data_bytes_max_ && *data_bytes_max_ - bytes <= *data_bytes_max_ / kReclaimedShareDivisor) {
    data_bytes_max_ = std::max(*data_bytes_max_, bytes);
    return;
  }
  data_bytes_max_ = bytes;
  maintenance_.request_defragmentation();
}

bool DiskGuard::refuse_growth(const Request& request) {
  if (!stops_growth()) return false;
  const StateMachine& machine = *replica_.machine;
  Replies& replies = requests_.replies();
  if (const auto* write = std::get_if<V3Write>(&request)) {
    if (may_repeat_a_write(*write, machine)) return false;
    Status refusal;
    if (adds_data(*write))
      refusal = Status::of(Reason::kNoSpace);
    else
      refusal = check_room_to_delete(*write, machine.v3().keyspace(), least_free_bytes());
    if (refusal.is_ok()) return false;
    replies.fail(write->call, std::move(refusal), replica_.position());
  } else if (const auto* v2_write = std::get_if<V2Write>(&request)) {
    if (!adds_data(*v2_write, machine.tree())) return false;
    requests_.v2().write_applied(v2_write->call,
                                 v2::Error{v2::kNoSpaceCode, kFullDisksText, machine.tree().index()},
                                 {machine, replica_.now, replica_.position()});
  } else if (const auto* call = std::get_if<RallyCall>(&request)) {
    if (!adds_data(*call, machine.rally()) || may_repeat_a_write(*call, machine)) return false;
    replies.fail(call->call, Status::resource_exhausted(kFullDisksText).with_reason(Reason::kNoSpace),
                 replica_.position());
  } else {
    return false;
  }
  return true;
}

}  // namespace rallypoint::server
