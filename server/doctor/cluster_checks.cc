// The checks of check.h that compare members, or that judge the replicated data.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cctype>
#include <cmath>
#include <map>
#include <set>

#include "raft/base/cluster_advice.h"
#include "raft/base/compat.h"
#include "raft/base/known_texts.h"
#include "raft/base/reason.h"
#include "server/common/protocol/api.h"
#include "server/doctor/check.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server::doctor {
namespace {

/// etcd warns at the same difference.
constexpr double kClockDifferenceMaxSeconds = 1;
/// etcd's tuning guide asks for an election timeout of at least this many round trips.
constexpr int64_t kRoundTripsPerElection = 10;
/// With more bytes of old revisions, missing compaction is a warning even if the quota is far away.
constexpr uint64_t kUncompactedMegabytesMax = 100;
/// Below this share of the quota, the alarm for a full quota clears itself.
constexpr double kQuotaAlarmShare = 0.95;
/// A backup is overdue after two intervals and this time, which matters only with very short intervals.
constexpr int64_t kBackupGraceSeconds = 2;
/// The first backup is due at the start, so a long interval does not excuse its absence.
constexpr int64_t kFirstBackupSeconds = 600;

/// Maps a description to the members or endpoints that it applies to.
using Groups = std::map<std::string, std::vector<std::string>>;

std::string groups_text(const Groups& groups) {
  std::string text;
  for (const auto& [description, names] : groups)
    text += fmt::format("{}{} ({})", text.empty() ? "" : "; ", description, fmt::join(names, ", "));
  return text;
}

/// An advice has the form "cause; what to do".
void add_advice(Check& check, const Examined& member) {
  const std::string& advice = member.report().advice();
  const Reason reason = known_texts::condition(advice, member.report().advice_reason());
  // This one ends with a command, which must stay as it is.
  if (reason == Reason::kRivalCluster && advice.size() > kRivalAdvice.size())
    return check.add(v1::Finding::ERROR, member, advice.substr(0, kRivalAdvice.size() - 1),
                     advice.substr(kRivalAdvice.size()));
  const size_t separator = advice.find(advice.find("; ") == std::string::npos ? ". " : "; ");
  std::string remedy = separator == std::string::npos ? "check that all members run, and their peer URLs."
                                                      : advice.substr(separator + 2) + ".";
  remedy[0] = static_cast<char>(std::toupper(static_cast<unsigned char>(remedy[0])));
  if (reason == Reason::kDiskFull) remedy = check.with_quorum(remedy, "Free or add space on it.");
  check.add(v1::Finding::ERROR, member, advice.substr(0, separator) + ".", remedy);
}

std::string down_text(const Examined& member) {
  if (member.name().empty()) return "it was added, but has never started.";
  return fmt::format("it can't be reached, and has been down for {}{}.",
                     member.was_never_up() ? "at least " : "",
                     time_text(std::max(1.0, static_cast<double>(member.down_us()) / 1e6)));
}

bool has_full_disk(const Report& report) {
  return report.disk_bytes() != 0 &&
         storage::DiskBudget{report.disk_bytes(), report.disk_free_bytes()}.is_short();
}

bool has_full_quota(const Report& report) {
  return report.quota_bytes() != 0 && static_cast<double>(report.quota_used_bytes()) >=
                                          kQuotaAlarmShare * static_cast<double>(report.quota_bytes());
}

/// A full quota, a full disk and a client all raise NOSPACE. The alarm names the member that has no room.
void add_space_alarm(Check& check, const Report::Alarm& alarm) {
  const Examined* member = check.find(alarm.member_id());
  const Report& report = member != nullptr && member->has_report() ? member->report() : check.newest();
  std::string text = "The alarm NOSPACE is raised, so puts and lease grants fail.";
  if (has_full_disk(report) && member != nullptr && member->has_report())
    text = fmt::format(
        "The disk of {} is full (alarm NOSPACE), so writes that add data fail: puts, lease grants, new jobs, "
        "parameters, barriers, and writes to v2 keys and worker stores.",
        check.name_of(member->id()));
  else if (has_full_quota(report))
    text = "The quota is full (alarm NOSPACE), so puts and lease grants fail.";
  check.add(v1::Finding::ERROR, text, alarm_remedy(alarm.type(), report, check.has_quorum()));
}

void compare_compat(Check& check) {
  Groups values;
  for (const Examined* member : check.reporters()) {
    const std::string& compat = member->report().compat();
    values[compat.empty() ? "none" : compat].push_back(check.name_of(member->id()));
  }
  // The other values do not change how a member treats jobs.
  if (values.size() > 1 && values.contains(compat_name(Compat::k0_2)))
    check.add(v1::Finding::WARNING, "The values of --compat differ: " + groups_text(values) + ".",
              "Give all members the same value. Until then, the keys of a job end with it only if its agents "
              "use a member with 0.2.");
}

}  // namespace

std::string check_cluster(Check& check) {
  Groups clusters;
  for (const Examined* member : check.reporters()) {
    const Report& report = member->report();
    if (report.cluster_id() != 0)
      clusters[fmt::format("{:x}", report.cluster_id())].push_back(check.name_of(member->id()));
    if (!report.advice().empty())
      add_advice(check, *member);
    else if (report.cluster_id() == 0)
      check.add(v1::Finding::ERROR, *member, "it belongs to no cluster yet.",
                "Start the other members of --initial-cluster, and check their peer URLs.");
    if (!report.difference().empty())
      check.add(v1::Finding::ERROR, *member, report.difference() + ".",
                "Save a backup, and report it with `rallypoint doctor --bundle FILE`.");
  }
  for (const auto& endpoint : check.request().endpoints())
    if (endpoint.cluster_id() != 0)
      clusters[fmt::format("{:x}", endpoint.cluster_id())].push_back(endpoint.address());
  if (clusters.size() > 1)
    check.add(
        v1::Finding::ERROR, "The endpoints belong to different clusters: " + groups_text(clusters) + ".",
        check.with_quorum(
            "Correct --endpoints. If they should be one cluster, keep the one with the right data, and add "
            "the other members to it with `rallypoint member add` and empty data directories.",
            "Correct --endpoints. If they should be one cluster, first restore the quorum of the one with "
            "the right data."));
  return fmt::format("Cluster {:x} has {}.", check.newest().cluster_id(),
                     count_text(check.members().size(), "member"));
}

std::string check_leader(Check& check) {
  Groups leaders;
  for (const Examined* member : check.reporters()) {
    const uint64_t leader = member->report().leader_id();
    leaders[leader == 0 ? "no leader" : check.name_of(leader) + " leads"].push_back(
        check.name_of(member->id()));
  }
  if (leaders.size() > 1)
    check.add(
        v1::Finding::ERROR, "The members disagree: " + groups_text(leaders) + ".",
        "Try again, because an election may be running. If it stays, check the links between the members.");
  else if (check.newest().leader_id() == 0)
    check.add(v1::Finding::ERROR, "There is no leader, so all writes and most reads fail.",
              "A majority of the voters must run and reach each other.");
  return fmt::format("{} leads in term {}.", check.name_of(check.newest().leader_id()),
                     check.newest().term());
}

bool is_catching_up(const Examined& member) {
  const Reason reason = known_texts::condition(member.report().problem(), member.report().problem_reason());
  return reason == Reason::kCatchingUp || reason == Reason::kCatchingUpUnregistered;
}

namespace {

SeenMember as_seen_by_doctor(const Check& check, const Examined& member) {
  using State = SeenMember::State;
  SeenMember seen{member.id(), check.name_of(member.id()), member.is_voter(), State::kSilent};
  if (member.is_running())
    seen.state = member.is_voter() && !is_catching_up(member) ? State::kVotes : State::kWithoutVote;
  // An older release sends no report.
  seen.has_leader =
      member.is_running() && (member.has_report() ? member.report() : check.newest()).leader_id() != 0;
  return seen;
}

std::vector<SeenMember> members_seen_by_doctor(const Check& check) {
  std::vector<SeenMember> members;
  for (const Examined& member : check.members()) members.push_back(as_seen_by_doctor(check, member));
  for (const Examined* reporter : check.reporters()) {
    const auto& reports = reporter->report().seen_members();
    add_reports(members, {reports.begin(), reports.end()});
  }
  return members;
}

std::string remedy_for_cluster(const Check& check) {
  const std::string remedy = advise(check.newest().cluster_id(), members_seen_by_doctor(check)).remedy;
  return remedy.empty() ? "Check the links between the members." : remedy + ".";
}

std::string remedy_for_missing_member(const Check& check, uint64_t id) {
  const std::vector<SeenMember> members = members_seen_by_doctor(check);
  const SeenMember& seen = *std::ranges::find(members, id, &SeenMember::id);
  if (seen.state != SeenMember::State::kSilent || seen.link != SeenMember::Link::kNoTrouble)
    return "A process runs at its peer URL, so read its log. " + remedy_for_cluster(check);
  return "Start it. If it runs, check its peer URL, and whether `rallypoint status` shows a full disk.";
}

}  // namespace

std::string check_members(Check& check) {
  for (const Examined& member : check.members()) {
    if (member.has_report() && !member.report().problem().empty())
      check.add(
          v1::Finding::ERROR, member, member.report().problem() + ".",
          is_catching_up(member) ? "`rallypoint status` shows its progress." : "If it stays, read its log.");
    if (member.is_running()) continue;
    if (member.is_connected())
      check.add(v1::Finding::WARNING, member, "it is connected, but sent no report.",
                "Check its load and its disk, and that it can reach the peer URLs of the others.");
    else
      check.add(
          v1::Finding::ERROR, member, down_text(member),
          remedy_for_missing_member(check, member.id()) +
              check.with_quorum(
                  fmt::format(" If it is lost for good, run `rallypoint member remove {:x}`.", member.id()),
                  ""));
  }
  return "All members answer.";
}

std::string check_quorum(Check& check) {
  int voters = 0, running = 0, catching_up = 0;
  for (const Examined& member : check.members()) {
    voters += member.is_voter();
    running += member.is_voter() && member.is_running();
    catching_up += member.is_voter() && !member.report().problem().empty();
  }
  const int spare = running - (voters / 2 + 1);
  const std::string counts = fmt::format("{} of {} voters answer", running, voters);
  if (voters == 0)
    check.add(v1::Finding::ERROR, "This member knows no voters yet.", "Ask a member that has joined.");
  else if (spare < 0)
    check.add(v1::Finding::ERROR, counts + ", which is no majority.", remedy_for_cluster(check));
  else if (voters == 1)
    check.add(v1::Finding::NOTE, "The cluster has one voter, and stops when it fails.",
              remedy_for_cluster(check));
  else if (catching_up > 0 && spare <= catching_up)
    check.add(v1::Finding::WARNING,
              fmt::format("{}, but {} of them must catch up before any may fail.", counts, catching_up),
              remedy_for_cluster(check));
  else if (spare == 0)
    check.add(v1::Finding::WARNING, counts + ", so the next failure stops the cluster.",
              remedy_for_cluster(check));
  return fmt::format("{}, so {} more may fail.", counts, spare - catching_up);
}

std::string check_versions(Check& check) {
  Groups releases;
  uint32_t common_version = UINT32_MAX;
  for (const Examined& member : check.members()) {
    const Report& report = member.report();
    common_version = std::min(common_version, report.newest_cluster_version());
    if (check.is_older_release(member))
      check.add(v1::Finding::WARNING, member, "it runs an older release, which the doctor can't examine.",
                "Restart it with the binary of the other members.");
    if (member.has_report())
      releases[fmt::format("{}, which knows cluster version {}", report.release(),
                           report.newest_cluster_version())]
          .push_back(check.name_of(member.id()));
  }
  const Report& newest = check.newest();
  if (releases.size() > 1)
    check.add(v1::Finding::WARNING, "The releases differ: " + groups_text(releases) + ".",
              fmt::format("Finish the {}: restart the members with the same binary, one after the other.",
                          newest.is_downgraded() ? "downgrade or upgrade" : "upgrade"));
  compare_compat(check);
  if (newest.is_downgraded() && newest.cluster_version() < newest.newest_cluster_version())
    check.add(
        v1::Finding::WARNING,
        fmt::format("A downgrade holds the cluster at version {}.", newest.cluster_version()),
        check.with_quorum("Restart the members with the older binary, or run `rallypoint downgrade cancel`.",
                          "Restart the members with the older binary."));
  else if (newest.cluster_version() < common_version && newest.cluster_id() != 0)
    check.add(v1::Finding::NOTE,
              fmt::format("The cluster version is {}, but all members know {}.", newest.cluster_version(),
                          common_version),
              "It rises by itself when all members are in contact with a leader.");
  return fmt::format("Release {}, cluster version {}{}.", newest.release(), newest.cluster_version(),
                     newest.compat().empty() ? "" : ", --compat=" + newest.compat());
}

std::string check_network(Check& check) {
  int64_t slowest_us = -1;
  std::set<std::pair<uint64_t, uint64_t>> slow_pairs;
  for (const Examined* member : check.reporters()) {
    for (const Report::Peer& peer : member->report().peers()) {
      const Examined* other = check.find(peer.id());
      if (other == nullptr || !other->is_running()) continue;  // check_members() reports it.
      if (!peer.is_connected())
        check.add(v1::Finding::WARNING, *member, "it has no link to " + check.name_of(peer.id()) + ".",
                  "Check firewalls, DNS and peer certificates. Its log has the reason.");
      else if (!peer.has_answered() && other->has_report())
        check.add(v1::Finding::WARNING, *member, check.name_of(peer.id()) + " did not answer it within 1 s.",
                  "Check the network between them in both directions, and the load of both machines.");
      if (!peer.has_answered()) continue;
      slowest_us = std::max(slowest_us, peer.round_trip_us());
      if (peer.round_trip_us() > member->report().election_timeout_us() / kRoundTripsPerElection &&
          slow_pairs.insert(std::minmax({member->id(), peer.id()})).second)
        check.add(v1::Finding::WARNING, *member,
                  fmt::format("a round trip to {} takes {}.", check.name_of(peer.id()),
                              micros_text(peer.round_trip_us())),
                  "Check the network and the load of both machines, or raise --election-timeout to ten round "
                  "trips on all members.");
    }
  }
  return slowest_us < 0 ? "No other member was measured."
                        : "The slowest round trip takes " + micros_text(slowest_us) + ".";
}

std::string check_clocks(Check& check) {
  double largest = -1;
  std::set<std::pair<uint64_t, uint64_t>> wrong_pairs;
  for (const Examined* member : check.reporters()) {
    for (const Report::Peer& peer : member->report().peers()) {
      if (!peer.has_answered()) continue;
      const double difference = std::fabs(static_cast<double>(peer.clock_ahead_us())) / 1e6;
      const double uncertainty = static_cast<double>(peer.round_trip_us()) / 2e6;
      largest = std::max(largest, difference);
      if (difference - uncertainty > kClockDifferenceMaxSeconds &&
          wrong_pairs.insert(std::minmax({member->id(), peer.id()})).second)
        check.add(
            v1::Finding::WARNING,
            fmt::format("The clock of {} is {} {} that of {}.", check.name_of(peer.id()),
                        time_text(difference), peer.clock_ahead_us() > 0 ? "ahead of" : "behind",
                        check.name_of(member->id())),
            "Run NTP on both machines. Tokens, certificates and the times in logs depend on the clocks.");
    }
  }
  return largest < 0 ? "No other member was measured."
                     : "The clocks differ by at most " + time_text(largest) + ".";
}

std::string alarm_remedy(const std::string& type, const Report& report, bool has_quorum) {
  if (!has_quorum)
    return (has_full_disk(report) ? "Free or add disk space. " : "") + std::string(kRestoreQuorumFirst);
  const std::string disarm = " If the alarm stays, run `rallypoint alarm disarm`.";
  if (type != "NOSPACE")
    return "Jobs and v2 keys still work. Save a snapshot of each member, and restart the member whose data "
           "is wrong with an empty data directory." +
           disarm;
  if (has_full_disk(report))
    return "Reads, deletes and the joins of existing jobs still work. Free or add disk space, or delete keys "
           "and run `rallypoint compact REVISION`." +
           disarm;
  if (has_full_quota(report))
    return "Reads, deletes, jobs and v2 keys still work. " + quota_remedy(report) + disarm;
  return "The last put did not fit into the quota, or a disk is full. `rallypoint status` shows both. " +
         quota_remedy(report) + disarm;
}

std::string check_alarms(Check& check) {
  for (const Report::Alarm& alarm : check.newest().alarms()) {
    if (alarm.type() == "NOSPACE")
      add_space_alarm(check, alarm);
    else
      check.add(v1::Finding::ERROR,
                fmt::format("The data of {} differs (alarm {}), so reads and writes of v3 keys fail, and so "
                            "do lease grants.",
                            alarm.member_id() == 0 ? "the members" : check.name_of(alarm.member_id()),
                            alarm.type()),
                alarm_remedy(alarm.type(), check.newest(), check.has_quorum()));
  }
  return "No alarm is raised.";
}

std::string check_compaction(Check& check) {
  const char* const remedy = "Start all members with --auto-compaction-retention=1h.";
  std::vector<std::string> without;
  for (const Examined* member : check.reporters())
    if (!member->report().compacts_automatically()) without.push_back(check.name_of(member->id()));
  if (without.empty()) return "Old revisions are compacted automatically.";

  const Report& report = check.newest();
  // Only bytes measure the history, because the revision jumps at a restore.
  const bool is_mostly_history = report.old_bytes() > report.quota_used_bytes() / 2;
  const bool is_large = report.old_bytes() > kUncompactedMegabytesMax * 1'000'000 ||
                        report.quota_used_bytes() > report.quota_bytes() / 2;
  if (without.size() < check.reporters().size())
    check.add(v1::Finding::WARNING,
              fmt::format("Automatic compaction is off on {}, so it stops while such a member leads.",
                          fmt::join(without, ", ")),
              "Give all members the same --auto-compaction-retention.");
  else if (check.is_compacted_regularly())
    return fmt::format("A client compacts regularly, and has reached revision {} of {}.",
                       report.compacted_revision(), report.revision());
  else if (is_mostly_history && is_large)
    check.add(v1::Finding::WARNING,
              fmt::format("Automatic compaction is off, and the old revisions of {} take {}.",
                          count_text(report.keys(), "key"), bytes_text(report.old_bytes())),
              remedy);
  else
    check.add(v1::Finding::NOTE, "Automatic compaction is off, so old revisions will fill the quota.",
              remedy + std::string(" If a client compacts regularly, as Kubernetes does, this note ends "
                                   "after its third compaction."));
  return "";
}

std::string check_users(Check& check) {
  if (check.newest().has_authentication()) return "Authentication is on.";
  std::vector<std::string> open;
  for (const Examined* member : check.reporters())
    if (std::ranges::any_of(member->report().ports(), [](const Report::Port& port) {
          return port.kind() == Report::Port::CLIENT && !port.is_local() && !port.verifies_callers();
        }))
      open.push_back(check.name_of(member->id()));
  check.add(open.empty() ? v1::Finding::NOTE : v1::Finding::WARNING,
            open.empty() ? "Authentication is off, so every client that can connect has all rights."
                         : fmt::format("Authentication is off, so anybody who reaches {} has all rights.",
                                       fmt::join(open, " or ")),
            check.with_quorum("Run `rallypoint user add root` and `rallypoint auth enable`."));
  return "";
}

/// Each member may have a directory of its own, so the backups of one say nothing about those of another.
std::string check_backup(Check& check) {
  const char* const remedy =
      "Check that its backup directory is writable and has room. It logs each failure.";
  int scheduled = 0;
  int64_t oldest = 0;
  for (const Examined* member : check.reporters()) {
    const Report& report = member->report();
    const int64_t interval = report.backup_interval_s();
    if (interval == 0) continue;
    ++scheduled;
    const int64_t age = report.has_backup() ? report.backup_age_s() : report.uptime_s();
    oldest = std::max(oldest, age);
    std::string text = report.has_backup()
                           ? "its newest backup is " + time_text(static_cast<double>(age)) + " old."
                           : "it has no backup yet.";
    const bool is_late =
        (age - kBackupGraceSeconds) / 2 > interval || (!report.has_backup() && age > kFirstBackupSeconds);
    if (is_late) text += " One is due every " + time_text(static_cast<double>(interval)) + ".";
    if (!report.backup_error().empty())
      text += " The last attempt has failed: " + report.backup_error() + ".";
    if (is_late || !report.backup_error().empty())
      check.add(v1::Finding::WARNING, *member, text, remedy);
    else if (!report.has_backup())
      check.add(v1::Finding::NOTE, *member, text, "If this lasts, look for the cause in its log.");
  }
  if (scheduled == 0)
    check.add(v1::Finding::NOTE, "No backups are scheduled.",
              "Start the members with --backup-dir, or run `rallypoint snapshot save` regularly.");
  return fmt::format("The newest backup is {}{} old.", scheduled > 1 ? "at most " : "",
                     time_text(static_cast<double>(oldest)));
}

}  // namespace rallypoint::server::doctor
