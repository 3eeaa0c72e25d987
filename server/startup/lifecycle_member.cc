// The part of Lifecycle for a directory that is a member.
#include <algorithm>
#include <set>
#include <utility>

#include "server/coordination/cluster_info.h"
#include "server/obs/logging.h"
#include "server/startup/lifecycle.h"
#include "server/startup/quarantine.h"
#include "server/system/checked_file.h"

namespace rallypoint::server {
namespace {

/// The oldest is forgotten.
constexpr int kKeptBesideMax = 16;

}  // namespace

bool Lifecycle::decides_alone() const {
  const bool is_only_voter = own_.voters_size() == 1 && own_.voters(0).member() == own_.self().id();
  return is_only_voter || has_request();
}

std::vector<std::string> Lifecycle::urls_to_check() const {
  std::set<std::string> urls(callers_.begin(), callers_.end());
  urls.insert(rival_urls_.begin(), rival_urls_.end());
  const auto add = [&](const pb::ClusterInfo::Member& one) {
    urls.insert(one.peer_urls().begin(), one.peer_urls().end());
  };
  if (own_.info().members_size() > 1) std::ranges::for_each(own_.info().members(), add);
  // All peers that the log names may have been replaced or moved while this member was stopped.
  if ((own_.info().members_size() == 1 || own_.leader() == 0) && !file_.is_drill()) {
    for (const Url& url : options_.join) urls.insert(url.to_string());
    for (const InitialMember& member : options_.initial_cluster)
      if (member.name != options_.name) add(listed_as(member.name, member.peer_urls));
  }
  return {urls.begin(), urls.end()};
}

Lifecycle::Verdict Lifecycle::update_member(const pb::ClusterAnswer& report, const NodeNews& news,
                                            Instant now) {
  own_ = report;
  own_.MergeFrom(description());
  if (own_.leader() != 0) {
    leader_seen_at_ = now;
    has_seen_leader_ = true;
    if (ends_with_leader(advice_.reason)) set_advice({});
  }
  is_in_doubt_ |= news.was_refused || !news.callers.empty() || has_request();

  if (news.removal) return act_on({Finding::Kind::kRemoved, *news.removal});
  if (news.is_rolled_back || news.is_contradicted) {
    const std::string reason = news.is_rolled_back ? kOlderCopyReason : kLostWritesReason;
    log_error(reason +
              "; this member stops voting, and returns as a learner when a leader replaces its data");
    const Status noted = leave_quarantine_note(fs_, dir_, reason, way_back_from_here());
    return noted.is_ok() ? restart_after(nullptr) : failure(noted);
  }

  store_peers();
  return {};
}

void Lifecycle::store_peers() {
  pb::ClusterAnswer stored = own_;
  stored.clear_refusals();
  stored.mutable_moved_urls()->Assign(moved_urls_.begin(), moved_urls_.end());
  if (std::string bytes = stored.SerializeAsString();
      own_.info().members_size() > 1 && bytes != stored_peers_) {
    write_peers_file(fs_, dir_, stored);
    stored_peers_ = std::move(bytes);
  }
}

Lifecycle::Verdict Lifecycle::judge_member(const Survey& survey, Instant now) {
  callers_.clear();
  rival_urls_.clear();
  for (const PeerAnswer& one : survey) {
    const bool is_own = one.answer.cluster_id() == file_.cluster_id();
    if (!is_own && has_data(one.answer)) rival_urls_.push_back(one.url);
    if (is_own && node_)
      for (const auto& receipt : one.answer.receipts())
        node_->restored.receipts.push_back(receipt_of(receipt));
  }
  if (Verdict verdict = take_request(survey, now); verdict.kind != Verdict::Kind::kGoOn) return verdict;
  Finding finding = check_self(own_, has_seen_leader_, survey);
  // A member that was removed while it was down ends like one that ran, and does not ask to join again.
  if (finding.kind == Finding::Kind::kRemoved && !is_running_ && !decides_alone() &&
      own_.progress().last_index() != 0)
    return {};
  if (finding.kind != Finding::Kind::kNone) return act_on(finding);
  if (Status kept = keep_beside(finding.kept_beside); !kept.is_ok()) return failure(std::move(kept));
  // The command that the advice names reads the new URLs from the file.
  if (std::exchange(moved_urls_, finding.moved_urls) != finding.moved_urls && is_running_) store_peers();
  if (is_running_) set_advice({std::move(finding.text), finding.reason});
  is_in_doubt_ |= !advice_.text.empty();
  return {};
}

Status Lifecycle::keep_beside(const std::vector<uint64_t>& successors) {
  auto& kept = *member_file().mutable_kept_beside();
  bool has_changed = false;
  for (const uint64_t successor : successors) {
    if (successor == 0 || std::ranges::count(kept, successor) != 0) continue;
    if (kept.size() == kKeptBesideMax) kept.erase(kept.begin());
    kept.Add(successor);
    has_changed = true;
  }
  *own_.mutable_kept_beside() = kept;
  return has_changed ? write_identity(fs_, dir_, member_file()) : Status::ok();
}

pb::WayBack Lifecycle::way_back_from_here() const {
  pb::WayBack way;
  way.set_cluster_id(own_.cluster_id());
  way.set_member_id(own_.self().id());
  *way.mutable_info() = own_.info();
  return way;
}

Status Lifecycle::write_stopped(pb::WayBack way, pb::WayBack::Cause cause, std::string reason,
                                bool may_return) {
  way.set_cause(cause);
  way.set_reason(std::move(reason));
  way.set_may_return(may_return);
  return write_checked_file(fs_, dir_, kStoppedFile, way.SerializeAsString());
}

Lifecycle::Verdict Lifecycle::act_on(const Finding& finding) {
  const auto restart_unless = [&](const Status& status) {
    return status.is_ok() ? restart_after(nullptr) : failure(status);
  };
  pb::WayBack way = way_back_from_here();
  switch (finding.kind) {
    case Finding::Kind::kNone:
      return {};
    case Finding::Kind::kClone:
      return failure(Status::failed_precondition(
          finding.text +
          ", so this one runs on a copy of its data directory, or was replaced. To make it a " +
          "member of its own, empty " + dir_ + " and give it another --name and peer URL"));
    case Finding::Kind::kRemoved: {
      const std::string how_to_return =
          "To run it again, add it (member add) or give it --join; it then sets its data aside";
      way.mutable_info()->add_removed(file_.member_id());
      const Status noted = write_stopped(way, pb::WayBack::REMOVED,
                                         "this member was removed from the cluster. " + how_to_return, true);
      // A member without entries may have got the id of the member that it replaces.
      if (!is_running_ || wanted_ != 0 || own_.progress().last_index() == 0) {
        log_warning("this member was removed from the cluster, and asks whether it is wanted again",
                    {{"why", finding.text}});
        return restart_unless(noted);
      }
      log_error("this member was removed from the cluster, so it stops; its data directory can be deleted. " +
                    how_to_return,
                {{"why", finding.text}});
      return {Verdict::Kind::kLeave};
    }
    case Finding::Kind::kSuperseded:
      log_error(finding.text);
      *way.mutable_info() = finding.successor->info();
      way.set_successor(finding.successor->cluster_id());
      return restart_unless(
          write_stopped(way, pb::WayBack::SUPERSEDED, finding.text, contains_log_of(way.info(), own_)));
    case Finding::Kind::kOrphaned:
      log_warning(finding.text + "; this member has none either, and gives up its identity");
      return restart_after([this] { return give_up_identity(); });
  }
  return {};
}

}  // namespace rallypoint::server
