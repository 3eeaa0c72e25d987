#include "server/clients/api/cluster/cluster_view.h"

#include <algorithm>
#include <vector>

#include "rendezvous/inspect_page.h"

namespace rallypoint::server {
namespace {

using ShownMember = v1::InspectClusterResponse::Member;

/// These tell no more than Status, MemberList and /metrics, which every user may call.
constexpr std::string_view kChecksForUsers[] = {"leader",   "members", "quorum", "lag",
                                                "versions", "syncs",   "quota",  "alarms"};

void add_report(const v1::MemberReport& report, ShownMember& shown) {
  shown.set_problem(report.problem());
  shown.set_applied_index(report.applied_index());
  shown.set_entries_behind(report.entries_behind());
  shown.set_sync_mean_us(report.sync_mean_us());
  shown.set_sync_p99_us(report.sync_p99_us());
  shown.set_release(report.release());
  shown.set_uptime_s(report.uptime_s());
  shown.set_db_bytes(report.db_bytes());
  shown.set_connections(report.connections());
  *shown.mutable_certificates() = report.certificates();
  std::sort(shown.mutable_certificates()->begin(), shown.mutable_certificates()->end(),
            [](const auto& a, const auto& b) { return a.expires_in_s() < b.expires_in_s(); });
}

ShownMember shown_member(const v1::ExaminedMember& member, const v1::MemberReport& own,
                         const ClusterView& view) {
  ShownMember shown;
  shown.set_id(member.id());
  shown.set_name(member.name());
  if (const Member* known = view.find(member.id()))
    for (const std::string& url : known->client_urls) shown.add_client_urls(rendezvous::valid_utf8(url));
  const bool leads = member.id() == own.leader_id() && member.is_connected();
  shown.set_role(leads               ? ShownMember::LEADER
                 : member.is_voter() ? ShownMember::FOLLOWER
                                     : ShownMember::LEARNER);
  shown.set_down_us(member.down_us());
  shown.set_was_never_up(member.was_never_up());
  shown.set_state(member.has_report()     ? ShownMember::UP
                  : member.is_connected() ? ShownMember::SILENT
                                          : ShownMember::DOWN);
  if (!member.has_report()) return shown;
  add_report(member.report(), shown);
  for (const v1::MemberReport::Peer& peer : own.peers())
    if (peer.id() == member.id()) shown.set_round_trip_us(peer.round_trip_us());
  return shown;
}

void add_members(const v1::ExamineResponse& examination, const v1::MemberReport& own, const ClusterView& view,
                 v1::InspectClusterResponse& response) {
  int voters = 0, voters_up = 0, voters_not_ready = 0;
  for (const v1::ExaminedMember& member : examination.members()) {
    *response.add_members() = shown_member(member, own, view);
    voters += member.is_voter() ? 1 : 0;
    voters_up += member.is_voter() && member.is_running() ? 1 : 0;
    voters_not_ready += member.is_voter() && !member.report().problem().empty() ? 1 : 0;
  }
  std::stable_sort(response.mutable_members()->begin(), response.mutable_members()->end(),
                   [](const ShownMember& a, const ShownMember& b) { return a.name() < b.name(); });
  response.set_voters(voters);
  response.set_voters_up(voters_up);
  // A voter that can't serve is no spare, but it may still belong to the quorum.
  const int spare = voters_up - (voters / 2 + 1);
  response.set_may_fail(spare < 0 ? spare : std::max(0, spare - voters_not_ready));
}

void add_visible_findings(const v1::ExamineResponse& examination, v1::InspectClusterResponse& response) {
  std::vector<const v1::Finding*> visible;
  for (const v1::Finding& finding : examination.findings())
    if (response.is_root() || std::ranges::count(kChecksForUsers, finding.check()) != 0)
      visible.push_back(&finding);
  std::ranges::stable_sort(visible, std::greater(), &v1::Finding::severity);
  rendezvous::InspectPage page(0);
  for (const v1::Finding* finding : visible) {
    // Findings have no control characters, so JSON at most doubles their texts.
    if (!page.add(2 * finding->ByteSizeLong() + 100)) break;
    *response.add_findings() = *finding;
  }
}

std::string spare_members_text(const v1::InspectClusterResponse& response) {
  if (response.voters() == 1) return "The cluster stops if its only voter fails.";
  if (response.may_fail() == 0) return "The next failure stops the cluster.";
  if (response.may_fail() == 1) return "One more member may fail.";
  return std::to_string(response.may_fail()) + " more members may fail.";
}

const v1::Finding* find_error(const v1::InspectClusterResponse& response, std::string_view check) {
  for (const v1::Finding& finding : response.findings())
    if (finding.check() == check && finding.severity() == v1::Finding::ERROR) return &finding;
  return nullptr;
}

/// A member that is slow to report may still vote, so a leader and its links prove a quorum.
bool has_lost_quorum(const v1::InspectClusterResponse& response) {
  const auto linked = std::ranges::count_if(response.members(), [](const ShownMember& member) {
    return member.role() != ShownMember::LEARNER && member.state() != ShownMember::DOWN;
  });
  return response.may_fail() < 0 && (response.leader_id() == 0 || 2 * linked <= response.voters());
}

/// Returns false if writes work. Otherwise the outage begins with the verdict, and goes on with the remedy.
bool add_outage(v1::InspectClusterResponse& response) {
  const auto set = [&](const std::string& verdict, const std::string& remedy) {
    response.set_severity(v1::Finding::ERROR);
    response.set_verdict(verdict);
    response.set_outage(verdict + " " + remedy);
    return true;
  };
  const std::string effect = "No key can be changed, and no job can start or restart. ";
  if (const v1::Finding* quorum = find_error(response, "quorum");
      quorum != nullptr && has_lost_quorum(response))
    return set("No quorum: " + std::to_string(response.voters_up()) + " of " +
                   std::to_string(response.voters()) + " voters answer, so writes fail.",
               effect + quorum->remedy());
  if (response.leader_id() == 0)
    return set("This member has no leader, so writes fail.",
               effect + "An election takes a few seconds. If this lasts, run `rallypoint doctor`.");
  for (const std::string_view check : {"alarms", "quota"})
    if (const v1::Finding* error = find_error(response, check)) return set(error->text(), error->remedy());
  return false;
}

void add_verdict(v1::InspectClusterResponse& response) {
  if (add_outage(response)) return;
  const v1::Finding& worst = response.findings(0);
  response.set_severity(worst.severity() >= v1::Finding::WARNING ? worst.severity() : v1::Finding::OK);
  if (response.severity() == v1::Finding::OK)
    response.set_verdict("Healthy. " + spare_members_text(response));
  else if (worst.check() == "members")
    response.set_verdict(worst.text() + " " + spare_members_text(response));
  else
    response.set_verdict(worst.text());
}

}  // namespace

void complete_cluster_view(const v1::ExamineResponse& examination, const ClusterView& view,
                           v1::InspectClusterResponse& response) {
  const auto self =
      std::ranges::find(examination.members(), examination.examined_by(), &v1::ExaminedMember::id);
  const v1::MemberReport& own = self->report();
  response.set_age_us(examination.age_us());
  response.set_cluster_id(own.cluster_id());
  response.set_answered_by(examination.examined_by());
  response.set_leader_id(own.leader_id());
  response.set_term(own.term());
  response.set_cluster_version(own.cluster_version());
  response.mutable_storage()->set_quota_bytes(own.quota_bytes());
  for (const v1::MemberReport::Alarm& raised : own.alarms()) {
    v1::InspectClusterResponse::Alarm& alarm = *response.add_alarms();
    alarm.set_member_id(raised.member_id());
    alarm.set_type(raised.type());
    alarm.set_remedy(raised.remedy());
  }
  add_members(examination, own, view, response);
  add_visible_findings(examination, response);
  add_verdict(response);
}

}  // namespace rallypoint::server
