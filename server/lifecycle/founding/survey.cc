#include "server/lifecycle/founding/survey.h"

#include <algorithm>

#include "raft/base/cluster_id.h"
#include "raft/base/cluster_version.h"
#include "raft/base/reason.h"
#include "raft/base/url_text.h"
#include "server/coordination/cluster_info.h"

namespace rallypoint::server {
namespace {

bool was_asked_at(const PeerAnswer& one, const pb::ClusterInfo::Member& member) {
  const std::string asked = url_text::canonical(one.url);
  return std::ranges::any_of(member.peer_urls(),
                             [&](const auto& url) { return url_text::canonical(url) == asked; });
}

/// The newest log knows the voters best.
const pb::ClusterAnswer& newest_of(const pb::ClusterAnswer& known, const Survey& survey) {
  const pb::ClusterAnswer* newest = &known;
  for (const PeerAnswer& one : survey) {
    const pb::ClusterAnswer& data = data_of(one.answer);
    const bool counts = !one.answer.has_held() || one.answer.cause() == pb::WayBack::OLDER_COPY;
    if (counts && data.cluster_id() == known.cluster_id() && has_data(data) &&
        end_of_log(*newest) < end_of_log(data))
      newest = &data;
  }
  return *newest;
}

/// True if the process was asked at its registered URLs in vain, and its options name others.
bool has_moved(const pb::ClusterInfo::Member& member, const pb::ClusterAnswer& answer, const Survey& survey) {
  if (answer.advertised_urls().empty() || share_a_url(answer.advertised_urls(), member.peer_urls()))
    return false;
  bool was_asked = false;
  for (const PeerAnswer& one : survey) {
    if (!was_asked_at(one, member)) continue;
    if (one.status.is_ok() && one.answer.process() == answer.process()) return false;
    was_asked = true;
  }
  return was_asked;
}

/// After all members have moved, one may answer at the registered URL of another.
const pb::ClusterAnswer* answer_by_id(uint64_t cluster_id, const pb::ClusterInfo::Member& member,
                                      const Survey& survey) {
  const pb::ClusterAnswer* answer = answer_of(member, survey);
  const auto is_it = [&](const pb::ClusterAnswer& any) {
    return data_of(any).cluster_id() == cluster_id && data_of(any).self().id() == member.id();
  };
  if (answer != nullptr && is_it(*answer)) return answer;
  const auto found = std::ranges::find_if(survey, is_it, &PeerAnswer::answer);
  return found == survey.end() ? answer : &found->answer;
}

/// `answer` comes from the member's place, and may be null. Whether a survivor can vote is not decided here.
SeenMember::State state_of_member(uint64_t cluster_id, uint64_t member, const pb::ClusterAnswer* answer) {
  using State = SeenMember::State;
  if (answer == nullptr) return State::kSilent;
  const bool holds = answer->held().cluster_id() == cluster_id;
  const pb::ClusterAnswer& data = holds ? answer->held() : *answer;
  if (data.cluster_id() != 0 && data.cluster_id() != cluster_id) return State::kInOtherCluster;
  if (!holds && data.self().id() != 0 && data.self().id() != member) return State::kSilent;
  if (!has_data(data) || (holds && data.self().id() != member)) {
    const Reason waits = lifecycle_state_of(*answer);
    if (waits == Reason::kWaitingRestored) return State::kRestored;
    return waits == Reason::kWaitingWithEtcdData ? State::kHasEtcdData : State::kEmpty;
  }
  if (!holds) return State::kWithoutVote;
  return answer->cause() == pb::WayBack::OLDER_COPY ? State::kOlderCopy : State::kHeld;
}

void note_failed_link(const pb::ClusterInfo::Member& member, const Survey& survey, SeenMember& seen) {
  for (const PeerAnswer& one : survey) {
    if (one.status.is_ok() || !was_asked_at(one, member)) continue;
    const Reason reason = one.status.reason();
    if (reason == Reason::kCertificateExpired || reason == Reason::kAuthorityExpired ||
        reason == Reason::kCertificateNotYetValid || reason == Reason::kOwnCertificateExpired) {
      seen.link = SeenMember::Link::kOutdatedCertificate;
      seen.error = one.status.message();
      return;
    }
    if (seen.state == SeenMember::State::kSilent && one.status.code() == Code::kFailedPrecondition)
      seen.link = SeenMember::Link::kRefused;
  }
}

Reason reason_of_advice(const ClusterAdvice& advice, bool have_members_moved) {
  if (advice.step == NextStep::kRenewCertificates) return Reason::kPeerCertificateOutOfDate;
  // For this reason, `status` of release 0.4.0 prints the member's advice in place of its own.
  if (advice.step == NextStep::kFinishRestore) return Reason::kRestoreConflict;
  return have_members_moved ? Reason::kPeersMoved : Reason::kAwaitsLeader;
}

}  // namespace

bool has_data(const pb::ClusterAnswer& answer) {
  return answer.stage() == pb::ClusterAnswer::MEMBER ||
         (answer.stage() == pb::ClusterAnswer::OLDER_RELEASE && answer.applied() > 0);
}

const pb::ClusterAnswer& data_of(const pb::ClusterAnswer& answer) {
  return answer.has_held() ? answer.held() : answer;
}

raft::EntryId end_of_log(const pb::ClusterAnswer& answer) {
  return {Term(answer.progress().last_term()), Index(answer.progress().last_index())};
}

const pb::ClusterAnswer* answer_of(const pb::ClusterInfo::Member& member, const Survey& survey) {
  for (const PeerAnswer& one : survey)
    if (one.status.is_ok() && share_a_url(one.answer.self().peer_urls(), member.peer_urls()))
      return &one.answer;
  for (const PeerAnswer& one : survey)
    if (one.status.is_ok() && was_asked_at(one, member)) return &one.answer;
  return nullptr;
}

std::string errors_in(const Survey& survey, const pb::ClusterInfo::Member& member) {
  std::string text;
  for (const PeerAnswer& one : survey)
    if (!one.status.is_ok() && std::ranges::count(member.peer_urls(), one.url) != 0)
      text.append(text.empty() ? "" : "; ").append(one.status.message());
  return text;
}

bool is_claimed(const std::string& url, const Survey& survey) {
  pb::ClusterInfo::Member member;
  member.add_peer_urls(url);
  return answer_of(member, survey) != nullptr;
}

const PeerAnswer* find_process_in_place_of(const pb::ClusterInfo::Member& self, uint64_t process,
                                           const Survey& survey) {
  // A name may still lead to an address that another member has got since. That one does not claim the URL.
  for (const PeerAnswer& one : survey)
    if (one.status.is_ok() && one.answer.process() != process && was_asked_at(one, self) &&
        share_a_url(one.answer.self().peer_urls(), self.peer_urls()))
      return &one;
  return nullptr;
}

bool is_successor_of(const pb::ClusterAnswer& answer, uint64_t cluster_id) {
  return std::ranges::count(answer.info().predecessors(), cluster_id) != 0;
}

bool contains_log_of(const pb::ClusterInfo& successor, const pb::ClusterAnswer& own) {
  if (!has_data(own)) return true;
  if (successor.is_from_older_copy() && own.progress().last_term() != successor.recovered_term())
    return false;
  // Entries of an earlier term that the survivor lacks were never committed (Raft thesis 3.6).
  return !successor.predecessors().empty() && *successor.predecessors().rbegin() == own.cluster_id() &&
         end_of_log(own) <=
             raft::EntryId{Term(successor.recovered_term()), Index(successor.recovered_index())};
}

const pb::ClusterAnswer* leader_with_quorum(uint64_t cluster_id, const Survey& survey) {
  for (const PeerAnswer& one : survey) {
    const pb::ClusterAnswer& answer = one.answer;
    // The oldest releases do not say whether they lead.
    const bool may_lead = answer.stage() == pb::ClusterAnswer::OLDER_RELEASE ||
                          (answer.leader() != 0 && answer.leader() == answer.self().id());
    if (answer.cluster_id() == cluster_id && may_lead && has_data(answer) &&
        find_remains(answer, survey).has_quorum())
      return &answer;
  }
  return nullptr;
}

bool is_kept_beside(uint64_t cluster_id, uint64_t successor, const Survey& survey) {
  return std::ranges::any_of(survey, [&](const PeerAnswer& one) {
    return one.answer.cluster_id() == cluster_id &&
           std::ranges::count(one.answer.kept_beside(), successor) != 0;
  });
}

Status check_not_recovered(uint64_t cluster_id, const Survey& survey) {
  for (const PeerAnswer& one : survey)
    if (is_successor_of(one.answer, cluster_id) &&
        !is_kept_beside(cluster_id, one.answer.cluster_id(), survey))
      return Status::failed_precondition(
          "the cluster was recovered already, as " + one.url +
          " reports. This member joins the new cluster, or its log says why not");
  return Status::ok();
}

std::string members_in_words(const google::protobuf::RepeatedPtrField<pb::ClusterInfo::Member>& members) {
  std::string text;
  for (const pb::ClusterInfo::Member& member : members) {
    text.append(text.empty() ? "" : " ").append(member.name()).append(member.name().empty() ? "" : "=");
    for (int i = 0; i < member.peer_urls_size(); ++i)
      text.append(i == 0 ? "" : ",").append(member.peer_urls(i));
  }
  return text;
}

Remains find_remains(const pb::ClusterAnswer& known, const Survey& survey) {
  const pb::ClusterAnswer& newest = newest_of(known, survey);
  Remains remains;
  remains.cluster_id = known.cluster_id();
  remains.voters =
      static_cast<size_t>(newest.voters().empty() ? newest.info().members_size() : newest.voters_size());
  for (const pb::ClusterInfo::Member& member : newest.info().members()) {
    const auto voter = std::ranges::find(newest.voters(), member.id(), &pb::ClusterAnswer::Binding::member);
    const bool is_voter = newest.voters().empty() || voter != newest.voters().end();
    const pb::ClusterAnswer* answer = answer_by_id(known.cluster_id(), member, survey);
    SeenMember& seen = remains.members.emplace_back(SeenMember{
        member.id(), describe(member), is_voter, state_of_member(known.cluster_id(), member.id(), answer)});
    note_failed_link(member, survey, seen);
    if (!seen.is_survivor()) continue;
    const bool holds = seen.state == SeenMember::State::kOlderCopy;
    const pb::ClusterAnswer& data = holds ? answer->held() : *answer;
    const bool is_other_directory =
        voter != newest.voters().end() && data.directory() != 0 && voter->directory() != data.directory();
    const bool is_moved = has_moved(member, *answer, survey);
    if (is_moved) {
      seen.link = SeenMember::Link::kMoved;
      *remains.moved.emplace_back(member).mutable_peer_urls() = answer->advertised_urls();
    }
    // Among equal logs a voter is the best, because the others have only a copy of a voter's log.
    const bool votes = is_voter && !is_other_directory && !holds && !is_moved;
    if (votes) seen.state = SeenMember::State::kVotes;
    const size_t place = votes ? remains.surviving_voters++ : remains.survivors.size();
    remains.survivors.insert(remains.survivors.begin() + static_cast<ptrdiff_t>(place),
                             Remains::Survivor{member, end_of_log(data), data.progress().committed()});
    seen.has_leader = data.leader() != 0;
    remains.has_leader |= seen.has_leader;
  }
  std::ranges::stable_sort(remains.survivors, std::greater(), &Remains::Survivor::last);
  std::ranges::stable_sort(remains.members, {}, [&](const SeenMember& seen) {
    return std::ranges::find(remains.survivors, seen.id, [](const auto& one) { return one.member.id(); });
  });
  return remains;
}

const Remains::Survivor* Remains::better_than(uint64_t member) const {
  const auto self = std::ranges::find(survivors, member, [](const Survivor& one) { return one.member.id(); });
  return is_only_a_move() && self != survivors.end() && self->last < survivors.front().last
             ? &survivors.front()
             : nullptr;
}

Status Remains::check_recovery_by(uint64_t member) const {
  if (has_leader || has_quorum())
    return Status::failed_precondition(
        "the cluster has a quorum, so nothing needs to be recovered. Start this member if it does not run");
  const auto self = std::ranges::find(survivors, member, [](const Survivor& one) { return one.member.id(); });
  if (self == survivors.end())
    return Status::failed_precondition(
        "this member has no data; run the command on one that has, or restore a backup");
  if (self->last < survivors.front().last)
    return Status::failed_precondition("the best survivor is " + describe(survivors.front().member) +
                                       "; run the command there");
  return Status::ok();
}

Reason lifecycle_state_of(const pb::ClusterAnswer& answer) {
  if (answer.has_held()) {
    switch (answer.cause()) {
      case pb::WayBack::REMOVED:
        return Reason::kHeldRemoved;
      case pb::WayBack::SUPERSEDED:
        return Reason::kHeldSuperseded;
      case pb::WayBack::RETIRED:
        return Reason::kHeldRetired;
      case pb::WayBack::OLDER_COPY:
        return Reason::kHeldOlderCopy;
      case pb::WayBack::DIFFERS:
        return Reason::kHeldDiffers;
      default:
        return Reason::kHeld;
    }
  }
  if (!answer.has_plan()) return Reason::kNone;
  if (!answer.plan().restored().empty()) return Reason::kWaitingRestored;
  return answer.plan().has_etcd() ? Reason::kWaitingWithEtcdData : Reason::kWaitingEmpty;
}

Advice Remains::advice() const {
  const ClusterAdvice advice = advise(cluster_id, members);
  return {std::string(kNoLeaderAdvice) + advice.text(), reason_of_advice(advice, !moved.empty())};
}

bool predates_marker(const PeerAnswer& one) {
  return one.status.is_ok() && one.answer.newest_version() < static_cast<uint32_t>(since::kEtcdMarker);
}

bool predates_marker_file(const PeerAnswer& one) {
  return one.status.is_ok() && one.answer.newest_version() < static_cast<uint32_t>(since::kMarkerFile);
}

bool allows_marker_file(const Survey& survey) {
  bool has_version = false, do_all_answer = true;
  for (const PeerAnswer& one : survey) {
    if (predates_marker_file(one) || one.answer.downgrade_to() != 0) return false;
    has_version |= one.answer.cluster_version() >= static_cast<uint32_t>(since::kMarkerFile);
    do_all_answer &= one.status.is_ok();
  }
  return has_version || do_all_answer;
}

}  // namespace rallypoint::server
