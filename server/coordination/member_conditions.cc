#include "server/coordination/member_conditions.h"

#include <algorithm>
#include <set>
#include <utility>
#include <vector>

#include "server/coordination/cluster_info.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {
namespace {

/// A report holds for so many periods, so that a lost message changes nothing.
constexpr int64_t kConditionPeriods = 5;

}  // namespace

std::optional<Bytes> MemberConditions::take_due(Instant now) {
  std::string report = own_.SerializeAsString();
  if (report == sent_ && (report.empty() || now < next_at_)) return std::nullopt;
  sent_ = report;
  next_at_ = now + period_;
  return Bytes(std::move(report));
}

void MemberConditions::on_report(NodeId from, const Bytes& report, Instant now) {
  std::erase_if(reports_, [&](const auto& one) { return one.second.expires <= now; });
  pb::MemberCondition condition;
  if (condition.ParseFromArray(report.data(), static_cast<int>(report.size())))
    reports_[from] = {std::move(condition), now + Duration::micros(kConditionPeriods * period_.us)};
}

const pb::MemberCondition& MemberConditions::of(NodeId member, Instant now) const {
  if (member == self_) return own_;
  const auto report = reports_.find(member);
  const bool is_valid = report != reports_.end() && now < report->second.expires;
  return is_valid ? report->second.condition : pb::MemberCondition::default_instance();
}

unsigned MemberConditions::size_of_majority(const raft::Membership& membership, Instant now) const {
  std::vector<unsigned> sizes;
  for (const raft::Member& voter : membership.voters)
    if (const unsigned size = of(voter.id, now).wanted_size(); size != 0) sizes.push_back(size);
  std::ranges::sort(sizes);
  const size_t last_of_majority = membership.voters.size() / 2;
  return last_of_majority < sizes.size() ? sizes[last_of_majority] : 0;
}

std::string MemberConditions::describe_disagreement(const StateMachine& machine, Instant now) const {
  if (own_.wanted_size() == 0) return {};
  const raft::Membership& membership = machine.applied().membership;
  const pb::ClusterInfo info = named_cluster_info_of(machine);
  std::set<unsigned> sizes;
  std::string text;
  for (const pb::ClusterInfo::Member& member : info.members()) {
    const unsigned size = of(NodeId(member.id()), now).wanted_size();
    if (size != 0) sizes.insert(size);
    text.append(text.empty() ? "" : ", ").append(member.name().empty() ? describe(member) : member.name());
    text.append(size != 0 ? " has " + std::to_string(size) : " reports none");
  }
  const bool lacks_majority =
      own_.wanted_size() < membership.voters.size() && size_of_majority(membership, now) == 0;
  return sizes.size() > 1 || lacks_majority ? text : std::string();
}

}  // namespace rallypoint::server
