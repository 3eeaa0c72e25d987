#include "server/coordination/digest_checker.h"

#include <algorithm>
#include <cinttypes>
#include <cstdio>
#include <set>

#include "server/common/protocol/v3_kinds.h"
#include "server/state/command.pb.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {
namespace {
/// Marks whose reports are kept: the one in progress and those of members that are a little ahead or behind.
constexpr size_t kMarksKept = 4;
constexpr Duration kDigestProposalTimeout = Duration::seconds(3600);
constexpr std::string_view kAdvice = "; finish the upgrade, and look for a newer release if it stays so";

std::string hex(uint64_t value) {
  char text[17];
  std::snprintf(text, sizeof text, "%016" PRIx64, value);
  return text;
}

uint32_t bit_of(ClusterVersion version) {
  return uint32_t{1} << static_cast<uint32_t>(version);
}
}  // namespace

Status DigestChecker::compare(uint64_t majority_digest, uint32_t versions) {
  difference_.clear();
  if (majority_digest == digest_) return Status::ok();
  const std::string digests = "at log index " + std::to_string(last_mark_) + " its digest is " +
                              hex(digest_) + ", that of most members " + hex(majority_digest);
  if ((versions & bit_of(newest_)) != 0)
    return Status::data_loss("this member's state is not the cluster's: " + digests);
  difference_ = "this member's state differs from that of members of another release: " + digests +
                std::string(kAdvice);
  return Status::ok();
}

Status DigestChecker::applied(const Effects::DigestMark& mark) {
  if (mark.about_index != 0 && mark.about_index == last_mark_)
    RALLY_RETURN_IF_ERROR(compare(mark.about_digest, mark.about_versions));
  last_mark_ = mark.index.value();
  digest_ = mark.digest;
  return Status::ok();
}

Bytes DigestChecker::take_report() {
  if (reported_mark_ == last_mark_) return {};
  reported_mark_ = last_mark_;
  pb::DigestReport report;
  report.set_index(last_mark_);
  report.set_digest(digest_);
  return Bytes(report.SerializeAsString());
}

void DigestChecker::on_report(NodeId from, const Bytes& bytes) {
  pb::DigestReport report;
  if (!report.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) || report.index() < last_mark_)
    return;
  reports_[report.index()][from] = report.digest();
  while (reports_.size() > kMarksKept) reports_.erase(reports_.begin());
}

DigestChecker::Verdict DigestChecker::verdict(const StateMachine& machine) const {
  const raft::Membership& membership = machine.applied().membership;
  Verdict verdict;
  const auto reports = reports_.find(last_mark_);
  if (last_mark_ == 0 || reports == reports_.end()) return verdict;
  std::map<uint64_t, size_t> votes;
  size_t voters_reported = 0;
  for (const raft::Member& voter : membership.voters)
    if (auto it = reports->second.find(voter.id); it != reports->second.end())
      ++votes[it->second], ++voters_reported;
  for (const auto& [digest, count] : votes)
    if (count * 2 > membership.voters.size()) verdict.agreed = digest;
  std::map<ClusterVersion, std::set<uint64_t>> digests;
  for (const auto& [member, digest] : reports->second) {
    digests[machine.version_of(member)].insert(digest);
    if (digest == verdict.agreed) verdict.versions |= bit_of(machine.version_of(member));
  }
  if (verdict.agreed)
    for (const auto& [member, digest] : reports->second)
      if (digest != *verdict.agreed)
        ((verdict.versions & bit_of(machine.version_of(member))) != 0 ? verdict.differs
                                                                      : verdict.releases_differ) = true;
  if (!verdict.agreed && voters_reported == membership.voters.size()) {
    verdict.disputed = std::any_of(digests.begin(), digests.end(),
                                   [](const auto& of_version) { return of_version.second.size() > 1; });
    verdict.releases_differ = !verdict.disputed;
  }
  return verdict;
}

Status DigestChecker::tick(const StateMachine& machine, Proposals& proposals, Instant now) {
  const Verdict verdict = this->verdict(machine);
  if (verdict.agreed) RALLY_RETURN_IF_ERROR(compare(*verdict.agreed, verdict.versions));
  if (verdict.releases_differ && difference_.empty())
    difference_ = "members of different releases have different states at log index " +
                  std::to_string(last_mark_) + std::string(kAdvice);
  pb::Command command;
  if (verdict.disputed && announced_mark_ != last_mark_ && !machine.v3().has_alarm(etcdserverpb::CORRUPT)) {
    announced_mark_ = last_mark_;
    etcdserverpb::AlarmRequest alarm;
    alarm.set_action(etcdserverpb::AlarmRequest::ACTIVATE);
    alarm.set_alarm(etcdserverpb::CORRUPT);
    alarm.set_memberid(self_.value());
    command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kAlarm));
    command.mutable_v3_write()->set_request(alarm.SerializeAsString());
    propose(proposals, command.SerializeAsString(), now);
    return Status::ok();
  }
  // A member of release 0.1.0 would stop even if it differs only from other releases.
  const bool may_announce = verdict.agreed && !verdict.releases_differ;
  const bool must_announce = verdict.differs && may_announce && announced_mark_ != last_mark_;
  const bool due = marked_at_ + period_ <= now && machine.applied().index.value() > last_mark_;
  if (!must_announce && !due) return Status::ok();
  if (must_announce) announced_mark_ = last_mark_;
  marked_at_ = now;
  pb::DigestReport& report = *command.mutable_digest_report();
  if (may_announce) {
    report.set_index(last_mark_);
    report.set_digest(*verdict.agreed);
    report.set_versions(verdict.versions);
  }
  propose(proposals, command.SerializeAsString(), now);
  return Status::ok();
}

void DigestChecker::propose(Proposals& proposals, const std::string& body, Instant now) {
  proposals.add({}, Proposals::Kind::kInternal, body, now + kDigestProposalTimeout);
}

}  // namespace rallypoint::server
