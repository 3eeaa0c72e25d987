#include "server/startup/enrollment.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "raft/base/cluster_id.h"
#include "raft/base/server_bug.h"
#include "raft/base/url_text.h"
#include "server/coordination/cluster_info.h"

namespace rallypoint::server {
namespace {

using Answer = pb::ClusterAnswer;
using Decision = Enrollment::Decision;

/// The oldest caller is forgotten.
constexpr size_t kCallersMax = 16;
/// A script may start a member just before it adds it. A follower's list may also be a moment behind.
constexpr Duration kWaitForAddition = Duration::seconds(5);
constexpr Duration kWaitForNewerList = Duration::seconds(1);
/// Members dial a peer that is down once a second. If there may be members besides the founders, these get
/// the time to do so.
constexpr Duration kWaitForCallers = Duration::seconds(2);

Decision waiting(std::string text) {
  return {Decision::Kind::kWait, std::move(text)};
}

Decision refusing(std::string text) {
  return {Decision::Kind::kRefuse, std::move(text)};
}

std::string urls_in_words(const pb::ClusterInfo::Member& member) {
  std::string text;
  for (const std::string& url : member.peer_urls()) text.append(text.empty() ? "" : ",").append(url);
  return text;
}

template <class Members>
std::string members_in_words(const Members& members) {
  std::string text;
  for (const auto& member : members)
    text.append(text.empty() ? "" : " ").append(member.name().empty() ? "" : member.name() + "=") +=
        urls_in_words(member);
  return text;
}

/// All vote, and the first election binds their directories.
raft::Membership unbound_voters(pb::ClusterInfo info) {
  std::sort(info.mutable_members()->begin(), info.mutable_members()->end(),
            [](const auto& a, const auto& b) { return a.id() < b.id(); });
  raft::Membership membership;
  for (const auto& member : info.members()) raft::put_in(membership.voters, {NodeId(member.id()), {}});
  membership.context = encode(info);
  return membership;
}

/// The best answer from each cluster that has data, except for those that `recover` has replaced.
std::vector<const Answer*> clusters_in(const Survey& survey) {
  const auto rank = [](const Answer& answer) {
    const bool leads = answer.leader() != 0 && answer.leader() == answer.self().id();
    return std::tuple(leads, answer.leader() != 0 || answer.stage() == Answer::OLDER_RELEASE,
                      answer.applied());
  };
  std::map<uint64_t, const Answer*> best;
  for (const PeerAnswer& one : survey) {
    if (!has_data(one.answer)) continue;
    const Answer*& known = best[one.answer.cluster_id()];
    if (known == nullptr || rank(*known) < rank(one.answer)) known = &one.answer;
  }
  std::vector<const Answer*> clusters;
  for (const auto& cluster : best)
    if (std::ranges::none_of(survey,
                             [&](const auto& one) { return is_successor_of(one.answer, cluster.first); }))
      clusters.push_back(cluster.second);
  return clusters;
}

}  // namespace

NodeId member_id_of(const pb::ClusterInfo::Member& member, const std::string& token) {
  const std::set<std::string> urls(member.peer_urls().begin(), member.peer_urls().end());
  std::string text = "member " + token;
  for (const std::string& url : urls) text.append(" ").append(url);
  return NodeId(hash_of(text));
}

pb::ClusterInfo::Member listed_as(const std::string& name, const std::vector<Url>& urls) {
  pb::ClusterInfo::Member member;
  member.set_name(name);
  for (const Url& url : urls) member.add_peer_urls(url.to_string());
  return member;
}

Enrollment::Enrollment(const Options& options, Inputs inputs, Instant now)
    : options_(options),
      inputs_(std::move(inputs)),
      began_(now),
      self_(listed_as(options.name, options.initial_advertise_peer_urls)),
      token_(options.initial_cluster_token) {
  if (inputs_.way_back) known_ = inputs_.way_back->info();
  if (options.initial_cluster.size() <= 1 && !options.join.empty()) {
    for (const Url& url : options.join) listed_.push_back(listed_as("", {url}));
    return;
  }
  for (const InitialMember& member : options.initial_cluster)
    listed_.push_back(listed_as(member.name, member.peer_urls));
  // etcd's guide gives the list to the restore, and not to the start. Only the default URL gives way to the
  // start's.
  const auto is_given = [](const Listed& one) { return one.peer_urls(0) != "http://localhost:2380"; };
  if (inputs_.restored && listed_.size() == 1 &&
      std::ranges::any_of(inputs_.restored->founders(), is_given)) {
    listed_.assign(inputs_.restored->founders().begin(), inputs_.restored->founders().end());
    token_ = inputs_.restored->token();
    if (listed_.size() == 1) listed_[0].set_name(options.name);
  }
  if (const auto own = std::ranges::find(listed_, options.name, &Listed::name); own != listed_.end())
    self_ = *own;
  if (inputs_.restored && RALLY_SERVER_BUG(kRestoredFoundsAlone)) listed_ = {self_};
}

void Enrollment::add_caller(const std::string& url) {
  was_called_ = true;
  if (std::ranges::count(callers_, url) != 0) return;
  if (callers_.size() == kCallersMax) callers_.pop_front();
  callers_.push_back(url);
}

std::vector<std::string> Enrollment::urls_to_ask() const {
  std::set<std::string> urls(callers_.begin(), callers_.end());
  const auto add = [&](const Listed& member) {
    urls.insert(member.peer_urls().begin(), member.peer_urls().end());
  };
  for (const Url& url : options_.join) urls.insert(url.to_string());
  std::ranges::for_each(known_.members(), add);
  for (const Listed& member : listed_)
    if (member.name() != self_.name()) add(member);
  if (!urls.empty()) add(self_);
  return {urls.begin(), urls.end()};
}

Enrollment::List Enrollment::founders() const {
  const bool is_size_unknown = wanted_ == 0 && !options_.wanted_size_file.empty();
  const bool only_joins =
      is_size_unknown || (listed_.front().name().empty() && wanted_ == 0 && !inputs_.restored);
  const size_t count = only_joins     ? 0
                       : wanted_ == 0 ? listed_.size()
                                      : std::min<size_t>(wanted_, listed_.size());
  return {listed_.begin(), listed_.begin() + static_cast<ptrdiff_t>(count)};
}

std::optional<size_t> Enrollment::own_place(const List& list) const {
  for (size_t i = 0; i < list.size(); ++i) {
    const Listed& one = list[i];
    if (one.name().empty()
            ? one.peer_urls(0) == reached_self_at_ || share_a_url(one.peer_urls(), self_.peer_urls())
            : one.name() == self_.name())
      return i;
  }
  return std::nullopt;
}

/// Two names are looked up only for one member, because DNS may give a member's old address to another.
bool Enrollment::is_same_member(const Listed& a, const Listed& b) const {
  if (share_a_url(a.peer_urls(), b.peer_urls())) return true;
  const bool has_same_name = !a.name().empty() && a.name() == b.name();
  for (const std::string& url : a.peer_urls())
    for (const std::string& other : b.peer_urls())
      if ((has_same_name || url_text::is_numeric(url) != url_text::is_numeric(other)) &&
          inputs_.same_port(url, other))
        return true;
  return false;
}

const pb::ClusterInfo::Member* Enrollment::find_self(const pb::ClusterInfo& info) const {
  const Listed* found = nullptr;
  for (const Listed& member : info.members())
    if (share_a_url(member.peer_urls(), self_.peer_urls())) found = &member;
  for (const Listed& member : info.members())
    if (found == nullptr && is_same_member(member, self_)) found = &member;
  return found;
}

bool Enrollment::may_found_empty() const {
  return may_found_anew() && options_.restore_from.empty();
}

bool Enrollment::may_found_anew() const {
  return options_.initial_cluster_is_new && !inputs_.way_back && !inputs_.restored && !is_cluster_possible_;
}

pb::ClusterAnswer::Plan Enrollment::plan() const {
  Answer::Plan plan;
  for (const Listed& founder : founders()) *plan.add_founders() = founder;
  plan.set_founds_empty(may_found_empty());
  if (may_found_anew() && !may_found_empty())
    plan.set_backup(has_backup_ ? Answer::Plan::EXISTING_FILE : Answer::Plan::MISSING_FILE);
  if (inputs_.restored) plan.set_restored(inputs_.restored->hash());
  return plan;
}

std::optional<Decision> Enrollment::expected_founding() const {
  const List list = founders();
  if (list.size() < 2 || list.front().name().empty() || !own_place(list) || !may_found_empty())
    return std::nullopt;
  pb::ClusterInfo info;
  for (const Listed& founder : list) {
    *info.add_members() = founder;
    info.mutable_members()->rbegin()->set_id(member_id_of(founder, token_).value());
  }
  return Decision{
      Decision::Kind::kFound, {}, 0, member_id_of(self_, token_), unbound_voters(std::move(info))};
}

void Enrollment::learn(const Survey& survey, Instant now) {
  for (const PeerAnswer& one : survey) {
    const bool is_listed =
        std::ranges::any_of(listed_, [&](const Listed& any) { return any.peer_urls(0) == one.url; });
    if (is_listed && one.status.is_ok() && one.answer.process() == inputs_.process)
      reached_self_at_ = one.url;
  }
  if (inputs_.restored) return;  // Its cluster is a new one, whatever still runs.
  const Answer* newest = nullptr;
  for (const PeerAnswer& one : survey) {
    // A founder that has voted may have missed that the others have used the cluster's id.
    const bool has_voted = one.answer.stage() == Answer::FOUNDING && one.answer.progress().last_term() != 0;
    const bool knows_cluster = has_data(one.answer) || one.answer.stage() == Answer::JOINING || has_voted;
    if (knows_cluster && (newest == nullptr || newest->applied() < one.answer.applied()))
      newest = &one.answer;
  }
  if (newest != nullptr) known_ = newest->info();
  is_cluster_possible_ =
      newest != nullptr || std::ranges::any_of(known_.members(), [&](const Listed& member) {
        return answer_of(member, survey) == nullptr && !is_same_member(member, self_);
      });
  // A caller runs in some cluster, even if it cannot be asked.
  if (std::exchange(was_called_, false)) called_at_ = now;
  const auto is_silent = [&](const PeerAnswer& one) {
    return !one.status.is_ok() && std::ranges::count(callers_, one.url) != 0 && !is_claimed(one.url, survey);
  };
  if (called_at_ && now - *called_at_ < kWaitForCallers)
    is_cluster_possible_ |= std::ranges::any_of(survey, is_silent);
}

Decision Enrollment::decide(const Survey& survey, Instant now) {
  if (const PeerAnswer* other = find_process_in_place_of(self_, inputs_.process, survey))
    return refusing("the member " + describe(other->answer.self()) + " runs at " + other->url +
                    ", which is this member's peer URL; give this one its own --listen-peer-urls and "
                    "--initial-advertise-peer-urls");
  learn(survey, now);
  const std::vector<const Answer*> clusters = clusters_in(survey);
  if (!inputs_.restored && !clusters.empty()) return join(clusters, survey, now);
  unlisted_since_.reset();
  if (std::optional<Decision> followed = follow_founder(survey)) return std::move(*followed);
  if (!is_founder() || !(inputs_.restored || may_found_anew())) return wait_for_cluster(survey, now);
  return found(survey, now);
}

// ---- Joining

Decision Enrollment::join(const std::vector<const Answer*>& clusters, const Survey& survey, Instant now) {
  std::vector<const Answer*> left = clusters;
  const auto prefer = [&](const auto& is_better) {
    if (std::ranges::any_of(left, is_better)) std::erase_if(left, std::not_fn(is_better));
  };
  prefer([&](const Answer* one) {
    return inputs_.way_back && one->cluster_id() == inputs_.way_back->cluster_id();
  });
  if (left.size() > 1) {
    std::vector<std::string> texts;
    texts.reserve(left.size());
    for (const Answer* one : left)
      texts.push_back("cluster " + id_text(one->cluster_id()) + " has " +
                      members_in_words(one->info().members()));
    return waiting("the peers are in different clusters: " + list_in_words(texts) +
                   "; name only members of the one that this member belongs to, or stop the others");
  }
  const Answer& cluster = *left.front();
  if (cluster.leader() == 0 && cluster.stage() != Answer::OLDER_RELEASE) {
    Survey with_self = survey;
    with_self.push_back({self_.peer_urls(0), Status::ok(), {}});
    return waiting("this member has no data, and joins cluster " + id_text(cluster.cluster_id()) +
                   " when that has a leader; " + find_remains(cluster, with_self).advice());
  }
  const Listed* listed = find_self(cluster.info());
  if (listed == nullptr || (inputs_.way_back && was_removed(inputs_.way_back->info(), NodeId(listed->id())) &&
                            (cluster.leader() == 0 || cluster.leader() != cluster.self().id())))
    return stay_outside(cluster, now);
  raft::Membership membership;
  membership.context = encode(cluster.info());
  return {Decision::Kind::kJoin, {}, cluster.cluster_id(), NodeId(listed->id()), std::move(membership)};
}

Decision Enrollment::stay_outside(const Answer& cluster, Instant now) {
  const bool is_leader = cluster.leader() == cluster.self().id() && cluster.leader() != 0;
  if (options_.asks_to_join()) {
    const std::string prefix = "this member asks to join cluster " + id_text(cluster.cluster_id());
    for (const Answer::Refusal& refusal : cluster.refusals())
      if (refusal.process() == inputs_.process) return waiting(prefix + ", but " + refusal.text());
    if (is_leader) return waiting(prefix + ", and waits for its leader " + describe(cluster.self()));
    return waiting(prefix + ", but its leader does not answer or runs an older release; its members are " +
                   members_in_words(cluster.info().members()));
  }
  const std::string members = "the cluster has " + std::to_string(cluster.info().members_size()) +
                              " members: " + members_in_words(cluster.info().members());
  std::string text = "error validating peerURLs: no member has this node's peer URLs " +
                     urls_in_words(self_) +
                     ", add it first (member add, POST /v2/members), or start it with --join; " + members;
  if (inputs_.way_back && !inputs_.way_back->reason().empty())
    text = inputs_.way_back->reason();
  else if (options_.initial_cluster_is_new)
    text =
        "the others of --initial-cluster are in a cluster that does not count this node in: it was removed, "
        "or "
        "never added. Add it (member add), or start it with --join; " +
        members;
  if (!unlisted_since_) unlisted_since_ = now;
  const Duration patience = !options_.initial_cluster_is_new ? kWaitForAddition
                            : is_leader                      ? Duration()
                                                             : kWaitForNewerList;
  return now - *unlisted_since_ < patience ? waiting(std::move(text)) : refusing(std::move(text));
}

Decision Enrollment::wait_for_cluster(const Survey& survey, Instant now) const {
  if (inputs_.way_back && !inputs_.way_back->reason().empty() && !options_.asks_to_join() &&
      options_.initial_cluster_is_new)
    return waited(now) < kWaitForNewerList ? waiting(inputs_.way_back->reason())
                                           : refusing(inputs_.way_back->reason());
  if (urls_to_ask().empty() && !inputs_.restored) {
    std::string text =
        "cannot fetch cluster info from peer urls: --initial-cluster names nobody but this node; list "
        "the other members too, or give --join";
    return waited(now) < kWaitForAddition ? waiting(std::move(text)) : refusing(std::move(text));
  }
  if (inputs_.restored)
    return waiting("this directory was restored, but this member is not among the founders " +
                   members_in_words(founders()) + "; correct --name and --initial-cluster, or empty " +
                   options_.data_dir + " to join them");
  std::vector<std::string> errors;
  std::vector<std::string> without_cluster;
  for (const PeerAnswer& one : survey) {
    if (std::ranges::count(self_.peer_urls(), one.url) != 0 || one.answer.process() == inputs_.process)
      continue;
    (one.status.is_ok() ? without_cluster : errors)
        .push_back(one.status.is_ok() ? one.url : one.status.message());
  }
  std::string text = "this member waits for a running cluster that it can join";
  if (!errors.empty()) text += "; cannot fetch cluster info from peer urls: " + list_in_words(errors);
  if (without_cluster.empty()) return waiting(std::move(text));
  text += "; the members at " + list_in_words(without_cluster) +
          " have not founded their cluster yet, or have no data";
  if (inputs_.way_back) return waiting(text + ". To found a new cluster, empty " + options_.data_dir);
  if (!options_.initial_cluster_is_new)
    return waiting(text + ". To found one, give --initial-cluster-state new");
  if (founders().empty())
    return waiting(text + ". To found one, give --wanted-size-file or --initial-cluster");
  return waiting(is_cluster_possible_ ? text + ". If the others are gone for good, restart this member"
                                      : text);
}

// ---- Founding

/// Older releases take this id at once, without asking for agreement.
uint64_t Enrollment::id_by_older_releases() const {
  std::set<uint64_t> ids;
  for (const Listed& member : listed_) ids.insert(member_id_of(member, token_).value());
  std::string text = "cluster " + token_;
  for (const uint64_t id : ids) text.append(" ").append(id_text(id));
  return hash_of(text);
}

std::optional<Decision> Enrollment::follow_founder(const Survey& survey) const {
  for (const PeerAnswer& one : survey) {
    const Answer& answer = one.answer;
    if (inputs_.restored) {
      auto first = raft::decode_membership(Bytes::copy_of(answer.first_membership()));
      const pb::ClusterInfo info = first.is_ok() ? cluster_info_of(*first) : pb::ClusterInfo();
      const Listed* listed = find_self(info);
      const raft::Member* voter =
          listed == nullptr ? nullptr : raft::find_in(first->voters, NodeId(listed->id()));
      if (voter != nullptr && voter->directory == inputs_.directory)
        return Decision{Decision::Kind::kFound, {}, answer.cluster_id(), voter->id, std::move(*first),
                        answer.token_secret()};
      continue;
    }
    const bool is_founding = answer.stage() == Answer::FOUNDING
                                 ? answer.token() == hash_of(token_)
                                 : one.status.is_ok() && answer.stage() == Answer::OLDER_RELEASE &&
                                       answer.cluster_id() == id_by_older_releases();
    // If the answer is old, no harm is done: the first election needs all founders, and only happens once.
    if (const Listed* listed = is_founding && may_found_empty() ? find_self(answer.info()) : nullptr)
      return Decision{Decision::Kind::kFound,
                      {},
                      answer.cluster_id(),
                      NodeId(listed->id()),
                      unbound_voters(answer.info())};
  }
  return std::nullopt;
}

std::string Enrollment::objection_of(const Listed& founder, const Answer& answer,
                                     const List& founders) const {
  const std::string name = describe(founder);
  if (answer.stage() != Answer::WAITING && inputs_.restored)
    return name + " is a member of cluster " + id_text(answer.cluster_id()) +
           "; stop it and restore the same file there, or empty " + options_.data_dir +
           " to join that cluster";
  if (answer.stage() != Answer::WAITING)
    return name + " founds a cluster with another --initial-cluster or --initial-cluster-token";
  if (!founder.name().empty() && founder.name() != answer.self().name())
    return "the member at " + founder.peer_urls(0) + " is named " + answer.self().name() + ", not " + name;
  const auto& theirs = answer.plan().founders();
  const auto is_theirs = [&](const Listed& one) {
    return std::ranges::any_of(
               theirs, [&](const Listed& any) { return share_a_url(any.peer_urls(), one.peer_urls()); }) ||
           std::ranges::any_of(theirs, [&](const Listed& any) { return is_same_member(any, one); });
  };
  if (static_cast<size_t>(theirs.size()) != founders.size() || !std::ranges::all_of(founders, is_theirs))
    return name + " would found the cluster with other members (" + members_in_words(theirs) +
           "); give all the same list and wanted size";
  if (inputs_.restored) {
    if (RALLY_SERVER_BUG(kRestoredHashesIgnored)) return "";
    const bool differs =
        !answer.plan().restored().empty() && answer.plan().restored() != inputs_.restored->hash();
    return differs ? name + " has restored another backup; restore one file with equal options" : "";
  }
  if (!answer.plan().restored().empty())
    return name + " has restored a backup, so this member joins when that one leads";
  if (answer.token() != hash_of(token_)) return name + " has another --initial-cluster-token";
  const Answer::Plan::Backup own = plan().backup();
  const Answer::Plan::Backup other = answer.plan().backup();
  if (other > own || (other == own && own != Answer::Plan::NO_BACKUP && answer.self().name() < self_.name()))
    return name + " has --restore-from, so this member joins when that one has restored its backup";
  const bool agrees = answer.plan().founds_empty() || other != Answer::Plan::NO_BACKUP;
  return agrees ? "" : name + " only joins a running cluster; its /readyz says why";
}

Decision Enrollment::found(const Survey& survey, Instant now) const {
  const List list = founders();
  if (list.size() == 1 && wanted_ > 1)
    return waiting(
        "the wanted size is " + std::to_string(wanted_) +
        ", so this member does not found a cluster alone; name the first members in --join, or begin "
        "with the size 1");
  const size_t own = *own_place(list);
  // The founders as they describe themselves, with the directories of those that have restored data.
  std::map<std::string, std::pair<Listed, DirectoryId>> agreed;
  agreed[self_.name()] = {self_, inputs_.restored ? inputs_.directory : DirectoryId()};
  std::vector<std::string> missing;
  for (size_t i = 0; i < list.size(); ++i) {
    if (i == own) continue;
    const Answer* answer = answer_of(list[i], survey);
    if (answer == nullptr) {
      missing.push_back(describe(list[i]) + " (" + errors_in(survey, list[i]) + ")");
      continue;
    }
    if (const std::string objection = objection_of(list[i], *answer, list); !objection.empty())
      return waiting("the first start waits, because " + objection);
    const DirectoryId directory(answer->plan().restored().empty() ? 0 : answer->directory());
    if (!agreed.try_emplace(answer->self().name(), answer->self(), directory).second)
      return waiting("the first start waits, because two founders are named " + answer->self().name() +
                     "; give each its own --name");
  }
  const std::string prefix = list.front().name().empty()
                                 ? "the first start waits until all founders of --join run"
                                 : "the first start waits until all members of --initial-cluster run";
  if (!missing.empty() && !RALLY_SERVER_BUG(kFoundsWithoutPeers))
    return waiting(prefix + ", or one answers that has the data; no answer from " + list_in_words(missing));
  // The option stays while the cluster grows, so there may be members that the other options do not name.
  const bool restores = !inputs_.restored && !may_found_empty();
  if (!inputs_.restored && (restores || list.size() < std::max<size_t>(wanted_, listed_.size())) &&
      waited(now) < kWaitForCallers)
    return waiting("the first start waits a moment for members of an earlier cluster");
  if (restores) return {Decision::Kind::kRestore};
  const auto decides = [&](const auto& one) { return !inputs_.restored || !one.second.second.is_zero(); };
  if (const std::string& first = std::ranges::find_if(agreed, decides)->first; first != self_.name())
    return waiting(prefix + " and reach each other; " + first + " has not confirmed that yet");

  pb::ClusterInfo info;
  for (const auto& [name, founder] : agreed) {
    Listed& member = *info.add_members() = founder.first;
    member.set_id(member_id_of(member, token_).value());
  }
  raft::Membership membership = unbound_voters(std::move(info));
  for (const auto& [name, founder] : agreed) {
    if (!inputs_.restored) break;
    const NodeId id = member_id_of(founder.first, token_);
    raft::drop_from(membership.voters, id);
    raft::put_in(founder.second.is_zero() ? membership.learners : membership.voters, {id, founder.second});
    if (founder.second.is_zero()) membership.returning.push_back(id);
  }
  const uint64_t cluster_id = RALLY_SERVER_BUG(kIdFromOptions) ? id_by_older_releases() : inputs_.drawn_id;
  return {Decision::Kind::kFound, {}, cluster_id, member_id_of(self_, token_), std::move(membership)};
}

}  // namespace rallypoint::server
