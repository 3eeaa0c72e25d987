#include "server/startup/survey.h"

#include <algorithm>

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
  const auto end_of = [](const pb::ClusterAnswer& answer) {
    return std::pair(answer.progress().last_term(), answer.progress().last_index());
  };
  const pb::ClusterAnswer* newest = &known;
  for (const PeerAnswer& one : survey)
    if (one.answer.cluster_id() == known.cluster_id() && has_data(one.answer) &&
        end_of(*newest) < end_of(one.answer))
      newest = &one.answer;
  return *newest;
}

}  // namespace

bool has_data(const pb::ClusterAnswer& answer) {
  return answer.stage() == pb::ClusterAnswer::MEMBER ||
         (answer.stage() == pb::ClusterAnswer::OLDER_RELEASE && answer.applied() > 0);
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

std::string list_in_words(const std::vector<std::string>& names) {
  std::string text;
  for (size_t i = 0; i < names.size(); ++i)
    text.append(i == 0 ? "" : i + 1 == names.size() ? " and " : ", ").append(names[i]);
  return text;
}

Remains find_remains(const pb::ClusterAnswer& known, const Survey& survey) {
  const pb::ClusterAnswer& newest = newest_of(known, survey);
  Remains remains;
  remains.voters =
      static_cast<size_t>(newest.voters().empty() ? newest.info().members_size() : newest.voters_size());
  for (const pb::ClusterInfo::Member& member : newest.info().members()) {
    const auto voter = std::ranges::find(newest.voters(), member.id(), &pb::ClusterAnswer::Binding::member);
    const bool is_voter = newest.voters().empty() || voter != newest.voters().end();
    const pb::ClusterAnswer* answer = answer_of(member, survey);
    const bool is_other_member =
        answer != nullptr && answer->self().id() != 0 && answer->self().id() != member.id();
    if (answer != nullptr && answer->cluster_id() != 0 && answer->cluster_id() != known.cluster_id()) {
      remains.in_other_cluster.push_back(describe(member));
    } else if (answer == nullptr || is_other_member) {
      remains.silent.push_back(describe(member));
      if (is_voter) ++remains.silent_voters;
    } else if (!has_data(*answer)) {
      remains.without_data.push_back(describe(member));
    } else {
      const pb::ClusterAnswer::Progress& progress = answer->progress();
      const bool is_other_directory = voter != newest.voters().end() && answer->directory() != 0 &&
                                      voter->directory() != answer->directory();
      // Among equal logs a voter is the best, because the others have only a copy of a voter's log.
      const size_t place =
          is_voter && !is_other_directory ? remains.surviving_voters++ : remains.survivors.size();
      remains.survivors.insert(
          remains.survivors.begin() + static_cast<ptrdiff_t>(place),
          Remains::Survivor{
              member, {Term(progress.last_term()), Index(progress.last_index())}, progress.committed()});
      remains.has_leader |= answer->leader() != 0;
    }
  }
  std::ranges::stable_sort(remains.survivors, std::greater(), &Remains::Survivor::last);
  return remains;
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

std::string Remains::advice() const {
  std::string text = std::string(kNoLeaderAdvice) + std::to_string(surviving_voters) + " of " +
                     std::to_string(voters) + " voting members answer and have the data";
  if (!without_data.empty()) text += "; no data at " + list_in_words(without_data);
  if (!in_other_cluster.empty())
    text += "; another cluster answers in place of " + list_in_words(in_other_cluster);
  if (!silent.empty()) text += "; no answer from " + list_in_words(silent);
  if (has_quorum())
    return text + ". If no leader is elected soon, check the peer ports and the members' logs";
  const bool may_return = 2 * (surviving_voters + silent_voters) > voters;
  if (may_return) text += ". Start the members that do not answer";
  if (survivors.empty()) return text + (may_return ? "" : ". Restore a backup");
  return text + (may_return ? ". If their data is lost" : ". The quorum is lost") +
         ", run 'rallypoint recover' on " + describe(survivors.front().member);
}

}  // namespace rallypoint::server
