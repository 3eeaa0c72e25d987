// The part of Enrollment that founds a cluster, empty or from restored data.
#include <algorithm>
#include <set>
#include <utility>

#include "raft/base/cluster_id.h"
#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "raft/base/shell_word.h"
#include "raft/base/url_text.h"
#include "server/common/config/cluster_options.h"
#include "server/common/config/embedded.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/founding/backup_choice.h"
#include "server/lifecycle/founding/enrollment.h"

namespace rallypoint::server {
namespace {

using pb::ClusterAnswer;
using Decision = Enrollment::Decision;

/// A founder is silent for a moment while it makes its log, and must not be left out for that.
constexpr Duration kFounderGoneAfter = Duration::seconds(10);

/// All vote, and the first election binds their directories.
raft::Membership unbound_voters(pb::ClusterInfo info) {
  std::sort(info.mutable_members()->begin(), info.mutable_members()->end(),
            [](const auto& a, const auto& b) { return a.id() < b.id(); });
  raft::Membership membership;
  for (const auto& member : info.members()) raft::put_in(membership.voters, {NodeId(member.id()), {}});
  membership.context = encode(info);
  return membership;
}

/// True if a member that its options name alone can have had peers. No embedded cluster grows.
bool may_have_had_peers(const Options& options) {
  const auto is_remote = [](const Url& url) { return !url_text::is_local(url.to_string()); };
  const auto is_open = [&](const Url& url) { return is_remote(url) || is_wildcard(url); };
  const bool is_reachable = std::ranges::any_of(options.listen_peer_urls, is_open) &&
                            std::ranges::any_of(options.initial_advertise_peer_urls, is_remote);
  return options.allow_join || (is_reachable && !is_embedded(options));
}

bool has_restored(const ClusterAnswer* answer) {
  return !answer->plan().restored().empty();
}

/// Such a founder has the same data, but must get it from the leader, like one that has none.
bool would_miss_jump(const ClusterAnswer& answer, const std::optional<pb::Identity::Restored>& own) {
  return own && !own->keeps_revision() && answer.plan().restored() == own->hash();
}

/// Of several that are no founders and are told to go on alone, the first by name does so.
const PeerAnswer* find_earlier_restorer(const Survey& survey, const ClusterAnswer::Plan& own,
                                        const std::string& name) {
  const auto found = std::ranges::find_if(survey, [&](const PeerAnswer& one) {
    const ClusterAnswer::Plan& plan = one.answer.plan();
    return plan.goes_on_alone() && plan.restored() == own.restored() && one.answer.self().name() < name;
  });
  return own.goes_on_alone() && found != survey.end() ? &*found : nullptr;
}

}  // namespace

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
    const ClusterAnswer& answer = one.answer;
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
    const bool is_founding = answer.stage() == ClusterAnswer::FOUNDING
                                 ? answer.token() == hash_of(token_)
                                 : one.status.is_ok() && answer.stage() == ClusterAnswer::OLDER_RELEASE &&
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

bool Enrollment::is_same_list(const List& ours,
                              const google::protobuf::RepeatedPtrField<Listed>& theirs) const {
  const auto is_theirs = [&](const Listed& one) {
    return std::ranges::any_of(
               theirs, [&](const Listed& any) { return share_a_url(any.peer_urls(), one.peer_urls()); }) ||
           std::ranges::any_of(theirs, [&](const Listed& any) { return is_same_member(any, one); });
  };
  return static_cast<size_t>(theirs.size()) == ours.size() && std::ranges::all_of(ours, is_theirs);
}

std::string Enrollment::objection_of(const Listed& founder, const ClusterAnswer& answer,
                                     const List& founders) const {
  const std::string name = describe(founder);
  if (answer.stage() != ClusterAnswer::WAITING)
    return name + " founds a cluster with another --initial-cluster or --initial-cluster-token";
  if (!uses_recorded_list() && !founder.name().empty() && founder.name() != answer.self().name())
    return "the member at " + founder.peer_urls(0) + " is named " + answer.self().name() + ", not " + name;
  const auto& theirs = answer.plan().founders();
  if (!is_same_list(founders, theirs) && !follows_import(answer))
    return name + " would found the cluster with other members (" + members_in_words(theirs) +
           "); give all the same list and wanted size";
  if (inputs_.restored) {
    if (RALLY_SERVER_BUG(kRestoredHashesIgnored)) return "";
    const bool differs = has_restored(&answer) && answer.plan().restored() != plan().restored() &&
                         !would_miss_jump(answer, inputs_.restored);
    return differs ? name + " has restored another backup; restore one file with equal options" : "";
  }
  if (!answer.plan().restored().empty())
    return name + " has restored a backup, so this member joins when that one leads";
  if (inputs_.etcd && answer.plan().has_imported())
    return name + " has imported data of etcd before; its /readyz says how to go on";
  if (inputs_.etcd && answer.plan().agrees_to_import()) return "";
  if (answer.token() != hash_of(token_)) return name + " has another --initial-cluster-token";
  const bool agrees =
      answer.plan().founds_empty() || answer.plan().backup() != ClusterAnswer::Plan::NO_BACKUP;
  return agrees ? "" : name + " only joins a running cluster; its /readyz says why";
}

const ClusterAnswer::Plan* Enrollment::chosen_by(const Survey& survey) const {
  for (const PeerAnswer& one : survey)
    if (one.answer.plan().chosen_process() == inputs_.process) return &one.answer.plan();
  return nullptr;
}

Status Enrollment::go_on_alone() {
  if (!inputs_.restored || !lacks_founders_)
    return Status::failed_precondition(
        "this member does not wait for a founder that is silent; its /readyz says why it waits");
  goes_on_alone_ = true;
  return Status::ok();
}

/// The first founder by name decides as always, so the command may go to any of them, or to several.
bool Enrollment::may_leave_out(const Listed& founder, const Survey& survey, Instant now) const {
  const bool is_wanted =
      goes_on_alone_ || std::ranges::any_of(survey, [&](const PeerAnswer& one) {
        return one.answer.plan().goes_on_alone() && one.answer.plan().restored() == plan().restored();
      });
  const auto answered = answered_at_.find(founder.peer_urls(0));
  return is_wanted && waited(now) >= kWaitForCallers &&
         (answered == answered_at_.end() || now - answered->second >= kFounderGoneAfter);
}

Decision Enrollment::found(const Survey& survey, Instant now) {
  const List list = founders();
  const std::optional<size_t> own = own_place(list);
  if (list.empty()) return wait_because("the file of --wanted-size-file has no size");
  if (own && list.size() == 1 && wanted_ > 1 && !goes_on_alone_) {
    lacks_founders_ = true;
    return Decision::wait(
        "the wanted size is " + std::to_string(wanted_) +
        ", so this member does not found a cluster alone; name the first members in --join, or " +
        (inputs_.restored ? "run 'rallypoint recover' here" : "begin with the size 1"));
  }
  Agreed agreed;
  agreed[self_.name()] = {self_, inputs_.restored ? inputs_.directory : DirectoryId()};
  std::vector<std::string> missing;
  List absent;
  for (size_t i = 0; i < list.size(); ++i) {
    if (i == own) continue;
    const ClusterAnswer* answer = answer_of(list[i], survey);
    if (answer == nullptr) {
      if (inputs_.restored && may_leave_out(list[i], survey, now))
        absent.push_back(list[i]);
      else
        missing.push_back(describe(list[i]) + " (" + errors_in(survey, list[i]) + ")");
      continue;
    }
    answered_at_[list[i].peer_urls(0)] = now;
    if (answer->stage() != ClusterAnswer::WAITING && inputs_.restored)
      return wait_because(describe(list[i]) + " is a member of cluster " + id_text(answer->cluster_id()) +
                              "; stop it and restore the same file there, which loses all writes since the " +
                              "backup, or move " + options_.data_dir +
                              " away to join that cluster. All founders need the same --initial-cluster",
                          Reason::kRestoreConflict);
    if (const std::string objection = objection_of(list[i], *answer, list); !objection.empty())
      return wait_because(objection);
    if (!own && has_restored(answer))
      return wait_because(describe(list[i]) +
                          " has restored the same backup, so this member joins when that one leads");
    const bool brings_data = has_restored(answer) && !would_miss_jump(*answer, inputs_.restored);
    const DirectoryId directory(brings_data ? answer->directory() : 0);
    if (!agreed.try_emplace(answer->self().name(), answer->self(), directory).second)
      return wait_because("two founders are named " + answer->self().name() + "; give each its own --name");
  }
  const std::string prefix = list.front().name().empty() ? " until all founders of --join run"
                             : uses_recorded_list()      ? " until all members run that its data names"
                                                         : " until all members of --initial-cluster run";
  lacks_founders_ = !missing.empty() || !absent.empty();
  if (!missing.empty() && !RALLY_SERVER_BUG(kFoundsWithoutPeers))
    return await_founders(
        prefix + ", or one answers that has the data; no answer from " + list_in_words(missing) +
        (inputs_.restored ? ". To go on alone, without them, run 'rallypoint recover' here" : "") +
        (inputs_.etcd ? ". Members of etcd can't answer, so replace etcd on all of them" : "") +
        (inputs_.etcd && uses_recorded_list()
             ? ". If a minority is gone for good, give the others one --initial-cluster without it. If more "
               "are gone, restore member/snap/db with 'rallypoint snapshot restore'"
             : ""));
  if (!own && chosen_by(survey) == nullptr && (absent.empty() || !goes_on_alone_))
    return wait_because("this directory was restored, but the founders " +
                        members_in_words({list.begin(), list.end()}) +
                        " have not chosen this member; their /readyz says why");
  if (const PeerAnswer* other = own ? nullptr : find_earlier_restorer(survey, plan(), self_.name()))
    return wait_because(other->answer.self().name() +
                        " goes on with the same backup, so this member joins when that one leads");
  if (inputs_.etcd) return choose_importer(survey, list, now);
  if (!inputs_.restored)
    if (std::optional<Decision> chosen = choose_data(survey, agreed, now)) return std::move(*chosen);
  const auto decides = [&](const auto& one) { return !inputs_.restored || !one.second.second.is_zero(); };
  if (const std::string& first = std::ranges::find_if(agreed, decides)->first; first != self_.name())
    return await_founders(prefix + " and reach each other; " + first + " has not confirmed that yet");
  return first_membership(agreed, absent);
}

std::optional<Decision> Enrollment::choose_data(const Survey& survey, const Agreed& agreed, Instant now) {
  ClusterAnswer own;
  own.set_process(inputs_.process);
  *own.mutable_self() = self_;
  *own.mutable_plan() = plan();
  std::map<std::string, const ClusterAnswer*> by_name = {{self_.name(), &own}};
  for (const PeerAnswer& one : survey)
    if (one.answer.stage() == ClusterAnswer::WAITING)
      by_name.try_emplace(one.answer.self().name(), &one.answer);
  Answers waiting;
  bool restores = choice_.has_value();
  for (const auto& [name, answer] : by_name) {
    waiting.push_back(answer);
    restores |= has_restored(answer) || !answer->plan().offers().empty() ||
                (agreed.contains(name) && answer->plan().backup() != ClusterAnswer::Plan::NO_BACKUP);
  }
  // The options stay while the cluster grows, so there may be members that they do not name.
  const bool may_have_grown = founders().size() < std::max<size_t>(wanted_, listed_.size()) ||
                              (listed_.size() == 1 && may_have_had_peers(options_));
  if ((restores || may_have_grown) && waited(now) < kWaitForCallers)
    return await_founders(" a moment for members of an earlier cluster");
  if (!restores) return std::nullopt;
  if (choice_ && by_name.contains(choice_->name) && by_name[choice_->name]->process() != choice_->process)
    choice_.reset();
  if (choice_)
    return wait_because(choice_->name +
                        (choice_->file.empty() ? " is meant to have the data to begin with, as its log says"
                                               : " restores a backup") +
                        ". If that member is gone for good, restart this one");
  return choose_restorer(waiting, agreed);
}

/// Each founder looks, so that it can say why it waits. Only the first one's choice counts.
Decision Enrollment::choose_restorer(const Answers& waiting, const Agreed& agreed) {
  const auto choose = [&](const ClusterAnswer& answer, const std::string& file) {
    const std::string& name = answer.self().name();
    if (agreed.begin()->first != self_.name())
      return wait_because(name + " is meant to have the data to begin with, as its log says");
    if (answer.process() == inputs_.process) return Decision{Decision::Kind::kRestore, file};
    choice_ = {answer.process(), name, file};
    return wait_because(name + " restores a backup");
  };
  // An operator's own restore is never overruled.
  if (const auto first = std::ranges::find_if(waiting, has_restored); first != waiting.end()) {
    for (const ClusterAnswer* other : waiting)
      if (has_restored(other) && other->plan().restored() != (*first)->plan().restored())
        return wait_because((*first)->self().name() + " and " + other->self().name() +
                            " have restored different backups; restore one file with equal options");
    return choose(**first, {});
  }
  const auto has_offer = [](const ClusterAnswer* one) { return !one->plan().offers().empty(); };
  if (const auto first = std::ranges::find_if(waiting, has_offer);
      RALLY_SERVER_BUG(kFirstBackupWins) && first != waiting.end())
    return choose(**first, (*first)->plan().offers(0).file());

  const Result<OfferedBackup> best = choose_backup(waiting);
  if (!evidence_.empty() && best.status().code() == Code::kNotFound) {
    // Members with data may still call a process that has a peer URL of its own.
    const bool is_alone =
        listed_.size() == 1 && self_.peer_urls(0) == kDefaultPeerUrl && !options_.allow_join;
    return is_alone ? Decision::refuse(evidence_) : wait_because(evidence_);
  }
  if (waiting.size() < wanted_) {
    const std::string cause =
        "only " + std::to_string(waiting.size()) + " of the " + std::to_string(wanted_) +
        " wanted members run, and the others may have newer data than --restore-from. Start them";
    return wait_because(best.is_ok() ? cause + ", or run `rallypoint recover --from " +
                                           shell_word(best->offer->file()) + "` on " + best->by->self().name()
                                     : cause + ", or lower the wanted size");
  }
  if (best.is_ok()) return choose(*best->by, best->offer->file());
  if (best.status().code() != Code::kNotFound) return wait_because(best.status().message());
  // The restore of this founder fails, and says what is missing.
  const auto has_option = [&](const ClusterAnswer* one) {
    return agreed.contains(one->self().name()) && one->plan().backup() != ClusterAnswer::Plan::NO_BACKUP;
  };
  const auto first = std::ranges::find_if(waiting, has_option);
  return first == waiting.end() ? wait_because("no member has a backup") : choose(**first, {});
}

Decision Enrollment::first_membership(const Agreed& agreed, const List& absent) const {
  std::vector<std::pair<Listed, DirectoryId>> founders;
  for (const auto& [name, founder] : agreed) founders.push_back(founder);
  for (const Listed& founder : absent) founders.emplace_back(founder, DirectoryId());
  pb::ClusterInfo info;
  for (auto& [founder, directory] : founders) {
    founder.set_id(member_id_of(founder, token_).value());
    *info.add_members() = founder;
  }
  if (inputs_.restored) {
    *info.mutable_origins() = inputs_.restored->origins();
    info.set_restored_hash(inputs_.restored->hash());
    if (inputs_.restored->has_etcd_members()) *info.mutable_etcd_members() = inputs_.restored->etcd_members();
    if (uses_recorded_list()) info.mutable_etcd_members()->set_are_founders(true);
  }
  raft::Membership membership = unbound_voters(std::move(info));
  for (const auto& [founder, directory] : founders) {
    if (!inputs_.restored) break;
    const NodeId id(founder.id());
    raft::drop_from(membership.voters, id);
    raft::put_in(directory.is_zero() ? membership.learners : membership.voters, {id, directory});
    if (directory.is_zero()) membership.returning.push_back(id);
  }
  const uint64_t cluster_id = RALLY_SERVER_BUG(kIdFromOptions) ? id_by_older_releases() : inputs_.drawn_id;
  return {Decision::Kind::kFound, {}, cluster_id, member_id_of(self_, token_), std::move(membership)};
}

}  // namespace rallypoint::server
