#include "server/lifecycle/startup/member_state.h"

#include <algorithm>
#include <set>
#include <utility>

#include "raft/base/reason.h"
#include "server/common/obs/logging.h"
#include "server/common/system/checked_file.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/directory/quarantine.h"

namespace rallypoint::server {
namespace {

/// A member asks at this interval while it has no leader or has seen another cluster.
constexpr Duration kDoubtPeriod = Duration::millis(500);
constexpr Duration kCheckPeriod = Duration::seconds(10);

/// After a failure, such as a full disk, the member tries to adapt the marker again at this interval.
constexpr Duration kMarkerRetryPeriod = Duration::seconds(30);

/// Each release that knows this version may soon run on the directory.
ClusterVersion version_for_marker(const pb::ClusterAnswer& own) {
  return static_cast<ClusterVersion>(own.downgrade_to() != 0 ? own.downgrade_to() : own.cluster_version());
}

}  // namespace

Result<bool> MemberState::load(const pb::ClusterAnswer& description) {
  raft::RestoredState& log = node_->restored;
  const auto own =
      describe_log(node_->identity, log.snapshot, log.entries, std::max(log.hard_state.commit, log.applied));
  if (!own.is_ok()) return own.status();
  data_.own = *own;
  data_.own.MergeFrom(description);
  logged_at_start_ = data_.own.progress().last_index();
  if (was_removed(data_.own.info(), node_->identity.member)) {
    node_.reset();
    RALLY_RETURN_IF_ERROR(act_on({Finding::Kind::kRemoved, "its removal was committed"}).error);
    return false;
  }
  RALLY_RETURN_IF_ERROR(check_options(context_.options, node_->identity, data_.own.info()));
  if (const auto stored = read_peers_file(context_.fs, context_.dir);
      stored && stored->cluster_id() == data_.file.cluster_id())
    for (const auto& receipt : stored->receipts()) log.receipts.push_back(receipt_of(receipt));
  RALLY_RETURN_IF_ERROR(context_.fs.remove_all(context_.dir + "/" + kFirstStartFile));
  RALLY_RETURN_IF_ERROR(forget_way_back(context_.fs, context_.dir));
  return true;
}

Result<Bootstrapped> MemberState::take_node() {
  Bootstrapped node = std::move(*std::exchange(node_, std::nullopt));
  if (data_.file.name() != context_.options.name) {
    log_info("this member has a new name", {{"old_name", data_.file.name()}});
    data_.file.set_name(node.identity.name = context_.options.name);
    RALLY_RETURN_IF_ERROR(write_identity(context_.fs, context_.dir, data_.file));
  }
  context_.marker().maintain();
  return node;
}

Duration MemberState::survey_period(Instant now) const {
  return now - leader_seen_at_ >= kDoubtPeriod || is_in_doubt_ ? kDoubtPeriod : kCheckPeriod;
}

void MemberState::set_advice(Advice advice) {
  context_.advice = std::move(advice);
  context_.log_advice(context_.advice.text);
}

bool MemberState::decides_alone() const {
  const bool is_only_voter =
      data_.own.voters_size() == 1 && data_.own.voters(0).member() == data_.own.self().id();
  return is_only_voter || context_.has_request();
}

std::vector<std::string> MemberState::begin_survey() {
  is_in_doubt_ = false;
  std::set<std::string> urls(callers_.begin(), callers_.end());
  urls.insert(rival_urls_.begin(), rival_urls_.end());
  const auto add = [&](const pb::ClusterInfo::Member& one) {
    urls.insert(one.peer_urls().begin(), one.peer_urls().end());
  };
  if (data_.own.info().members_size() > 1) std::ranges::for_each(data_.own.info().members(), add);
  // All peers that the log names may have been replaced or moved while this member was stopped.
  if ((data_.own.info().members_size() == 1 || data_.own.leader() == 0) && !data_.file.is_drill()) {
    for (const Url& url : context_.options.join) urls.insert(url.to_string());
    for (const InitialMember& member : context_.options.initial_cluster)
      if (member.name != context_.options.name) add(listed_as(member.name, member.peer_urls));
  }
  return {urls.begin(), urls.end()};
}

LifecycleVerdict MemberState::update(pb::ClusterAnswer own, const NodeNews& news, Instant now) {
  for (const std::string& url : news.callers)
    if (callers_.size() < kCallerUrlsMax) callers_.push_back(url);
  data_.own = std::move(own);
  if (data_.own.leader() != 0) {
    leader_seen_at_ = now;
    has_seen_leader_ = true;
    if (ends_with_leader(context_.advice.reason)) set_advice({});
  }
  is_in_doubt_ |= data_.own.is_unused() && data_.own.info().members_size() == 1 && !news.guests.empty();
  is_in_doubt_ |= news.was_refused || !news.callers.empty() || context_.has_request();

  follow_version(now);

  if (news.removal) return act_on({Finding::Kind::kRemoved, *news.removal});
  if (news.is_rolled_back || news.is_contradicted) {
    const std::string reason = news.is_rolled_back ? kOlderCopyReason : kLostWritesReason;
    log_error(reason +
              "; this member stops voting, and returns as a learner when a leader replaces its data");
    const Status noted = leave_quarantine_note(context_.fs, context_.dir, reason, data_.way_back_from_here());
    return noted.is_ok() ? context_.restart_after(nullptr) : LifecycleVerdict::failure(noted);
  }

  store_peers();
  return {};
}

void MemberState::follow_version(Instant now) {
  // After a crash the state repeats versions that the marker has already left behind.
  const pb::ClusterAnswer::Progress& progress = data_.own.progress();
  if (progress.applied() < std::min(logged_at_start_, progress.last_index())) return;
  // A state begins with the lowest version, so only a version that sinks shows a downgrade.
  const ClusterVersion version = version_for_marker(data_.own);
  const bool sinks = data_.own.downgrade_to() != 0 || version < marker_version_;
  if (sinks) expect_older_release(now);
  if (sinks || version >= since::kEtcdMarker || marker_version_) adapt_marker(now);
}

void MemberState::expect_older_release(Instant now) {
  if (!std::exchange(expects_older_release_, true)) marker_retry_at_ = now;
}

void MemberState::adapt_marker(Instant now) {
  const ClusterVersion version = version_for_marker(data_.own);
  if (std::exchange(marker_version_, version) == version && (!marker_retry_at_ || now < *marker_retry_at_))
    return;
  marker_retry_at_.reset();
  if (!context_.marker().follow_cluster(version, expects_older_release_))
    marker_retry_at_ = now + kMarkerRetryPeriod;
}

void MemberState::store_peers() {
  pb::ClusterAnswer stored = data_.own;
  stored.clear_refusals();
  stored.mutable_moved_urls()->Assign(moved_urls_.begin(), moved_urls_.end());
  if (std::string bytes = stored.SerializeAsString();
      data_.own.info().members_size() > 1 && bytes != stored_peers_) {
    write_peers_file(context_.fs, context_.dir, stored);
    stored_peers_ = std::move(bytes);
  }
}

void MemberState::observe(const Survey& survey, Instant now) {
  callers_.clear();
  rival_urls_.clear();
  for (const PeerAnswer& one : survey) {
    const bool is_own = one.answer.cluster_id() == data_.file.cluster_id();
    if (!is_own && has_data(one.answer)) rival_urls_.push_back(one.url);
    // This member may have been down during a downgrade.
    if (is_own && predates_marker_file(one)) expect_older_release(now);
    if (is_own && predates_marker(one) && context_.is_running &&
        version_for_marker(data_.own) < since::kEtcdMarker)
      adapt_marker(now);
    if (is_own && node_)
      for (const auto& receipt : one.answer.receipts())
        node_->restored.receipts.push_back(receipt_of(receipt));
  }
}

LifecycleVerdict MemberState::judge(const Survey& survey) {
  Finding finding = check_self(data_.own, has_seen_leader_, survey);
  // A member that was removed while it was down ends like one that ran, and does not ask to join again.
  // But etcd's operators delete member/ before they add a member anew.
  if (finding.kind == Finding::Kind::kRemoved && !context_.is_running && !decides_alone() &&
      data_.own.progress().last_index() != 0 && !context_.marker().was_deleted())
    return {};
  if (finding.kind != Finding::Kind::kNone) return act_on(finding);
  if (Status kept = data_.keep_beside(finding.kept_beside); !kept.is_ok())
    return LifecycleVerdict::failure(std::move(kept));
  // The command that the advice names reads the new URLs from the file.
  if (std::exchange(moved_urls_, finding.moved_urls) != finding.moved_urls && context_.is_running)
    store_peers();
  if (context_.is_running) set_advice({std::move(finding.text), finding.reason, std::move(finding.reports)});
  is_in_doubt_ |= !context_.advice.text.empty();
  return {};
}

/// The node serves until it has stopped, so it may have acknowledged a write since its last report.
LifecycleVerdict MemberState::give_up_unless_written(std::function<Status()> give_up) {
  return context_.restart_after(
      [this, seen = data_.own.progress().last_index(), give_up = std::move(give_up)] {
        const auto stopped = describe_stopped_member(context_.fs, context_.dir, identity_of(data_.file));
        if (!stopped.is_ok()) return stopped.status();
        if (stopped->progress().last_index() <= seen) return give_up();
        log_warning("this member keeps its cluster for now, because a write has arrived while it stopped");
        return Status::ok();
      });
}

LifecycleVerdict MemberState::act_on(const Finding& finding) {
  const auto restart_unless = [&](const Status& status) {
    return status.is_ok() ? context_.restart_after(nullptr) : LifecycleVerdict::failure(status);
  };
  pb::WayBack way = data_.way_back_from_here();
  switch (finding.kind) {
    case Finding::Kind::kNone:
      return {};
    case Finding::Kind::kClone:
      return LifecycleVerdict::failure(Status::failed_precondition(
          finding.text +
          ", so this one runs on a copy of its data directory, or was replaced. To make it a " +
          "member of its own, empty " + context_.dir + " and give it another --name and peer URL"));
    case Finding::Kind::kRemoved: {
      const std::string how_to_return =
          "To run it again, add it (member add) or give it --join; it then sets its data aside";
      way.mutable_info()->add_removed(data_.file.member_id());
      const Status noted = data_.write_stopped(
          way, pb::WayBack::REMOVED, "this member was removed from the cluster. " + how_to_return, true);
      // A member without entries may have got the id of the member that it replaces.
      if (!context_.is_running || context_.wanted_size != 0 || data_.own.progress().last_index() == 0) {
        log_warning("this member was removed from the cluster, and asks whether it is wanted again",
                    {{"why", finding.text}});
        return restart_unless(noted);
      }
      log_error("this member was removed from the cluster, so it stops; its data directory can be deleted. " +
                    how_to_return,
                {{"why", finding.text}});
      return {LifecycleVerdict::Kind::kLeave};
    }
    case Finding::Kind::kSuperseded:
      log_error(finding.text);
      *way.mutable_info() = finding.successor->info();
      way.set_successor(finding.successor->cluster_id());
      return restart_unless(data_.write_stopped(way, pb::WayBack::SUPERSEDED, finding.text,
                                                contains_log_of(way.info(), data_.own)));
    case Finding::Kind::kClaimed:
      log_error(finding.text);
      *way.mutable_info() = finding.successor->info();
      way.set_successor(finding.successor->cluster_id());
      return give_up_unless_written([this, way, reason = finding.text] {
        return data_.write_stopped(way, pb::WayBack::RETIRED, reason, false);
      });
    case Finding::Kind::kPremature:
      log_warning(finding.text);
      return give_up_unless_written([this] {
        // After a crash in the next step, the directory counts as empty.
        RALLY_RETURN_IF_ERROR(write_checked_file(context_.fs, context_.dir, kFirstStartFile, "\n"));
        return retire_data(context_.fs, context_.dir).status();
      });
    case Finding::Kind::kOrphaned:
      log_warning(finding.text + "; this member has none either, and gives up its identity");
      return context_.restart_after([this] { return give_up_identity(context_.fs, context_.dir); });
  }
  return {};
}

}  // namespace rallypoint::server
