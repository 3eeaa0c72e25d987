#include "server/lifecycle/recovery/recovery_agreement.h"

#include <algorithm>
#include <vector>

#include "server/coordination/cluster_info.h"

namespace rallypoint::server {
namespace {

/// Another survivor with a request is silent while it starts, and while it begins its cluster.
constexpr Duration kAttemptMin = Duration::seconds(3);
constexpr Duration kAttemptMax = Duration::seconds(15);
/// A member applies the rest of its log before it answers again.
constexpr Duration kSupportFor = Duration::seconds(60);

/// The answers of the other members. Older releases take no part.
std::vector<const pb::ClusterAnswer*> parties_in(const Survey& survey, const pb::ClusterAnswer& own) {
  std::vector<const pb::ClusterAnswer*> parties;
  for (const PeerAnswer& one : survey) {
    const pb::ClusterAnswer& data = data_of(one.answer);
    if (one.answer.has_recovery() && data.cluster_id() == own.cluster_id() &&
        data.self().id() != own.self().id())
      parties.push_back(&one.answer);
  }
  return parties;
}

bool has_better_claim(const pb::ClusterAnswer& one, const pb::ClusterAnswer& other) {
  return std::pair(end_of_log(one), one.self().id()) > std::pair(end_of_log(other), other.self().id());
}

}  // namespace

void RecoveryAgreement::observe(const pb::ClusterAnswer& own, const Survey& survey, Instant now) {
  if (std::exchange(cluster_id_, own.cluster_id()) != own.cluster_id()) supported_ = 0;
  const uint64_t self = own.self().id();
  const pb::ClusterAnswer* best = nullptr;
  for (const pb::ClusterAnswer* party : parties_in(survey, own)) {
    const pb::ClusterAnswer& data = data_of(*party);
    const bool attempts = party->recovery().by() == data.self().id();
    if (data.self().id() == supported_) {
      since_ = now;
      if (!attempts) supported_ = 0;
    }
    if (attempts && (best == nullptr || has_better_claim(data, *best))) best = &data;
  }
  if (supported_ != self && now - since_ >= kSupportFor) supported_ = 0;
  if (best == nullptr || (supported_ != 0 && (supported_ != self || has_better_claim(own, *best)))) return;
  supported_ = best->self().id();
  supported_name_ = describe(best->self());
  since_ = now;
}

Result<bool> RecoveryAgreement::attempt(const pb::ClusterAnswer& own, const Survey& survey, Instant now) {
  const uint64_t self = own.self().id();
  if (supported_ == 0) {
    supported_ = self;
    since_ = now;
  }
  if (supported_ != self)
    return Status::failed_precondition(supported_name_ +
                                       " recovers the cluster already, and this member will join it. If that "
                                       "one has failed, try again in a minute");
  for (const pb::ClusterAnswer* party : parties_in(survey, own)) {
    if (party->recovery().by() == self) continue;
    if (now - since_ < kAttemptMax) return false;
    return Status::failed_precondition(describe(data_of(*party).self()) +
                                       " does not agree. It supports another survivor, or cannot reach this "
                                       "member's peer URL; try again in a minute, or stop it");
  }
  return now - since_ >= kAttemptMin;
}

void RecoveryAgreement::withdraw(uint64_t self) {
  if (supported_ == self) supported_ = 0;
}

}  // namespace rallypoint::server
