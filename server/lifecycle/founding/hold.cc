#include "server/lifecycle/founding/hold.h"

#include <algorithm>

#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/directory/quarantine.h"
#include "storage/fs/disk_budget.h"
#include "storage/fs/disk_failure.h"

namespace rallypoint::server {
namespace {

/// The file STOPPED comes first, because an operator may retire a member that is held already.
Result<std::optional<pb::WayBack>> read_cause(storage::FileSystem& fs, const std::string& dir,
                                              NodeId member) {
  auto stopped = way_back(fs, dir, kStoppedFile);
  if (!stopped.is_ok()) return stopped;
  if (std::optional<pb::WayBack>& way = *stopped) {
    if (way->cause() == pb::WayBack::UNKNOWN)
      way->set_cause(was_removed(way->info(), member) ? pb::WayBack::REMOVED : pb::WayBack::SUPERSEDED);
    return stopped;
  }
  const auto reason = quarantine_reason(fs, dir);
  if (!reason.is_ok()) return reason.status();
  if (!reason->has_value()) return std::optional<pb::WayBack>();
  const auto noted = way_back(fs, dir);
  if (!noted.is_ok()) return noted.status();
  pb::WayBack way = noted->value_or(pb::WayBack());
  way.set_cause(**reason == kOlderCopyReason ? pb::WayBack::OLDER_COPY : pb::WayBack::DIFFERS);
  way.set_reason(**reason);
  return std::optional(std::move(way));
}

pb::ClusterAnswer unread_data(const Identity& identity, const pb::WayBack& way) {
  pb::ClusterAnswer data;
  data.set_cluster_id(identity.cluster_id);
  data.set_stage(pb::ClusterAnswer::MEMBER);
  *data.mutable_info() = way.info();
  if (const auto* self = find_listed(way.info(), identity.member.value())) *data.mutable_self() = *self;
  data.mutable_self()->set_id(identity.member.value());
  return data;
}

bool is_contained_in(const pb::ClusterAnswer& cluster, const pb::ClusterAnswer& data) {
  return !end_of_log(data).index.is_zero() && is_successor_of(cluster, data.cluster_id()) &&
         contains_log_of(cluster.info(), data);
}

}  // namespace

bool Hold::may_be_replaced_by(const pb::ClusterAnswer& cluster, const Survey& survey) const {
  const bool is_own = cluster.cluster_id() == data.cluster_id();
  if (cause() == pb::WayBack::RETIRED) return !is_own;
  if (cause() == pb::WayBack::REMOVED || !has_data(data)) return true;
  if (is_own) return cause() != pb::WayBack::SUPERSEDED;
  const bool serves = std::ranges::any_of(survey, [&](const PeerAnswer& one) {
    return one.answer.cluster_id() == data.cluster_id() && one.answer.leader() != 0;
  });
  return !serves && is_contained_in(cluster, data) &&
         !is_kept_beside(data.cluster_id(), cluster.cluster_id(), survey);
}

bool Hold::may_be_last_copy(const pb::ClusterAnswer& cluster) const {
  if (way.reason() == kLostWritesReason) return true;
  return has_data(data) && cluster.cluster_id() != data.cluster_id() && !is_contained_in(cluster, data);
}

bool Hold::may_vote_again(const Survey& survey) const {
  return cause() == pb::WayBack::SUPERSEDED && (leader_with_quorum(data.cluster_id(), survey) != nullptr ||
                                                is_kept_beside(data.cluster_id(), way.successor(), survey));
}

pb::ClusterAnswer Hold::answer() const {
  pb::ClusterAnswer answer;
  *answer.mutable_held() = data;
  answer.set_cause(cause());
  return answer;
}

std::string Hold::advice(const Survey& survey) const {
  if (cause() != pb::WayBack::OLDER_COPY && cause() != pb::WayBack::DIFFERS) return way.reason();
  const std::string text = way.reason() + ". This member keeps its data until a leader replaces it";
  Survey with_self = survey;
  with_self.push_back({{}, Status::ok(), answer()});
  const Remains remains = find_remains(data, with_self);
  if (remains.has_leader) return text + ", and must reach that leader and a quorum";
  for (const PeerAnswer& one : survey)
    if (is_successor_of(one.answer, data.cluster_id()) && !is_contained_in(one.answer, data))
      return text +
             ". 'rallypoint recover' has replaced its cluster with one that may lack some of its writes. " +
             "To join that one, run " + retire_command(data.cluster_id());
  return text + "; " + remains.advice().text;
}

Result<std::optional<Hold>> read_hold(storage::FileSystem& fs, const std::string& dir,
                                      const Identity& identity, bool reads_log) {
  auto way = read_cause(fs, dir, identity.member);
  if (!way.is_ok()) return way.status();
  if (!way->has_value()) return std::optional<Hold>();
  Hold hold{std::move(**way), {}};
  hold.way.set_cluster_id(identity.cluster_id);
  hold.data = unread_data(identity, hold.way);
  if (reads_log) {
    auto described = describe_stopped_member(fs, dir, identity);
    // The log is read only once, so an error that may pass would hold the member for good.
    Status status = described.status();
    if (storage::is_disk_failure(status) || storage::is_lack_of_room(status)) return status;
    if (described.is_ok()) hold.data = std::move(*described);
  }
  // A log does not have the names under which members have registered.
  for (pb::ClusterInfo::Member& member : *hold.data.mutable_info()->mutable_members())
    if (const auto* named = find_listed(hold.way.info(), member.id());
        named != nullptr && member.name().empty())
      member.set_name(named->name());
  return std::optional(std::move(hold));
}

}  // namespace rallypoint::server
