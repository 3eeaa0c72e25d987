#include "server/node/disk_refusals.h"

#include "server/state/run_demand.h"
#include "server/state/space_rules.h"

namespace rallypoint::server {
namespace {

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

/// It leaves a tenth, because the room changes until the next try.
uint64_t keys_that_fit(const WriteCost& cost, uint64_t allowed_bytes) {
  return allowed_bytes / 10 * 9 / (cost.bytes / cost.deleted_keys + 1);
}

/// Returns the cause of the error, or an empty text.
std::string check_room_for(const V2Write& write, const WriteAdmission& admission) {
  const WriteCost cost = admission.costs().of_v2(write.request);
  const uint64_t allowed_bytes = admission.allowed_bytes(cost, WriteAdmission::After::kApplied);
  if (cost.bytes <= allowed_bytes) return "";
  if (cost.deleted_keys <= 1) return kFullDisksText;
  return kFullDisksText + ("; a delete takes space at first, so delete at most " +
                           std::to_string(keys_that_fit(cost, allowed_bytes)) + " keys at a time");
}

Status check_room_for(const V3Write& write, const WriteAdmission& admission) {
  const WriteCost cost = admission.costs().of_v3(write.kind, write.message.view());
  const uint64_t allowed_bytes = admission.allowed_bytes(cost, WriteAdmission::After::kApplied);
  if (cost.bytes <= allowed_bytes) return Status::ok();
  if (cost.adds_rows || cost.deleted_keys == 0) return Status::of(Reason::kNoSpace);
  const std::string cause =
      "rallypoint: the disks are full, and a delete takes space until it is compacted; ";
  const uint64_t keys_max = keys_that_fit(cost, allowed_bytes);
  if (keys_max == 0)
    return Status::resource_exhausted(
        cause +
        "run 'rallypoint compact REVISION', or free space on the disks that 'rallypoint status' names");
  const char* const keys =
      write.kind == V3WriteKind::kLeaseRevoke ? " keys of this lease" : " keys with a longer prefix";
  return Status::resource_exhausted(cause + "delete at most " + std::to_string(keys_max) + keys +
                                    ", run 'rallypoint compact REVISION', and go on");
}

}  // namespace

bool refuse_without_room(const Request& request, bool stops_growth, const WriteAdmission& admission,
                         const Replica& replica, Requests& requests) {
  const StateMachine& machine = *replica.machine;
  const auto fits = [&](const WriteCost& cost) {
    return cost.bytes <= admission.allowed_bytes(cost, WriteAdmission::After::kApplied);
  };
  if (const auto* write = std::get_if<V3Write>(&request)) {
    Status refusal =
        stops_growth && adds_data(*write) ? Status::of(Reason::kNoSpace) : check_room_for(*write, admission);
    if (refusal.is_ok() || may_repeat_a_write(*write, machine)) return false;
    requests.replies().fail(write->call, std::move(refusal), replica.position());
    return true;
  }
  if (const auto* write = std::get_if<V2Write>(&request)) {
    const std::string cause = stops_growth && adds_data(*write, machine.tree())
                                  ? kFullDisksText
                                  : check_room_for(*write, admission);
    if (cause.empty()) return false;
    requests.v2().write_applied(write->call, v2::Error{v2::kNoSpaceCode, cause, machine.tree().index()},
                                {machine, replica.now, replica.position()});
    return true;
  }
  const auto* call = std::get_if<RallyCall>(&request);
  if (call == nullptr) return false;
  const bool is_refused =
      (stops_growth && adds_data(*call, machine.rally())) ||
      (call->logged && !fits(admission.costs().of_rally(call->kind, call->message.view())));
  if (!is_refused || may_repeat_a_write(*call, machine)) return false;
  requests.replies().fail(call->call,
                          Status::resource_exhausted(kFullDisksText).with_reason(Reason::kNoSpace),
                          replica.position());
  return true;
}

}  // namespace rallypoint::server
