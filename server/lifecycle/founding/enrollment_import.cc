// The part of Enrollment that agrees on the import of etcd's data, and on the members that the data names.
#include <algorithm>
#include <utility>

#include "raft/base/cluster_id.h"
#include "raft/base/reason.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/founding/enrollment.h"
#include "server/lifecycle/founding/etcd_choice.h"

namespace rallypoint::server {
namespace {

/// After that, a member of etcd that has missed the import must be added like any other.
constexpr int64_t kEtcdMembersAwaitedSeconds = 3600;
/// Two for each offer. Further offers are not compared, and their import waits.
constexpr int kOfferedHashesMax = 256;

/// The voters of etcd whose place no founder takes.
void note_awaited_members(const pb::EtcdOffer& own, const std::vector<OfferedEtcdData>& offers,
                          pb::Identity::Restored& imported) {
  for (const pb::ClusterInfo::Member& voter : own.voters()) {
    const auto has_its_data = [&](const OfferedEtcdData& one) {
      return one.offer->member_id() == voter.id();
    };
    const auto has_its_place = [&](const pb::ClusterInfo::Member& one) {
      return one.name() == voter.name() || share_a_url(one.peer_urls(), voter.peer_urls());
    };
    if (std::ranges::none_of(offers, has_its_data) &&
        std::ranges::none_of(imported.founders(), has_its_place))
      *imported.mutable_etcd_members()->add_awaited() = voter;
  }
}

}  // namespace

void Enrollment::take_recorded_list(const google::protobuf::RepeatedPtrField<Listed>& members) {
  if (options_.asks_to_join() || members.size() < 2) return;
  const auto own = std::ranges::find_if(members, [&](const Listed& one) {
    return one.id() == etcd_offer_.member_id() && is_same_member(one, self_);
  });
  if (own == members.end()) return;
  recorded_.members.clear();
  for (const Listed& one : members) {
    Listed& taken = recorded_.members.emplace_back(&one == &*own ? self_ : one);
    // A member that never ran has no name.
    if (taken.name().empty() || (&one != &*own && taken.name() == self_.name()))
      taken.set_name(id_text(one.id()));
    taken.clear_id();
  }
}

bool Enrollment::uses_recorded_list() const {
  return !recorded_.members.empty() && (recorded_.is_needed || !recorded_.dissenters.empty());
}

void Enrollment::learn_from_offers(const Survey& survey) {
  const auto has_offer = [&](const pb::ClusterAnswer* answer) {
    return inputs_.etcd && answer != nullptr &&
           answer->plan().etcd().cluster_id() == etcd_offer_.cluster_id();
  };
  for (const PeerAnswer& one : survey) {
    if (!has_offer(&one.answer)) continue;
    const pb::EtcdOffer& offer = one.answer.plan().etcd();
    add_hashes_for(offer);
    if (offer.applied() > recorded_.applied) take_recorded_list(offer.voters());
    recorded_.applied = std::max(recorded_.applied, offer.applied());
  }
  if (recorded_.members.empty()) return;
  for (const Listed& member : listed_) {
    const pb::ClusterAnswer* answer = answer_of(member, survey);
    if (answer == nullptr || !answer->has_plan() || answer->process() == inputs_.process) continue;
    const pb::ClusterAnswer::Plan& plan = answer->plan();
    if (is_same_list(listed_, plan.given_founders().empty() ? plan.founders() : plan.given_founders()))
      recorded_.dissenters.erase(member.name());
    else
      recorded_.dissenters.insert(member.name());
  }
  // If all members of etcd are back and can be founders, none is left out.
  const auto is_back = [&](const Listed& one) {
    const pb::ClusterAnswer* answer = answer_of(one, survey);
    return one.name() == self_.name() || (has_offer(answer) && answer->plan().has_recorded_list());
  };
  // The options may have the former URL of a member that was replaced under the same name.
  const auto is_listed = [&](const Listed& one) {
    return one.name() == self_.name() || std::ranges::any_of(listed_, [&](const Listed& any) {
             return is_same_member(any, one) ||
                    (any.name() == one.name() && answer_of(any, survey) != nullptr);
           });
  };
  recorded_.is_needed |=
      std::ranges::all_of(recorded_.members, is_back) && !std::ranges::all_of(recorded_.members, is_listed);
}

void Enrollment::add_hashes_for(const pb::EtcdOffer& other) {
  for (const int64_t revision : {other.compacted(), other.revision()}) {
    if (inputs_.etcd_hashes == nullptr || revision < etcd_offer_.compacted() ||
        revision > etcd_offer_.revision() || etcd_offer_.hashes_size() == kOfferedHashesMax ||
        std::ranges::count(etcd_offer_.hashes(), revision, &pb::EtcdOffer::Hashes::revision) != 0)
      continue;
    const storage::EtcdHashes::At sums = inputs_.etcd_hashes->at(revision);
    pb::EtcdOffer::Hashes& hashes = *etcd_offer_.add_hashes();
    hashes.set_revision(revision);
    hashes.set_pairs(sums.pairs);
    hashes.set_history(sums.history);
  }
}

bool Enrollment::follows_import(const pb::ClusterAnswer& founder) const {
  const pb::ClusterAnswer::Plan& plan = founder.plan();
  if (plan.has_etcd())
    return inputs_.restored && std::ranges::count(inputs_.restored->origins(), plan.etcd().cluster_id(),
                                                  &pb::Origin::cluster_id) != 0;
  if (!uses_recorded_list() || !plan.agrees_to_import()) return false;
  // Only the operator has given the list of a restore. A member that it lacks may have a newer backup.
  const auto is_recorded = [&](const Listed& one) {
    return std::ranges::any_of(recorded_.members,
                               [&](const Listed& any) { return is_same_member(any, one); });
  };
  return inputs_.etcd || recorded_.is_needed || std::ranges::all_of(plan.founders(), is_recorded);
}

Enrollment::Decision Enrollment::choose_importer(const Survey& survey, const List& founders,
                                                 Instant now) const {
  if (waited(now) < kWaitForCallers) return await_founders(" a moment for members of an earlier cluster");
  std::vector<OfferedEtcdData> offers = {{self_.name(), &etcd_offer_}};
  for (const Listed& founder : founders)
    if (const pb::ClusterAnswer* answer = answer_of(founder, survey);
        answer != nullptr && answer->process() != inputs_.process && answer->plan().has_etcd())
      offers.push_back({answer->self().name(), &answer->plan().etcd()});
  bool has_backup = !offers_.empty();
  for (const PeerAnswer& one : survey) {
    if (!one.answer.plan().restored().empty())
      return wait_because(
          one.answer.self().name() +
          " has restored a backup. To use it, restore it on a founder; otherwise stop that member");
    has_backup |= !one.answer.plan().offers().empty() ||
                  one.answer.plan().backup() == pb::ClusterAnswer::Plan::EXISTING_FILE;
  }
  const Result<EtcdChoice> best =
      has_backup
          ? Status::failed_precondition(
                "there is both data of etcd and a backup of --restore-from. To import the first, remove that "
                "option from all members. To restore the second, move etcd's folder member/ away on all")
          : choose_etcd_data(offers);
  if (best.status().code() == Code::kUnavailable)
    return wait_because(best.status().message(), Reason::kAwaitsFounders);
  // If one of several ended, the others could only say that it is silent.
  if (!best.is_ok())
    return founders.size() == 1 ? Decision::refuse(best.status().message())
                                : wait_because(best.status().message());
  if (best->by != self_.name())
    return await_founders(" until " + best->by + " has imported the data of etcd" +
                          (best->warning.empty() ? "" : "; " + best->warning));
  Decision decision{Decision::Kind::kImport, best->warning};
  pb::ClusterInfo::EtcdMembers& members = *decision.imported.mutable_etcd_members();
  for (const OfferedEtcdData& one : offers)
    members.set_revision(std::max(members.revision(), one.offer->revision()));
  if (options_.asks_to_join()) return decision;
  decision.imported.mutable_founders()->Assign(founders.begin(), founders.end());
  note_awaited_members(etcd_offer_, offers, decision.imported);
  members.set_are_founders(uses_recorded_list());
  members.set_awaited_until_unix_s(inputs_.unix_time + waited(now).us / 1'000'000 +
                                   kEtcdMembersAwaitedSeconds);
  return decision;
}

std::optional<Enrollment::Decision> Enrollment::wait_for_import(const Survey& survey) const {
  if (!agrees_to_import()) return std::nullopt;
  if (inputs_.etcd)
    return Decision::wait(
        "this member has data of etcd, but is not among the founders, so it waits for a running cluster that "
        "it "
        "can join. To import its data, give all members an --initial-cluster that names it");
  for (const PeerAnswer& one : survey)
    if (one.answer.plan().has_etcd())
      return await_founders(" until the data of etcd at " + one.answer.self().name() +
                            " is imported; the /readyz of that member says why it waits");
  return std::nullopt;
}

}  // namespace rallypoint::server
