#include "server/doctor/findings.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <boost/locale/encoding_utf.hpp>
#include <set>

#include "raft/base/cluster_advice.h"
#include "raft/base/cluster_version.h"
#include "server/doctor/check.h"

namespace rallypoint::server {
namespace doctor {

Check::Check(const char* name, const v1::ExamineRequest& request, v1::ExamineResponse& response,
             bool is_compacted_regularly)
    : name_(name), request_(request), response_(response), is_compacted_regularly_(is_compacted_regularly) {
  for (const Examined& member : response.members())
    if (member.has_report()) reporters_.push_back(&member);
}

const Report& Check::newest() const {
  const auto applied = [](const Examined* member) { return member->report().applied_index(); };
  return std::ranges::max(reporters_, {}, applied)->report();
}

const Examined* Check::find(uint64_t id) const {
  for (const Examined& member : members())
    if (member.id() == id) return &member;
  return nullptr;
}

std::string Check::name_of(uint64_t id) const {
  const Examined* member = find(id);
  if (member != nullptr && !member->name().empty()) return member->name();
  return id == 0 ? "this member" : fmt::format("{:x}", id);
}

bool Check::is_older_release(const Examined& member) const {
  if (member.has_report() || !member.is_connected()) return false;
  // Each release that knows cluster version 5 answers pings.
  for (const Examined* reporter : reporters_)
    for (const Report::Peer& peer : reporter->report().peers())
      if (peer.id() == member.id() && peer.has_answered()) return false;
  return newest().cluster_version() < static_cast<uint32_t>(since::kDoctorReports);
}

bool Check::has_quorum() const {
  int voters = 0, reachable = 0;
  bool has_leader = false;
  for (const Examined& member : members()) {
    voters += member.is_voter();
    reachable += member.is_voter() && (member.has_report() || is_older_release(member));
    has_leader |= member.report().leader_id() != 0;
  }
  return has_leader && 2 * reachable > voters;
}

void Check::add(v1::Finding::Severity severity, const std::string& text, const std::string& remedy) {
  v1::Finding& finding = *response_.add_findings();
  finding.set_severity(severity);
  finding.set_check(name_);
  finding.set_text(printable_text(text));
  finding.set_remedy(remedy);
}

void Check::add(v1::Finding::Severity severity, const Examined& member, const std::string& text,
                const std::string& remedy) {
  add(severity, name_of(member.id()) + ": " + text, remedy);
  response_.mutable_findings()->rbegin()->set_member_id(member.id());
}

std::string bytes_text(uint64_t bytes) {
  const auto value = static_cast<double>(bytes);
  if (value >= 1e9) return fmt::format("{:.1f} GB", value / 1e9);
  return value >= 1e6 ? fmt::format("{:.1f} MB", value / 1e6) : fmt::format("{:.1f} kB", value / 1e3);
}

std::string time_text(double seconds) {
  constexpr double kMinute = 60, kHour = 3600, kDay = 86400;
  if (seconds >= 2 * kDay) return fmt::format("{:.0f} days", seconds / kDay);
  if (seconds >= 2 * kHour) return fmt::format("{:.0f} h", seconds / kHour);
  if (seconds >= 2 * kMinute) return fmt::format("{:.0f} min", seconds / kMinute);
  return seconds >= 1 ? fmt::format("{:.1f} s", seconds) : fmt::format("{:.1f} ms", seconds * 1e3);
}

std::string count_text(uint64_t count, const std::string& noun) {
  return fmt::format("{} {}{}", count, noun, count == 1 ? "" : "s");
}

// The checks in the order of their output. Scripts depend on the names.
// deploy/reference/generate makes docs/reference/checks.md from the comments. It replaces a name in braces
// by the value of that constant, so the manual has the thresholds that the checks use.
constexpr std::pair<const char*, std::string (*)(Check&)> kDoctorChecks[] = {
    // Checks: All members and endpoints belong to one cluster.
    // Error: The endpoints or the peer URLs lead to different clusters, a member has no cluster yet, a
    //   member's data differs, or a cluster and its recovered successor both take writes.
    {"cluster", check_cluster},
    // Checks: All members know the same leader.
    // Error: There is no leader, or the members disagree.
    {"leader", check_leader},
    // Checks: All members answer and can serve clients.
    // Error: A member can't be reached, has never started, or can't serve.
    // Warning: A member is connected, but sends no report within {kReportTimeout}.
    {"members", check_members},
    // Checks: A majority of the voters runs, and one more may fail.
    // Error: No majority of the voters answers.
    // Warning: The next failure stops the cluster. A voter that can't serve does not count.
    // Note: The cluster has one voter.
    {"quorum", check_quorum},
    // Checks: Each member applies the log in time.
    // Warning: A member has not applied an entry {kMeasureTimeout} after its commit.
    {"lag", check_lag},
    // Checks: All members run the same release.
    // Warning: The releases differ, a member's release has no doctor, a downgrade is not finished, or only
    //   some members have `--compat=0.2`.
    // Note: The cluster version is lower than all members allow.
    {"versions", check_versions},
    // Checks: The disks sync the log quickly. It covers the last one to two periods of {kSyncPeriod}.
    // Warning: The mean of at least {kSyncsMin} syncs is above {kSyncMeanMaxUs}, or the 99th percentile of at
    //   least {kSyncsForP99Min} syncs is above {kSyncP99MaxUs}.
    {"syncs", check_syncs},
    // Checks: The running members reach each other quickly.
    // Warning: Two members have no link, one does not answer within {kMeasureTimeout}, or
    //   {kRoundTripsPerElection} round trips take longer than `--election-timeout`.
    {"network", check_network},
    // Checks: The clocks of the members agree.
    // Warning: Two clocks differ by more than {kClockDifferenceMaxSeconds}.
    {"clocks", check_clocks},
    // Checks: Each member can accept more clients.
    // Error: A member has reached its limit of open files or `--max-client-connections`.
    // Warning: A member uses {kNearlyFull} of one of these limits.
    {"descriptors", check_descriptors},
    // Checks: Each member has free memory, on its machine or in its cgroup.
    // Warning: Less than a tenth of the memory and less than {kAmpleMemoryBytes} are free.
    // Note: The quotas let clients store more data than fits into the memory.
    {"memory", check_memory},
    // Checks: Each data directory has room to receive a snapshot.
    // Error: Less than {kDiskFreeMinBytes} are free.
    // Warning: Less than {kDiskReserveBytes} plus twice the size of the data are free.
    {"disk", check_disk},
    // Checks: The file system of each data directory keeps synced data.
    // Warning: It is in memory, as tmpfs is, or it is mounted with {kSyncDefeatingOptions}.
    // Note: It is an overlay, as in a container without a volume.
    {"filesystem", check_file_system},
    // Checks: The v3 keys fit into `--quota-backend-bytes`.
    // Error: The quota is full.
    // Warning: {kNearlyFull} of the quota are used.
    {"quota", check_quota},
    // Checks: The quotas of prefixes and the other limits of the cluster have room.
    // Error: A limit of the cluster is reached.
    // Warning: {kNearlyFullLimit} of such a limit or of the quota of a prefix are used.
    {"limits", check_limits},
    // Checks: No alarm is raised.
    // Error: The alarm NOSPACE or CORRUPT is raised.
    {"alarms", check_alarms},
    // Checks: Old revisions are compacted, by the members or regularly by a client.
    // Warning: Only some members compact automatically. Or nothing compacts, most data is old revisions, and
    //   they take more than {kUncompactedMegabytesMax} MB or half of the quota is used.
    // Note: Automatic compaction is off, and the called member has seen fewer than {kRegularCompactions}
    //   compactions by clients, or two are overdue.
    {"compaction", check_compaction},
    // Checks: The certificates and CAs that the members use are valid.
    // Error: One has expired, or is not valid yet.
    // Warning: One expires within {kCertificateWarningSeconds}.
    {"certificates", check_certificates},
    // Checks: The ports that other machines can reach use TLS.
    // Warning: Such a client, peer or TCPStore port has no TLS, or such a peer port does not verify its
    //   callers.
    {"tls", check_tls},
    // Checks: Authentication is on.
    // Warning: It is off, and other machines can connect without a certificate.
    // Note: It is off.
    {"users", check_users},
    // Checks: Each member with `--backup-dir` makes its backups.
    // Warning: A member's last attempt has failed, or its newest backup is older than two intervals. Or it
    //   has none after two intervals or after {kFirstBackupSeconds}.
    // Note: No backups are scheduled, or a member has not saved its first one yet.
    {"backup", check_backup},
    // Checks: The cluster applies writes as fast as its clients send them.
    // Warning: A member refuses writes, or lets them wait for over a second. It names the busiest writer.
    // Note: It has done so in the last five minutes.
    {"load", check_load},
    // Checks: Each data directory has the marker that stops an etcd which starts there by accident.
    // Note: A directory lacks it, as those of earlier releases do.
    {"marker", check_marker},
};

// Checks: With `--wanted-size-file`, the cluster has the size that the files ask for.
// Warning: A file has no valid number, or the files differ.
// Note: The number of voters is not the wanted size. This is normal while the cluster grows or shrinks.
constexpr const char* kSizeCheck = "size";

}  // namespace doctor

void add_findings(const v1::ExamineRequest& request, v1::ExamineResponse& response,
                  bool is_compacted_regularly) {
  using namespace doctor;
  const Check all("", request, response);
  for (Examined& member : *response.mutable_members())
    member.set_is_running(member.has_report() || all.is_older_release(member));
  // A good result must not seem to hold for a member that was not examined.
  std::vector<std::string> unexamined;
  for (const Examined& member : response.members())
    if (!member.has_report()) unexamined.push_back(all.name_of(member.id()));
  const std::string scope = unexamined.empty() ? "" : " Not examined: " + list_in_words(unexamined) + ".";
  for (const auto& [name, run] : kDoctorChecks) {
    Check check(name, request, response, is_compacted_regularly);
    const int before = response.findings_size();
    const std::string summary = run(check);
    if (response.findings_size() == before) check.add(v1::Finding::OK, summary + scope, "");
  }
}

void add_size_findings(const std::vector<SizeFile>& files, v1::ExamineResponse& response) {
  doctor::Check check(doctor::kSizeCheck, v1::ExamineRequest::default_instance(), response);
  const int before = response.findings_size();
  std::set<unsigned> sizes;
  std::vector<std::string> texts;
  for (const SizeFile& file : files) {
    if (!file.error.empty())
      check.add(v1::Finding::WARNING, *check.find(file.member_id), file.error + ".",
                "Correct the file. Until then, this member does not follow a new size.");
    if (file.size == 0) continue;
    sizes.insert(file.size);
    texts.push_back(fmt::format("{} has {}", check.name_of(file.member_id), file.size));
  }
  if (sizes.size() > 1)
    check.add(
        v1::Finding::WARNING, fmt::format("The wanted sizes differ: {}.", fmt::join(texts, ", ")),
        "Write the same number into each --wanted-size-file. The cluster shrinks only if the leader and a "
        "majority agree.");
  const auto voters = std::ranges::count_if(response.members(), &v1::ExaminedMember::is_voter);
  // This is normal while a cluster grows or shrinks.
  if (sizes.size() == 1 && voters != 0 && voters != *sizes.begin())
    check.add(v1::Finding::NOTE,
              fmt::format("The wanted size is {}, but the cluster has {}.", *sizes.begin(),
                          doctor::count_text(voters, "voter")),
              voters < *sizes.begin()
                  ? "Start the missing members. If they run, their logs say why they wait."
                  : "If this lasts, check that the members that stay run and reach each other.");
  if (!sizes.empty() && response.findings_size() == before)
    check.add(v1::Finding::OK, fmt::format("The wanted size is {}.", *sizes.begin()), "");
}

std::string printable_text(std::string_view bytes) {
  std::string text = boost::locale::conv::utf_to_utf<char>(bytes.data(), bytes.data() + bytes.size());
  std::ranges::replace_if(text, [](unsigned char c) { return c < 0x20 || c == 0x7f; }, '?');
  return text;
}

}  // namespace rallypoint::server
