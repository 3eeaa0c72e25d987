#include "server/lifecycle/founding/self_check.h"

#include <algorithm>

#include "raft/base/cluster_id.h"
#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "server/common/protocol/api.h"
#include "server/coordination/cluster_info.h"

namespace rallypoint::server {
namespace {

/// A peer's name may lead to an address that a member of an unrelated cluster has got since.
bool is_rival(const pb::ClusterAnswer& own, const pb::ClusterAnswer& other) {
  if (other.cluster_id() == own.cluster_id() || !has_data(other)) return false;
  const auto is_shared = [&](const pb::ClusterInfo::Member& theirs) {
    return std::ranges::any_of(own.info().members(), [&](const pb::ClusterInfo::Member& ours) {
      return share_a_url(ours.peer_urls(), theirs.peer_urls());
    });
  };
  const auto is_ancestor = [&](uint64_t id) { return id == own.cluster_id() || is_successor_of(own, id); };
  // Members that were meant to be one cluster may have started alone.
  return own.info().members_size() == 1 || is_ancestor(other.cluster_id()) ||
         std::ranges::any_of(other.info().predecessors(), is_ancestor) ||
         std::ranges::any_of(other.info().members(), is_shared);
}

std::string cluster_in_words(const pb::ClusterAnswer& answer) {
  return "cluster " + id_text(answer.cluster_id()) + " (" + members_in_words(answer.info().members()) + ")";
}

/// The members of both clusters say the same.
std::string rival_advice(const pb::ClusterAnswer& own, const pb::ClusterAnswer& rival) {
  const bool is_first = is_successor_of(rival, own.cluster_id()) ||
                        (!is_successor_of(own, rival.cluster_id()) && own.cluster_id() < rival.cluster_id());
  const pb::ClusterAnswer& first = is_first ? own : rival;
  const pb::ClusterAnswer& second = is_first ? rival : own;
  return std::string(kRivalAdvice) + cluster_in_words(first) + " and " +
         (is_successor_of(second, first.cluster_id()) ? "its recovered successor, " : "") +
         cluster_in_words(second) +
         ". Choose the one to give up, and run its command on each of its members, with their --data-dir: " +
         retire_command(first.cluster_id()) + " or " + retire_command(second.cluster_id());
}

Advice advice_with_leader(const pb::ClusterAnswer& own, const Survey& survey) {
  std::string text;
  for (const PeerAnswer& one : survey) {
    if (!is_rival(own, one.answer) || RALLY_SERVER_BUG(kRivalUnreported)) continue;
    if (one.answer.leader() != 0) return {rival_advice(own, one.answer), Reason::kRivalCluster};
    // The survivors of a recovery yield by themselves.
    if (is_successor_of(own, one.answer.cluster_id()) && contains_log_of(own.info(), one.answer)) continue;
    text = "another cluster answers at " + one.url +
           ", and takes writes if it gets a leader; to give it up, run " +
           retire_command(one.answer.cluster_id()) + " on its members";
  }
  return {text};
}

std::string replacement_in_words(const pb::ClusterAnswer& own, const pb::ClusterAnswer& successor) {
  const std::string text = "cluster " + id_text(own.cluster_id()) +
                           " had lost its quorum, and 'rallypoint recover' has replaced it with cluster " +
                           id_text(successor.cluster_id()) + ", as " + describe(successor.self()) +
                           " reports. ";
  const std::string other_way = ". To go on with the old cluster instead, run 'rallypoint revive'";
  if (contains_log_of(successor.info(), own))
    return text + "This member keeps its data, and joins the new cluster when that has a leader" + other_way;
  return text +
         "This member may have writes that the new cluster lacks, so it keeps its data. To join the new " +
         "cluster, run " + retire_command(own.cluster_id()) + other_way;
}

Advice advice_without_leader(const pb::ClusterAnswer& own, const Remains& remains) {
  if (Advice advice = remains.advice(); own.stage() != pb::ClusterAnswer::FOUNDING ||
                                        !remains.survivors.empty() ||
                                        advice.reason == Reason::kPeerCertificateOutOfDate)
    return advice;
  if (remains.silent().empty()) return {};
  return {std::string(kNoLeaderAdvice) + "the first election needs all founders; no answer from " +
              list_in_words(remains.silent()),
          Reason::kAwaitsLeader};
}

/// A member with a leader asks rarely, so its word that another one runs would soon be outdated.
std::vector<std::string> reports_of(const pb::ClusterAnswer& own, const Remains& remains) {
  std::vector<std::string> reports;
  for (const SeenMember& one : remains.members)
    if (own.leader() == 0 || !one.is_survivor()) reports.push_back(to_report(one));
  return reports;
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
  return !names_in_state(remains.members, SeenMember::State::kInOtherCluster).empty() ||
         ((own.stage() == pb::ClusterAnswer::JOINING || is_left) && remains.silent().empty());
}

bool has_nothing_to_defend(const pb::ClusterAnswer& own) {
  const pb::ClusterInfo& info = own.info();
  return own.is_unused() && info.members_size() == 1 && info.removed().empty() &&
         info.restored_hash().empty() && info.predecessors().empty() && own.first_membership().empty();
}

bool claims_member(const pb::ClusterAnswer& other, const pb::ClusterAnswer& own) {
  const auto is_it = [&](const pb::ClusterInfo::Member& listed) {
    return listed.id() != other.self().id() && share_a_url(listed.peer_urls(), own.self().peer_urls());
  };
  return has_data(other) && other.cluster_id() != own.cluster_id() &&
         std::ranges::count(own.kept_beside(), other.cluster_id()) == 0 &&
         std::ranges::any_of(other.info().members(), is_it);
}

bool awaits_member_for_import(const pb::ClusterAnswer& other, const pb::ClusterAnswer& own) {
  return other.plan().has_etcd() &&
         std::ranges::any_of(other.plan().founders(), [&](const pb::ClusterInfo::Member& founder) {
           return share_a_url(founder.peer_urls(), own.self().peer_urls());
         });
}

}  // namespace

Finding check_self(const pb::ClusterAnswer& own, bool has_seen_leader, const Survey& survey) {
  using Kind = Finding::Kind;
  // A cluster of one may be copied, for example for a test. The copy disturbs nobody.
  const PeerAnswer* other = find_process_in_place_of(own.self(), own.process(), survey);
  if (other != nullptr && own.info().members_size() > 1 && !RALLY_SERVER_BUG(kCloneGoesOn))
    return {Kind::kClone,
            "another process runs at " + other->url + ", the peer URL of member " + describe(own.self())};
  for (const PeerAnswer& one : survey)
    if (one.answer.cluster_id() == own.cluster_id() &&
        was_removed(one.answer.info(), NodeId(own.self().id())))
      return {Kind::kRemoved,
              (one.answer.has_self() ? describe(one.answer.self()) : one.url) + " reported the removal"};
  for (const PeerAnswer& one : survey)
    if (has_nothing_to_defend(own) && claims_member(one.answer, own))
      return {Kind::kClaimed,
              "this member has founded an empty cluster, but " + cluster_in_words(one.answer) +
                  " lists it, so it has probably lost its data. It stops serving, and joins that cluster "
                  "when it has a leader. To go on with the empty cluster instead, run 'rallypoint revive'",
              &one.answer};
  for (const PeerAnswer& one : survey)
    if (has_nothing_to_defend(own) && awaits_member_for_import(one.answer, own))
      return {Kind::kPremature, "this member gives up its empty cluster, because " +
                                    describe(one.answer.self()) +
                                    " has data of etcd and lists it as a founder"};

  Survey with_self = {{{}, Status::ok(), own}};
  with_self.insert(with_self.end(), survey.begin(), survey.end());
  const Remains remains = find_remains(own, with_self);
  const bool serves = (own.leader() != 0 || remains.has_leader) && !RALLY_SERVER_BUG(kServingClusterYields);
  Finding finding{.reports = reports_of(own, remains)};
  for (const pb::ClusterInfo::Member& member : remains.moved)
    finding.moved_urls.insert(finding.moved_urls.end(), member.peer_urls().begin(), member.peer_urls().end());
  for (const PeerAnswer& one : survey) {
    const pb::ClusterAnswer& successor = one.answer;
    if (!is_successor_of(successor, own.cluster_id()) || RALLY_SERVER_BUG(kOldClusterRevives)) continue;
    if (is_kept_beside(own.cluster_id(), successor.cluster_id(), with_self) ||
        (serves && remains.has_quorum())) {
      finding.kept_beside.push_back(successor.cluster_id());
    } else if (!serves) {
      finding.text = replacement_in_words(own, successor);
      if (!has_seen_leader || (!remains.has_quorum() && contains_log_of(successor.info(), own)) ||
          RALLY_SERVER_BUG(kServingClusterYields))
        return {Kind::kSuperseded, finding.text, &successor};
      finding.text.insert(0, kNoLeaderAdvice);
      finding.reason = Reason::kAwaitsLeader;
    }
  }
  if (own.info().members_size() > 1 && is_orphaned(own, remains, survey))
    return {Kind::kOrphaned, "no peer has the data of cluster " + id_text(own.cluster_id())};
  if (!finding.text.empty()) return finding;
  Advice advice = own.leader() != 0 ? advice_with_leader(own, survey) : advice_without_leader(own, remains);
  finding.text = std::move(advice.text);
  finding.reason = advice.reason;
  return finding;
}

}  // namespace rallypoint::server
