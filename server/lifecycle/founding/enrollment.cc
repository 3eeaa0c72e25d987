#include "server/lifecycle/founding/enrollment.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "raft/base/cluster_id.h"
#include "raft/base/server_bug.h"
#include "raft/base/url_text.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/founding/etcd_choice.h"

namespace rallypoint::server {
namespace {

using Decision = Enrollment::Decision;

/// The oldest caller is forgotten.
constexpr size_t kCallersMax = 16;
/// A script may start a member just before it adds it. A follower's list may also be a moment behind.
constexpr Duration kWaitForAddition = Duration::seconds(5);
constexpr Duration kWaitForNewerList = Duration::seconds(1);

std::string urls_in_words(const pb::ClusterInfo::Member& member) {
  std::string text;
  for (const std::string& url : member.peer_urls()) text.append(text.empty() ? "" : ",").append(url);
  return text;
}

/// The operator has given up the data of a member that was removed or retired.
bool holds_wanted_data(const pb::ClusterAnswer& answer) {
  return has_data(answer.held()) && answer.cause() != pb::WayBack::REMOVED &&
         answer.cause() != pb::WayBack::RETIRED;
}

/// The best answer from each cluster that has data, except for those that `recover` has replaced and that
/// have no leader.
std::vector<const pb::ClusterAnswer*> clusters_in(const Survey& survey) {
  const auto rank = [](const pb::ClusterAnswer& answer) {
    const bool leads = answer.leader() != 0 && answer.leader() == answer.self().id();
    return std::tuple(leads, answer.leader() != 0 || answer.stage() == pb::ClusterAnswer::OLDER_RELEASE,
                      answer.applied());
  };
  std::map<uint64_t, const pb::ClusterAnswer*> best;
  for (const PeerAnswer& one : survey) {
    if (!has_data(one.answer)) continue;
    const pb::ClusterAnswer*& known = best[one.answer.cluster_id()];
    if (known == nullptr || rank(*known) < rank(one.answer)) known = &one.answer;
  }
  std::vector<const pb::ClusterAnswer*> clusters;
  for (const auto& cluster : best)
    if (cluster.second->leader() != 0 || std::ranges::none_of(survey, [&](const auto& one) {
          return is_successor_of(one.answer, cluster.first);
        }))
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

Enrollment::Enrollment(const Options& options, Inputs inputs, Instant now)
    : options_(options),
      inputs_(std::move(inputs)),
      began_(now),
      self_(listed_as(options.name, options.initial_advertise_peer_urls)),
      token_(options.initial_cluster_token) {
  if (inputs_.way_back) known_ = inputs_.way_back->info();
  if (inputs_.etcd) add_hashes_for(etcd_offer_ = *inputs_.etcd);
  if (options.initial_cluster.size() <= 1 && !options.join.empty()) {
    for (const Url& url : options.join) listed_.push_back(listed_as("", {url}));
    return;
  }
  for (const InitialMember& member : options.initial_cluster)
    listed_.push_back(listed_as(member.name, member.peer_urls));
  // etcd's guide gives the list to the restore, and not to the start. Only the default URL gives way to the
  // start's.
  const auto is_given = [](const Listed& one) { return one.peer_urls(0) != kDefaultPeerUrl; };
  if (inputs_.restored && listed_.size() == 1 &&
      std::ranges::any_of(inputs_.restored->founders(), is_given)) {
    listed_.assign(inputs_.restored->founders().begin(), inputs_.restored->founders().end());
    token_ = inputs_.restored->token();
    if (listed_.size() == 1) listed_[0].set_name(options.name);
  }
  if (const auto own = std::ranges::find(listed_, options.name, &Listed::name); own != listed_.end())
    self_ = *own;
  if (inputs_.restored && RALLY_SERVER_BUG(kRestoredFoundsAlone)) listed_ = {self_};
  if (inputs_.restored) take_recorded_list(inputs_.restored->founders());
  if (inputs_.etcd) take_recorded_list(inputs_.etcd->voters());
  recorded_.applied = etcd_offer_.applied();
  // An import needs the data of a majority.
  recorded_.is_needed = inputs_.restored ? inputs_.restored->etcd_members().are_founders()
                                         : 2 * listed_.size() <= recorded_.members.size();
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
  std::ranges::for_each(offering_.info().members(), add);
  if (inputs_.hold) {
    std::ranges::for_each(inputs_.hold->data.info().members(), add);
    std::ranges::for_each(inputs_.hold->way.info().members(), add);
  }
  for (const Listed& member : listed_)
    if (member.name() != self_.name()) add(member);
  std::ranges::for_each(recorded_.members, add);
  if (!urls.empty()) add(self_);
  return {urls.begin(), urls.end()};
}

Enrollment::List Enrollment::founders() const {
  if (uses_recorded_list()) return recorded_.members;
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
  return may_found_anew() && options_.restore_from.empty() && evidence_.empty();
}

bool Enrollment::may_found_anew() const {
  const bool is_beside_etcd =
      inputs_.etcd || (!inputs_.lost_data_advice.empty() && options_.restore_from.empty());
  return options_.initial_cluster_is_new && !inputs_.way_back && !inputs_.restored && !is_cluster_possible_ &&
         !is_beside_etcd;
}

bool Enrollment::agrees_to_import() const {
  return !inputs_.way_back && !inputs_.restored && !is_cluster_possible_ && inputs_.lost_data_advice.empty();
}

pb::ClusterAnswer::Plan Enrollment::plan() const {
  pb::ClusterAnswer::Plan plan;
  for (const Listed& founder : founders()) *plan.add_founders() = founder;
  plan.set_founds_empty(may_found_empty());
  if (may_found_anew() && !may_found_empty())
    plan.set_backup(offers_.empty() ? pb::ClusterAnswer::Plan::MISSING_FILE
                                    : pb::ClusterAnswer::Plan::EXISTING_FILE);
  plan.mutable_offers()->Assign(offers_.begin(), offers_.end());
  // Release 0.5.0 makes no jump. It takes the longer hash for other data, so it leaves the founding to
  // others.
  if (inputs_.restored)
    plan.set_restored(inputs_.restored->hash() + (inputs_.restored->keeps_revision() ? "" : "+"));
  if (choice_) {
    plan.set_chosen_process(choice_->process);
    plan.set_chosen_file(choice_->file);
  }
  plan.set_goes_on_alone(goes_on_alone_);
  if (inputs_.etcd) *plan.mutable_etcd() = etcd_offer_;
  if (uses_recorded_list()) plan.mutable_given_founders()->Assign(listed_.begin(), listed_.end());
  plan.set_has_recorded_list(!recorded_.members.empty());
  plan.set_agrees_to_import(agrees_to_import());
  plan.set_has_imported(!inputs_.lost_data_advice.empty());
  return plan;
}

std::optional<uint64_t> Enrollment::cluster_to_ask() const {
  if (is_awaited_) return offering_.cluster_id();
  if (!options_.asks_to_join()) return std::nullopt;
  if (!inputs_.restored && !inputs_.hold) return 0;
  // Any other cluster would add a member that never comes.
  return offering_.cluster_id() == 0 ? std::nullopt : std::optional(offering_.cluster_id());
}

void Enrollment::learn(const Survey& survey, Instant now) {
  for (const PeerAnswer& one : survey) {
    const bool is_listed =
        std::ranges::any_of(listed_, [&](const Listed& any) { return any.peer_urls(0) == one.url; });
    if (is_listed && one.status.is_ok() && one.answer.process() == inputs_.process)
      reached_self_at_ = one.url;
  }
  if (inputs_.restored) return;  // Its cluster is a new one, whatever still runs.
  const pb::ClusterAnswer* newest = nullptr;
  for (const PeerAnswer& one : survey) {
    // A founder that has voted may have missed that the others have used the cluster's id.
    const bool has_voted =
        one.answer.stage() == pb::ClusterAnswer::FOUNDING && one.answer.progress().last_term() != 0;
    const bool knows_cluster = has_data(one.answer) || one.answer.stage() == pb::ClusterAnswer::JOINING ||
                               has_voted || holds_wanted_data(one.answer);
    if (knows_cluster && (newest == nullptr || newest->applied() < one.answer.applied()))
      newest = &data_of(one.answer);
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
    return Decision::refuse("the member " + describe(other->answer.self()) + " runs at " + other->url +
                            ", which is this member's peer URL; give this one its own --listen-peer-urls and "
                            "--initial-advertise-peer-urls");
  learn(survey, now);
  learn_from_offers(survey);
  offering_.Clear();
  is_awaited_ = lacks_founders_ = false;
  if (is_cluster_possible_) choice_.reset();
  if (inputs_.hold && inputs_.hold->may_vote_again(survey)) return {Decision::Kind::kVoteAgain};
  Answers clusters = clusters_in(survey);
  std::erase_if(clusters, [&](const pb::ClusterAnswer* one) { return !may_join(*one, survey); });
  if (!clusters.empty()) return join(std::move(clusters), survey, now);
  unlisted_since_.reset();
  if (inputs_.hold && inputs_.hold->cause() != pb::WayBack::REMOVED)
    return Decision::wait(inputs_.hold->advice(survey));
  if (std::optional<Decision> followed = follow_founder(survey)) return std::move(*followed);
  if (inputs_.etcd && is_founder() && agrees_to_import()) return found(survey, now);
  if (std::optional<Decision> waiting = wait_for_import(survey)) return std::move(*waiting);
  const pb::ClusterAnswer::Plan* const chooser = chosen_by(survey);
  if (chooser != nullptr && may_found_anew() && evidence_.empty())
    return {Decision::Kind::kRestore, chooser->chosen_file()};
  if (inputs_.restored || (is_founder() && may_found_anew())) return found(survey, now);
  return wait_for_cluster(survey, now);
}

// ---- Joining

bool Enrollment::may_join(const pb::ClusterAnswer& cluster, const Survey& survey) const {
  if (inputs_.hold) return inputs_.hold->may_be_replaced_by(cluster, survey);
  if (!inputs_.restored) return true;
  if (cluster.info().restored_hash() != inputs_.restored->hash()) return false;
  // If it has voted there, the operator has restored the same file again, to begin another cluster.
  const Listed* listed = find_self(cluster.info());
  return listed == nullptr
             ? options_.asks_to_join()
             : std::ranges::count(cluster.voters(), listed->id(), &pb::ClusterAnswer::Binding::member) == 0;
}

Decision Enrollment::join(Answers left, const Survey& survey, Instant now) {
  const auto prefer = [&](const auto& is_better) {
    if (std::ranges::any_of(left, is_better)) std::erase_if(left, std::not_fn(is_better));
  };
  if (inputs_.hold) prefer([](const pb::ClusterAnswer* one) { return one->leader() != 0; });
  if (inputs_.way_back) {
    prefer([&](const pb::ClusterAnswer* one) { return one->cluster_id() == inputs_.way_back->cluster_id(); });
    prefer([&](const pb::ClusterAnswer* one) { return one->cluster_id() == inputs_.way_back->successor(); });
  }
  if (left.size() > 1) {
    std::vector<std::string> texts;
    texts.reserve(left.size());
    for (const pb::ClusterAnswer* one : left)
      texts.push_back("cluster " + id_text(one->cluster_id()) + " has " +
                      members_in_words(one->info().members()));
    return Decision::wait("the peers are in different clusters: " + list_in_words(texts) +
                          "; name only members of the one that this member belongs to, or run 'rallypoint "
                          "retire --cluster ID' on the members of the others");
  }
  if (const Status status =
          inputs_.etcd ? check_not_newer_than_import(*inputs_.etcd, left.front()->info()) : Status::ok();
      !status.is_ok())
    return Decision::refuse(status.message());
  const pb::ClusterAnswer& cluster = offering_ = *left.front();
  const bool has_own_data = inputs_.restored || (inputs_.hold && has_data(inputs_.hold->data));
  if (has_own_data && leader_with_quorum(cluster.cluster_id(), survey) == nullptr) {
    if (inputs_.hold && inputs_.hold->cause() != pb::WayBack::REMOVED &&
        inputs_.hold->data.cluster_id() == cluster.cluster_id())
      return Decision::wait(inputs_.hold->advice(survey));
    return Decision::wait("this member keeps its data, and joins cluster " + id_text(cluster.cluster_id()) +
                          " when it reaches its leader and a quorum" +
                          (cluster.leader() == 0 ? "; " + find_remains(cluster, survey).advice().text : ""));
  }
  if (cluster.leader() == 0 && cluster.stage() != pb::ClusterAnswer::OLDER_RELEASE) {
    Survey with_self = survey;
    with_self.push_back({self_.peer_urls(0), Status::ok(), {}});
    const bool is_unimported =
        inputs_.etcd && std::ranges::count(cluster.info().origins(), inputs_.etcd->cluster_id(),
                                           &pb::Origin::cluster_id) == 0;
    return Decision::wait(
        "this member has no data, and joins cluster " + id_text(cluster.cluster_id()) +
        " when that has a leader; " + find_remains(cluster, with_self).advice().text +
        (is_unimported ? ". But that cluster has not imported this member's data of etcd. To import it "
                         "instead, stop the members of that cluster, and move their data directories away"
                       : ""));
  }
  const Listed* listed = find_self(cluster.info());
  if (listed == nullptr || (inputs_.way_back && was_removed(inputs_.way_back->info(), NodeId(listed->id())) &&
                            (cluster.leader() == 0 || cluster.leader() != cluster.self().id())))
    return stay_outside(cluster, now);
  raft::Membership membership;
  membership.context = encode(cluster.info());
  Decision decision{
      Decision::Kind::kJoin, {}, cluster.cluster_id(), NodeId(listed->id()), std::move(membership)};
  decision.may_be_last_copy = inputs_.hold && inputs_.hold->may_be_last_copy(cluster);
  return decision;
}

Decision Enrollment::stay_outside(const pb::ClusterAnswer& cluster, Instant now) {
  const bool is_leader = cluster.leader() == cluster.self().id() && cluster.leader() != 0;
  is_awaited_ = inputs_.etcd && is_awaited_after_import(self_, cluster.info(), inputs_.unix_time);
  if (options_.asks_to_join() || is_awaited_) {
    const std::string prefix = "this member asks to join cluster " + id_text(cluster.cluster_id());
    for (const pb::ClusterAnswer::Refusal& refusal : cluster.refusals())
      if (refusal.process() == inputs_.process) return Decision::wait(prefix + ", but " + refusal.text());
    if (is_leader) return Decision::wait(prefix + ", and waits for its leader " + describe(cluster.self()));
    return Decision::wait(prefix +
                          ", but its leader does not answer or runs an older release; its members are " +
                          members_in_words(cluster.info().members()));
  }
  if (inputs_.etcd && cluster.info().members_size() == 1 && cluster.info().origins().empty())
    return wait_because(
        describe(cluster.self()) +
        " has founded a cluster without the data of etcd. It gives that up unless a client has written to "
        "it. Otherwise stop it, move its data directory away, and start it again");
  const std::string members = "the cluster has " + std::to_string(cluster.info().members_size()) +
                              " members: " + members_in_words(cluster.info().members());
  std::string text = "error validating peerURLs: no member has this node's peer URLs " +
                     urls_in_words(self_) +
                     ", add it first (member add, POST /v2/members), or start it with --join; " + members;
  if (inputs_.hold && inputs_.hold->cause() == pb::WayBack::REMOVED)
    text = inputs_.hold->way.reason();
  else if (inputs_.hold)
    text = "this member has left its place, and cluster " + id_text(cluster.cluster_id()) +
           " does not list it. Add it (member add) or give it --join; it then sets its data aside; " +
           members;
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
  return now - *unlisted_since_ < patience ? Decision::wait(std::move(text))
                                           : Decision::refuse(std::move(text));
}

Decision Enrollment::wait_for_cluster(const Survey& survey, Instant now) const {
  if (inputs_.hold && !options_.asks_to_join() && options_.initial_cluster_is_new)
    return waited(now) < kWaitForNewerList ? Decision::wait(inputs_.hold->way.reason())
                                           : Decision::refuse(inputs_.hold->way.reason());
  const std::string& after_import = inputs_.lost_data_advice;
  if (urls_to_ask().empty()) {
    std::string text =
        !after_import.empty()
            ? after_import
            : "cannot fetch cluster info from peer urls: --initial-cluster names nobody but this node; list "
              "the other members too, or give --join";
    return waited(now) < kWaitForAddition ? Decision::wait(std::move(text))
                                          : Decision::refuse(std::move(text));
  }
  for (const PeerAnswer& one : survey)
    if (holds_wanted_data(one.answer))
      return Decision::wait("this member has no data, and joins cluster " +
                            id_text(one.answer.held().cluster_id()) + " when that has a leader; " +
                            find_remains(one.answer.held(), survey).advice().text);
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
  if (without_cluster.empty()) return Decision::wait(std::move(text));
  text += "; the members at " + list_in_words(without_cluster) +
          " have not founded their cluster yet, or have no data";
  if (!after_import.empty()) return Decision::wait(text + ". " + after_import);
  if (inputs_.way_back) return Decision::wait(text + ". To found a new cluster, empty " + options_.data_dir);
  if (!options_.initial_cluster_is_new)
    return Decision::wait(text + ". To found one, give --initial-cluster-state new");
  if (founders().empty())
    return Decision::wait(text + ". To found one, give --wanted-size-file or --initial-cluster");
  return Decision::wait(is_cluster_possible_ ? text + ". If the others are gone for good, restart this member"
                                             : text);
}

}  // namespace rallypoint::server
