#include "server/startup/self_check.h"

#include <algorithm>

#include "raft/base/cluster_id.h"
#include "raft/base/server_bug.h"
#include "server/coordination/cluster_info.h"
#include "server/startup/certificate_advice.h"

namespace rallypoint::server {
namespace {

/// Whoever gives a new cluster a token of its own means to found one, also at the address of an old member.
bool is_former_peer(const pb::ClusterAnswer& own, const pb::ClusterAnswer& other) {
  if (other.cluster_id() == own.cluster_id() || !has_data(other)) return false;
  return std::ranges::any_of(other.info().members(), [&](const pb::ClusterInfo::Member& member) {
    return member.id() == own.self().id() ||
           (other.token() == own.token() && share_a_url(member.peer_urls(), own.self().peer_urls()));
  });
}

bool is_orphaned(const pb::ClusterAnswer& own, const Remains& remains, const Survey& survey) {
  const auto has_our_data = [&](const PeerAnswer& one) {
    return one.answer.cluster_id() == own.cluster_id() && has_data(one.answer);
  };
  if (own.progress().last_index() != 0 || std::ranges::any_of(survey, has_our_data)) return false;
  // All founders had their identity when this one voted. One that has lost it does not take it again.
  const auto stays_away = [&](const pb::ClusterInfo::Member& founder) {
    const pb::ClusterAnswer* answer = answer_of(founder, survey);
    return answer != nullptr && answer->stage() == pb::ClusterAnswer::WAITING &&
           !answer->plan().founds_empty();
  };
  const bool is_left =
      own.progress().last_term() != 0 && std::ranges::any_of(own.info().members(), stays_away);
  return !remains.in_other_cluster.empty() ||
         ((own.stage() == pb::ClusterAnswer::JOINING || is_left) && remains.silent.empty());
}

}  // namespace

Finding check_self(const pb::ClusterAnswer& own, bool founded_alone, const Survey& survey) {
  using Kind = Finding::Kind;
  // A cluster of one may be copied, for example for a test. The copy disturbs nobody.
  const PeerAnswer* other = find_process_in_place_of(own.self(), own.process(), survey);
  if (other != nullptr && own.info().members_size() > 1 && !RALLY_SERVER_BUG(kCloneGoesOn))
    return {Kind::kClone,
            "another process runs at " + other->url + ", the peer URL of member " + describe(own.self())};
  for (const PeerAnswer& one : survey) {
    const pb::ClusterAnswer& answer = one.answer;
    const std::string who = answer.has_self() ? describe(answer.self()) : one.url;
    if (is_successor_of(answer, own.cluster_id()) && !RALLY_SERVER_BUG(kOldClusterRevives))
      return {Kind::kSuperseded,
              "cluster " + id_text(own.cluster_id()) +
                  " had lost its quorum, and 'rallypoint recover' has replaced " + "it with cluster " +
                  id_text(answer.cluster_id()) + ", as " + who + " reports",
              answer.info()};
    if (answer.cluster_id() == own.cluster_id() && was_removed(answer.info(), NodeId(own.self().id())))
      return {Kind::kRemoved, who + " reported the removal"};
    if (founded_alone && is_former_peer(own, answer))
      return {Kind::kFoundedTwice, who + " at " + one.url + " is in cluster " + id_text(answer.cluster_id())};
  }

  Survey with_self = {{own.self().peer_urls().empty() ? "" : own.self().peer_urls(0), Status::ok(), own}};
  with_self.insert(with_self.end(), survey.begin(), survey.end());
  const Remains remains = find_remains(own, with_self);
  if (own.info().members_size() > 1 && is_orphaned(own, remains, survey))
    return {Kind::kOrphaned, "no peer has the data of cluster " + id_text(own.cluster_id())};
  if (std::string text = certificate_advice(survey); own.leader() == 0 && !text.empty())
    return {Kind::kNone, std::move(text)};
  if (own.leader() == 0 && own.stage() == pb::ClusterAnswer::FOUNDING && remains.survivors.empty()) {
    const std::string text =
        std::string(kNoLeaderAdvice) + "the first election needs all founders; no answer from ";
    return {Kind::kNone, remains.silent.empty() ? "" : text + list_in_words(remains.silent)};
  }
  if (own.leader() == 0) return {Kind::kNone, remains.advice()};
  std::vector<std::string> others = remains.in_other_cluster;
  for (const PeerAnswer& one : survey)
    if (own.info().members_size() == 1 && has_data(one.answer) && one.answer.cluster_id() != own.cluster_id())
      others.push_back(one.url);
  if (others.empty()) return {};
  return {Kind::kNone,
          "another cluster answers in place of " + list_in_words(others) +
              ", and both may take writes. Choose one of the two; stop the members of the other, "
              "move their data directories away, and let them join"};
}

}  // namespace rallypoint::server
