#include "server/coordination/size_keeper.h"

#include <openssl/crypto.h>
#include <openssl/hmac.h>

#include <algorithm>
#include <cstring>
#include <utility>

#include "raft/base/cluster_id.h"
#include "raft/base/server_bug.h"
#include "raft/base/url_text.h"
#include "server/coordination/cluster_info.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {
namespace {

using ListedMember = pb::ClusterInfo::Member;

/// A member that has been silent for so many election timeouts is not merely restarting.
constexpr int64_t kGoneElectionTimeouts = 5;
/// Within this time after a change of the size, Kubernetes has stopped the pods that it no longer wants.
constexpr int64_t kRescalingElectionTimeouts = 60;
/// A process that has not asked for so long has ended, or is cut off.
constexpr Duration kApplicantSilenceMax = Duration::seconds(3);
/// Further processes are ignored until they ask again.
constexpr size_t kApplicantsMax = 64;
constexpr size_t kMemberNameBytesMax = 255;

/// A member that was added and has not started has no name, and comes last.
bool comes_before(const std::string& a, const std::string& b) {
  if (a.empty() || b.empty()) return b.empty() && !a.empty();
  return ::strverscmp(a.c_str(), b.c_str()) < 0;
}

bool has_only_local_urls(const ListedMember& member) {
  return std::ranges::all_of(member.peer_urls(), url_text::is_local);
}

size_t count_without_learners_by_choice(const raft::Membership& membership) {
  return membership.voters.size() + membership.returning.size();
}

bool is_displaced(const pb::ClusterInfo& info, const std::string& name) {
  return std::ranges::find(info.displaced(), name) != info.displaced().end();
}

/// Edits the ClusterInfo that takes effect with the change.
template <class Edit>
raft::ChangeMembership with_edited_info(raft::ChangeMembership change, const Edit& edit) {
  pb::ClusterInfo info;
  RALLY_CHECK(info.ParseFromString(change.context.to_string()), "bytes", change.context.size());
  edit(info);
  change.context = encode(info);
  return change;
}

}  // namespace

std::string join_proof(const std::string& secret, const ListedMember& member) {
  std::string text = member.name();
  for (const std::string& url : member.peer_urls()) text.append("\n").append(url);
  unsigned char proof[EVP_MAX_MD_SIZE];
  unsigned size = 0;
  HMAC(EVP_sha256(), secret.data(), static_cast<int>(secret.size()),
       reinterpret_cast<const unsigned char*>(text.data()), text.size(), proof, &size);
  return {reinterpret_cast<const char*>(proof), size};
}

Status check_join_request(const pb::JoinRequest& request, bool is_tls, const JoinPolicy& policy) {
  if (!policy.is_allowed)
    return Status::failed_precondition(
        "the cluster takes no members that ask to join; restart its members with --allow-join, or add this "
        "one "
        "with 'rallypoint member add'");
  const ListedMember& member = request.member();
  const auto is_plain = [](const std::string& url) {
    return url.starts_with("http:") || url.starts_with("unix:");
  };
  if (policy.needs_tls && (!is_tls || std::ranges::any_of(member.peer_urls(), is_plain)))
    return Status::failed_precondition(
        "the cluster has peer TLS; give this member https peer URLs, --peer-cert-file, --peer-key-file and "
        "--peer-trusted-ca-file");
  if (policy.needs_tls && !policy.checks_certificates && policy.secret.empty())
    return Status::failed_precondition(
        "the cluster's peer TLS does not check who connects; give its members --peer-trusted-ca-file or "
        "--join-secret-file");
  const std::string proof = join_proof(policy.secret, member);
  if (!policy.secret.empty() && (request.proof().size() != proof.size() ||
                                 CRYPTO_memcmp(request.proof().data(), proof.data(), proof.size()) != 0))
    return Status::failed_precondition("this member needs the cluster's secret in its --join-secret-file");
  const auto is_control = [](unsigned char c) { return c < ' ' || c == 0x7F; };
  if (member.name().empty() || member.name().size() > kMemberNameBytesMax ||
      std::ranges::any_of(member.name(), is_control) || member.peer_urls().empty())
    return Status::invalid_argument("a member needs peer URLs, and a --name of 1 to 255 printable bytes");
  return Status::ok();
}

void SizeKeeper::set_own_size(unsigned size) {
  has_size_file_ = true;
  own_size_ = size;
  wanted_ = 0;
}

void SizeKeeper::on_heard(NodeId member, Instant now) {
  contacts_[member] = {now, true};
}

void SizeKeeper::on_elected(NodeId former, Instant now) {
  // Also the former leader gets some time to answer. If it has lost its data, it waits for this election.
  for (auto& [member, contact] : contacts_)
    if (member != former || now - contact.last > election_timeouts(kGoneElectionTimeouts - 2))
      contact = {now, false};
  elected_at_ = now;
  removal_planned_at_.reset();
  too_large_since_.reset();
  wanted_ = 0;
}

void SizeKeeper::on_request(pb::JoinRequest request, Instant now) {
  const uint64_t process = request.process();
  if (applicants_.size() >= kApplicantsMax && !applicants_.contains(process)) return;
  const auto waited_ms = static_cast<int64_t>(std::min<uint64_t>(request.waited_ms(), INT64_MAX / 4000));
  applicants_[process] = {std::move(request), now - Duration::millis(waited_ms), now};
}

Status SizeKeeper::check_addition(const raft::Membership& membership) const {
  const unsigned size = std::max(own_size_, wanted_);
  if (size == 0 || count_without_learners_by_choice(membership) < size) return Status::ok();
  return Status::failed_precondition("the cluster has its wanted size of " + std::to_string(size) +
                                     "; raise the number in --wanted-size-file, or remove a member first");
}

bool SizeKeeper::is_heard_since(NodeId member, Instant since) const {
  const auto contact = contacts_.find(member);
  return member == self_ ||
         (contact != contacts_.end() && contact->second.was_heard && contact->second.last >= since);
}

/// Half an election timeout is more than two heartbeats.
bool SizeKeeper::is_present(NodeId member, Instant now) const {
  return is_heard_since(member, now - Duration::micros(election_timeout_.us / 2));
}

bool SizeKeeper::is_gone(NodeId member, Instant now) const {
  return member != self_ && now - contacts_.at(member).last >= election_timeouts(kGoneElectionTimeouts);
}

bool SizeKeeper::is_silent(NodeId member, Instant now) const {
  const auto contact = contacts_.find(member);
  // Followers send each other nothing, so a new leader may never have heard a healthy member.
  const Instant last = contact == contacts_.end() ? elected_at_ : contact->second.last;
  return member != self_ && now - last >= election_timeouts(2);
}

/// A replacement changes the number of members for a while. That must not change the size, also if the own
/// file is stale or no majority reports one.
void SizeKeeper::choose_size(unsigned members, unsigned size_of_majority) {
  const unsigned allowed = size_of_majority != 0 ? size_of_majority : wanted_ != 0 ? wanted_ : members;
  wanted_ = std::max(own_size_, std::min(allowed, std::max(members, wanted_)));
}

std::optional<SizeKeeper::Step> SizeKeeper::next_step(const StateMachine& machine, unsigned size_of_majority,
                                                      Instant now) {
  const raft::Membership& membership = machine.applied().membership;
  const pb::ClusterInfo info = named_cluster_info_of(machine);
  std::erase_if(contacts_,
                [&](const auto& one) { return raft::find_member(membership, one.first) == nullptr; });
  // A listed process needs no addition. Its old request must not add it again after a removal.
  std::erase_if(applicants_, [&](const auto& one) {
    const auto is_at_its_url = [&](const ListedMember& member) {
      return share_a_url(member.peer_urls(), one.second.request.member().peer_urls());
    };
    return now - one.second.last_asked > kApplicantSilenceMax ||
           std::ranges::any_of(info.members(), is_at_its_url);
  });
  refusals_.clear();
  Members counted;
  for (const ListedMember& member : info.members()) {
    contacts_.try_emplace(NodeId(member.id()), Contact{now, false});
    if (!is_learner_by_choice(membership, NodeId(member.id()))) counted.push_back(&member);
  }
  std::ranges::stable_sort(counted, comes_before, &ListedMember::name);
  if (has_size_file_) choose_size(static_cast<unsigned>(counted.size()), size_of_majority);

  const std::optional<Instant> planned_before = removal_planned_at_;
  std::optional<Step> step;
  const bool is_too_large = wanted_ != 0 && counted.size() > wanted_;
  too_large_since_ = is_too_large ? too_large_since_.value_or(now) : std::optional<Instant>();
  if (is_too_large) step = remove_surplus(membership, counted, now);
  std::vector<const Applicant*> in_order;
  in_order.reserve(applicants_.size());
  for (const auto& [process, applicant] : applicants_) in_order.push_back(&applicant);
  std::ranges::sort(in_order, comes_before,
                    [](const Applicant* one) { return one->request.member().name(); });
  for (const Applicant* applicant : in_order)
    if (!step) step = admit(machine, info, counted, *applicant, now);
  // A removal that could not be made is planned anew, so that old signs of life never count.
  if (step || (planned_before && now - *planned_before > election_timeout_)) removal_planned_at_.reset();
  return step;
}

std::optional<SizeKeeper::Step> SizeKeeper::remove_surplus(const raft::Membership& membership,
                                                           const Members& counted, Instant now) {
  const std::string reason = "the wanted size is " + std::to_string(wanted_);
  const auto id_of = [](const ListedMember* member) { return NodeId(member->id()); };
  const Members kept(counted.begin(), counted.begin() + wanted_);
  const Members surplus(counted.rbegin(), counted.rend() - wanted_);
  for (const ListedMember* member : surplus)
    if (!is_present(id_of(member), now) &&
        (contacts_.at(id_of(member)).was_heard || is_gone(id_of(member), now)))
      return remove(membership, *member, reason, now);
  // Kubernetes is about to stop the surplus members. Then those that are kept must have a majority, once they
  // are back.
  const auto present =
      std::ranges::count_if(kept, [&](const ListedMember* one) { return is_present(id_of(one), now); });
  const bool may_choose_others =
      2 * present > wanted_ || now - *too_large_since_ >= election_timeouts(kRescalingElectionTimeouts);
  for (auto member = kept.rbegin(); member != kept.rend() && may_choose_others; ++member)
    if (is_gone(id_of(*member), now))
      return remove(membership, **member, reason + ", and it does not answer", now, /*is_wanted=*/true);
  // A member that stays may be restarting or catching up. Until it votes, the others are needed.
  for (const ListedMember* member : kept)
    if (!is_present(id_of(member), now) || will_vote(membership, id_of(member))) return std::nullopt;
  for (const ListedMember* member : surplus)
    if (id_of(member) != self_) return remove(membership, *member, reason, now);
  const ListedMember* successor = std::ranges::max(
      kept, {}, [&](const ListedMember* member) { return contacts_.at(id_of(member)).last; });
  return Step{raft::TransferLeadership{id_of(successor)},
              "hands the leadership to " + describe(*successor) + ", because " + reason};
}

/// Waits until a majority of the remaining voters has been heard since the removal was planned.
std::optional<SizeKeeper::Step> SizeKeeper::remove(const raft::Membership& membership,
                                                   const ListedMember& member, const std::string& reason,
                                                   Instant now, bool is_wanted) {
  if (!removal_planned_at_) removal_planned_at_ = now;
  size_t remaining = 0;
  size_t answering = 0;
  for (const raft::Member& voter : membership.voters) {
    if (voter.id.value() == member.id()) continue;
    ++remaining;
    if (is_heard_since(voter.id, *removal_planned_at_)) ++answering;
  }
  if (2 * answering <= remaining) return std::nullopt;
  const auto note_displaced = [&](pb::ClusterInfo& info) {
    if (is_wanted && info.replaced() != member.id() && !is_displaced(info, member.name()) &&
        std::cmp_less(info.displaced_size(), kMembersMax))
      info.add_displaced(member.name());
  };
  return Step{with_edited_info(plan_removal(membership, NodeId(member.id())), note_displaced),
              "removes " + describe(member) + ", because " + reason};
}

bool SizeKeeper::may_replace(const Applicant& applicant, const ListedMember& member, bool is_last,
                             Instant now) const {
  if (RALLY_SERVER_BUG(kSpareReplacesStopped)) return is_gone(NodeId(member.id()), now);
  const Contact& contact = contacts_.at(NodeId(member.id()));
  // A new leader does not know whether a member fell silent shortly before its election.
  int64_t may_have_waited = contact.was_heard ? 0 : 2 * kGoneElectionTimeouts;
  if (is_last && comes_before(applicant.request.member().name(), member.name()))
    may_have_waited = kRescalingElectionTimeouts;
  return is_gone(NodeId(member.id()), now) &&
         contact.last - applicant.first_asked <= election_timeouts(may_have_waited);
}

std::optional<SizeKeeper::Step> SizeKeeper::admit(const StateMachine& machine, const pb::ClusterInfo& info,
                                                  const Members& counted, const Applicant& applicant,
                                                  Instant now) {
  const ListedMember& joining = applicant.request.member();
  const raft::Membership& membership = machine.applied().membership;
  const auto refuse = [&](std::string text) {
    refusals_[applicant.request.process()] = std::move(text);
    return std::optional<Step>();
  };
  for (const ListedMember& member : info.members()) {
    if (member.id() == self_.value() && has_only_local_urls(joining) && !has_only_local_urls(member))
      return refuse(
          "other machines cannot reach " + joining.peer_urls(0) +
          "; set --listen-peer-urls and --initial-advertise-peer-urls to an address of this machine");
  }
  for (const ListedMember& member : info.members()) {
    if (member.name() != joining.name()) continue;
    if (!is_gone(NodeId(member.id()), now))
      return refuse("the cluster has the member " + describe(member) +
                    " at another URL; give this one another --name, or stop that one to replace it");
    return remove(membership, member, "a new member has its name", now);
  }
  const auto is_replaceable = [&](const ListedMember* member) {
    return may_replace(applicant, *member, member == counted.back(), now);
  };
  const bool is_full = wanted_ != 0 && counted.size() >= wanted_;
  const auto replaced =
      is_full ? std::find_if(counted.rbegin(), counted.rend(), is_replaceable) : counted.rend();
  const bool was_displaced = is_displaced(info, joining.name());
  // The last member is removed only when this one votes, so the exchange costs no quorum.
  const bool gets_place_back =
      is_full && was_displaced && comes_before(joining.name(), counted.back()->name());
  if (is_full && (counted.size() > wanted_ || (replaced == counted.rend() && !gets_place_back)))
    return refuse(
        "the cluster has its wanted size of " + std::to_string(wanted_) +
        "; raise the number in --wanted-size-file of its members. To replace a member, stop that one "
        "first, and then start this one");
  if (counted.size() >= kMembersMax && wanted_ == 0)
    return refuse("the cluster has " + std::to_string(counted.size()) + " members, which is the limit");
  // The index makes the id differ from that of a removed member with the same URLs.
  const NodeId id(hash_of("joined " + joining.SerializeAsString() + id_text(applicant.request.process()) +
                          " " + std::to_string(machine.applied().index.value())));
  ListedMember added;
  added.set_id(id.value());
  added.set_name(joining.name());
  *added.mutable_peer_urls() = joining.peer_urls();
  const auto note_addition = [&](pb::ClusterInfo& next) {
    next.set_replaced(replaced == counted.rend() || gets_place_back ? 0 : (*replaced)->id());
    next.clear_displaced();
    for (const std::string& name : info.displaced())
      if (was_displaced && name != joining.name()) next.add_displaced(name);
  };
  Step step{with_edited_info(plan_addition(membership, added), note_addition),
            "adds " + describe(added) + ", which asked to join"};
  applicants_.erase(applicant.request.process());
  return step;
}

}  // namespace rallypoint::server
