#include "server/coordination/lease_renewals.h"

#include <algorithm>

#include "server/coordination/lease_answers.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {

bool LeaseRenewals::needs_entry(int64_t lease, const StateMachine& machine, Instant now) const {
  const auto info = machine.v3().lessor().find(lease);
  if (!info) return false;
  const Duration spare = lease::Lessor::spare(info->granted_s);
  const auto renewed = renewed_.find(lease);
  if (renewed == renewed_.end() || now > renewed->second + spare) return true;
  // The monotonic clock stands still while this machine is suspended, but the cluster time goes on.
  return info->ends + spare < machine.cluster_time() + Duration::seconds(info->granted_s);
}

void LeaseRenewals::answer(Call call, int64_t lease, const StateMachine& machine, const RaftPosition& at) {
  const auto info = machine.v3().lessor().find(lease);
  replies_.add(call, keep_alive_answer(machine, {cluster_id_, self_.value(), at.term.value()}, lease,
                                       info ? info->granted_s : 0));
}

void LeaseRenewals::ask(Call call, int64_t lease, Instant deadline) {
  renewals_.add({call, lease, deadline});
}

void LeaseRenewals::cancel(Call call) {
  renewals_.cancel(call);
}

std::vector<LeaseRenewals::Renewal> LeaseRenewals::take(const Batch& batch) {
  std::vector<Renewal> taken;
  for (auto it = renewals_.lower_bound(batch.first); it != renewals_.end() && it->first < batch.end;)
    taken.push_back(renewals_.take(it++));
  return taken;
}

void LeaseRenewals::tick(Instant now) {
  for (; !renewed_in_order_.empty(); renewed_in_order_.pop_front()) {
    const auto [lease, asked] = renewed_in_order_.front();
    if (now - asked <= lease::Lessor::kSpareMax) break;
    if (const auto it = renewed_.find(lease); it != renewed_.end() && it->second == asked) renewed_.erase(it);
  }
  const Batch batch{proposed_below_, renewals_.next_number(), now};
  if (is_idle() || (batch.end - batch.first < kFull && now < proposed_at_ + kTogether)) return;
  proposed_below_ = batch.end;
  auto it = renewals_.lower_bound(batch.first);
  if (it == renewals_.end()) return;  // all were cancelled
  proposed_at_ = now;
  pb::Command command;
  Instant deadline = it->second.deadline;
  // The command is the member's own only if the member has checked the permissions of every renewal.
  Call origin{nullptr, next_number_, auth::Caller::kMember};
  for (; it != renewals_.end(); ++it) {
    if (it->second.call.caller != auth::Caller::kMember) origin.caller = auth::Caller::kAnonymous;
    command.mutable_lease_renewals()->add_ids(it->second.lease);
    deadline = std::min(deadline, it->second.deadline);
  }
  proposals_.add(origin, Proposals::Kind::kRenewals, command.SerializeAsString(), deadline);
  proposed_[next_number_++] = batch;
}

void LeaseRenewals::applied(uint64_t number, const StateMachine& machine, const RaftPosition& at) {
  const auto batch = proposed_.extract(number);
  if (batch.empty()) return;
  for (const Renewal& renewal : take(batch.mapped())) {
    // It may have ended since, in the same turn.
    if (machine.v3().lessor().exists(renewal.lease)) {
      renewed_[renewal.lease] = batch.mapped().asked;
      renewed_in_order_.emplace_back(renewal.lease, batch.mapped().asked);
    }
    answer(renewal.call, renewal.lease, machine, at);
  }
}

void LeaseRenewals::failed(uint64_t number, const RaftPosition& at) {
  const auto batch = proposed_.extract(number);
  if (batch.empty()) return;
  for (const Renewal& renewal : take(batch.mapped()))
    replies_.fail(renewal.call, Status::unavailable("etcdserver: request timed out"), at);
}

}  // namespace rallypoint::server
