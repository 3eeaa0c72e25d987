// Each rule of the doctor has a change to a healthy cluster that causes its finding, and no other.
#include "server/doctor/findings.h"

#include <gmock/gmock.h>

#include <functional>
#include <set>

namespace rallypoint::server {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;
using Report = v1::MemberReport;

constexpr int64_t kDaySeconds = int64_t{24} * 3600;

Report healthy_report(uint64_t self, uint64_t size) {
  Report report;
  report.set_cluster_id(0xc1);
  report.set_leader_id(1);
  report.set_release("0.1.0");
  report.set_cluster_version(5);
  report.set_newest_cluster_version(5);
  report.set_election_timeout_us(1'000'000);
  for (uint64_t id = 1; id <= size; ++id) {
    if (id == self) continue;
    Report::Peer& peer = *report.add_peers();
    peer.set_id(id);
    peer.set_is_connected(true);
    peer.set_has_answered(true);
    peer.set_round_trip_us(200);
  }
  report.set_syncs(1000);
  report.set_sync_mean_us(500);
  report.set_descriptors_for_clients(1000);
  report.set_connections_max(1000);
  report.set_memory_bytes(4'000'000'000);
  report.set_memory_free_bytes(1'000'000'000);
  report.set_data_dir("/d");
  report.set_file_system("ext4");
  report.set_disk_bytes(100'000'000'000);
  report.set_disk_free_bytes(1'000'000'000);
  report.set_quota_bytes(1'000'000);
  report.set_compacts_automatically(true);
  report.add_certificates()->set_expires_in_s(31 * kDaySeconds);
  for (const Report::Port::Kind kind : {Report::Port::CLIENT, Report::Port::PEER}) {
    Report::Port& port = *report.add_ports();
    port.set_kind(kind);
    port.set_url("URL");
    port.set_has_tls(true);
    port.set_verifies_callers(true);
  }
  report.set_has_authentication(true);
  report.set_backup_interval_s(3600);
  report.set_has_backup(true);
  report.set_backup_age_s(7000);
  return report;
}

/// The members are a, b, c and so on, and a leads.
struct Patient {
  explicit Patient(uint64_t size = 3) {
    for (uint64_t id = 1; id <= size; ++id) {
      v1::ExaminedMember& member = *reports.add_members();
      member.set_id(id);
      member.set_name(std::string(1, static_cast<char>('a' + id - 1)));
      member.set_is_voter(true);
      member.set_is_connected(true);
      *member.mutable_report() = healthy_report(id, size);
    }
  }
  Report& b() { return *reports.mutable_members(1)->mutable_report(); }
  void change_all(const std::function<void(Report&)>& change) {
    for (v1::ExaminedMember& member : *reports.mutable_members())
      if (member.has_report()) change(*member.mutable_report());
  }
  void silence(int index, bool is_connected) {
    reports.mutable_members(index)->clear_report();
    reports.mutable_members(index)->set_is_connected(is_connected);
    change_all([&](Report& report) {
      for (Report::Peer& peer : *report.mutable_peers()) {
        if (peer.id() != reports.members(index).id()) continue;
        peer.set_has_answered(false);
        peer.set_is_connected(is_connected);
      }
    });
  }
  /// Returns the findings that are not OK, as "WARNING check: text".
  [[nodiscard]] std::vector<std::string> faults() const {
    v1::ExamineResponse response = reports;
    add_findings(request, response, is_compacted_regularly);
    std::vector<std::string> lines;
    std::set<std::string> checks;
    for (const v1::Finding& finding : response.findings()) {
      checks.insert(finding.check());
      EXPECT_NE(finding.text(), "");
      EXPECT_EQ(finding.remedy().empty(), finding.severity() == v1::Finding::OK) << finding.text();
      if (finding.severity() != v1::Finding::OK)
        lines.push_back(v1::Finding::Severity_Name(finding.severity()) + " " + finding.check() + ": " +
                        finding.text());
    }
    EXPECT_EQ(checks.size(), 23U);
    return lines;
  }

  v1::ExamineRequest request;
  v1::ExamineResponse reports;
  bool is_compacted_regularly = false;
};

struct Cause {
  const char* finding;  ///< Empty if the change is harmless.
  std::function<void(Report&)> change;
};

void expect_only(const Patient& patient, const std::string& finding) {
  if (finding.empty())
    EXPECT_THAT(patient.faults(), IsEmpty());
  else
    EXPECT_THAT(patient.faults(), ElementsAre(HasSubstr(finding)));
}

TEST(Findings, OneMemberCausesEach) {
  const Cause causes[] = {
      {"", [](Report&) {}},
      {"ERROR cluster: b: a stranger answers.",
       [](Report& r) { r.set_advice("a stranger answers; stop it"); }},
      {"ERROR cluster: b: two clusters take writes:",
       [](Report& r) { r.set_advice("two clusters take writes: run rallypoint retire --data-dir /d"); }},
      {"ERROR cluster: b: it belongs to no cluster", [](Report& r) { r.set_cluster_id(0); }},
      {"ERROR cluster: b: the data differs", [](Report& r) { r.set_difference("the data differs"); }},
      {"ERROR leader: The members disagree: a leads (a, c); b leads (b)",
       [](Report& r) { r.set_leader_id(2); }},
      {"WARNING lag: b: it is more than 1 s behind, and has yet to apply 7",
       [](Report& r) { r.set_entries_behind(7); }},
      {"WARNING versions: The values of --compat differ: 0.2 (b); none (a, c)",
       [](Report& r) { r.set_compat("0.2"); }},
      {"", [](Report& r) { r.set_compat("0.3"); }},
      {"WARNING versions: The releases differ", [](Report& r) { r.set_release("0.2.0"); }},
      {"WARNING versions: The releases differ", [](Report& r) { r.set_newest_cluster_version(6); }},
      {"WARNING syncs: b: recent syncs of its log took 30.0 ms",
       [](Report& r) { r.set_sync_mean_us(30'000); }},
      {"WARNING syncs: b", [](Report& r) { r.set_sync_p99_us(102'400); }},
      {"", [](Report& r) { r.set_sync_p99_us(102'400), r.set_syncs(99); }},
      {"", [](Report& r) { r.set_sync_mean_us(900'000), r.set_syncs(9); }},
      {"WARNING network: b: a round trip to a takes 101.0 ms",
       [](Report& r) { r.mutable_peers(0)->set_round_trip_us(101'000); }},
      {"",
       [](Report& r) {
         r.mutable_peers(0)->set_round_trip_us(101'000), r.set_election_timeout_us(2'000'000);
       }},
      {"WARNING network: b: it has no link to c",
       [](Report& r) { r.mutable_peers(1)->set_is_connected(false); }},
      {"WARNING network: b: c did not answer",
       [](Report& r) { r.mutable_peers(1)->set_has_answered(false); }},
      {"WARNING clocks: The clock of a is 1.1 s behind that of b",
       [](Report& r) { r.mutable_peers(0)->set_clock_ahead_us(-1'100'000); }},
      {"",
       [](Report& r) {
         r.mutable_peers(0)->set_clock_ahead_us(1'040'000), r.mutable_peers(0)->set_round_trip_us(90'000);
       }},
      {"WARNING descriptors: b: it has 800 open descriptors", [](Report& r) { r.set_descriptors(800); }},
      {"ERROR descriptors: b: it has 1000 open connections", [](Report& r) { r.set_connections(1000); }},
      {"NOTE memory: b: it has memory for", [](Report& r) { r.set_state_allowed_bytes(1); }},
      {"WARNING memory: b: only 300.0 MB of 4.0 GB", [](Report& r) { r.set_memory_free_bytes(300'000'000); }},
      {"", [](Report& r) { r.set_memory_bytes(1'000'000'000'000), r.set_memory_free_bytes(9'000'000'000); }},
      {"", [](Report& r) { r.clear_memory_bytes(), r.clear_memory_free_bytes(); }},
      {"WARNING disk: b: only 1.0 GB are free in /d", [](Report& r) { r.set_db_bytes(400'000'000); }},
      {"ERROR disk: b", [](Report& r) { r.set_disk_free_bytes(0); }},
      {"WARNING filesystem: b: /d is on tmpfs", [](Report& r) { r.set_file_system("tmpfs"); }},
      {"WARNING filesystem: b: /d is on ext4 with nobarrier",
       [](Report& r) { r.set_sync_defeating_option("nobarrier"); }},
      {"NOTE filesystem: b: /d is on overlay", [](Report& r) { r.set_file_system("overlay"); }},
      {"WARNING quota: The keys take 800.0 kB of the quota of 1.0 MB (80%)",
       [](Report& r) { r.set_quota_used_bytes(800'000); }},
      {"Of that, 100.0 kB are live and 700.0 kB are old",
       [](Report& r) { r.set_quota_used_bytes(800'000), r.set_old_bytes(700'000); }},
      {"ERROR quota", [](Report& r) { r.set_quota_used_bytes(1'000'001); }},
      {"WARNING compaction: Automatic compaction is off on b",
       [](Report& r) { r.set_compacts_automatically(false); }},
      {"expires in 29 days",
       [](Report& r) { r.mutable_certificates(0)->set_expires_in_s(29 * kDaySeconds); }},
      {"ERROR certificates: b", [](Report& r) { r.mutable_certificates(0)->set_expires_in_s(-1); }},
      {"becomes valid in 10 min", [](Report& r) { r.mutable_certificates(0)->set_starts_in_s(600); }},
      {"WARNING tls: b: it listens without TLS on URL",
       [](Report& r) { r.mutable_ports(0)->set_has_tls(false); }},
      {"", [](Report& r) { r.mutable_ports(0)->set_has_tls(false), r.mutable_ports(0)->set_is_local(true); }},
      {"", [](Report& r) { r.add_ports()->set_kind(Report::Port::METRICS); }},
      {"WARNING tls: b: URL accepts anybody",
       [](Report& r) { r.mutable_ports(1)->set_verifies_callers(false); }},
      {"WARNING load: b: it is overloaded, and has refused 2 writes. The busiest writer was the user u at "
       "::1.",
       [](Report& r) {
         r.mutable_overload()->set_refused_writes(2);
         r.mutable_overload()->set_user("u");
         r.mutable_overload()->set_address("::1");
       }},
      {"NOTE load: b: it was overloaded", [](Report& r) { r.mutable_overload()->set_is_over(true); }},
      {"WARNING backup: b: its newest backup is 3 h old", [](Report& r) { r.set_backup_age_s(10'800); }},
      {"old. The last attempt has failed: no room.", [](Report& r) { r.set_backup_error("no room"); }},
      {"NOTE backup: b: it has no backup", [](Report& r) { r.set_has_backup(false), r.set_uptime_s(600); }},
      {"WARNING backup: b: it has no", [](Report& r) { r.set_has_backup(false), r.set_uptime_s(601); }},
      {"", [](Report& r) { r.set_has_backup(false), r.set_backup_interval_s(0); }},
  };
  for (const Cause& cause : causes) {
    Patient patient;
    cause.change(patient.b());
    SCOPED_TRACE(&cause - causes);
    expect_only(patient, cause.finding);
  }
}

TEST(Findings, AllMembersCauseEach) {
  const auto uncompacted = [](Report& r, uint64_t old_bytes, uint64_t quota_bytes) {
    r.set_compacts_automatically(false);
    r.set_old_bytes(old_bytes);
    r.set_quota_used_bytes(old_bytes + 100);
    r.set_quota_bytes(quota_bytes);
  };
  const Cause causes[] = {
      {"ERROR leader: There is no leader", [](Report& r) { r.set_leader_id(0); }},
      {"NOTE versions: The cluster version is 4, but all members know 5",
       [](Report& r) { r.set_cluster_version(4); }},
      {"WARNING versions: A downgrade",
       [](Report& r) { r.set_cluster_version(4), r.set_is_downgraded(true); }},
      {"ERROR alarms: The alarm NOSPACE", [](Report& r) { r.add_alarms()->set_type("NOSPACE"); }},
      {"NOTE compaction", [&](Report& r) { uncompacted(r, 1000, 1'000'000); }},
      {"NOTE compaction",
       [&](Report& r) { uncompacted(r, 1000, 1'000'000), r.set_revision(int64_t{1} << 46); }},
      {"WARNING compaction: Automatic compaction is off, and the old revisions",
       [&](Report& r) { uncompacted(r, 100'000'001, 1'000'000'000); }},
      {"WARNING compaction", [&](Report& r) { uncompacted(r, 600'000, 1'000'000); }},
      {"NOTE users", [](Report& r) { r.set_has_authentication(false); }},
      {"WARNING users: Authentication is off, so anybody who reaches a or b or c",
       [](Report& r) { r.set_has_authentication(false), r.mutable_ports(0)->set_verifies_callers(false); }},
      {"NOTE backup", [](Report& r) { r.set_backup_interval_s(0); }},
  };
  for (const Cause& cause : causes) {
    Patient patient;
    patient.change_all(cause.change);
    SCOPED_TRACE(&cause - causes);
    expect_only(patient, cause.finding);
  }
}

TEST(Findings, NoRemedyNeedsAQuorumWhileThereIsNone) {
  Patient patient;
  patient.change_all([](Report& report) {
    report.set_has_authentication(false);
    report.set_is_downgraded(true);
    report.set_cluster_version(4);
    report.set_quota_used_bytes(report.quota_bytes());
    report.add_alarms()->set_type("NOSPACE");
    report.add_nearly_full_limits()->set_prefix("/a/");
    report.set_advice("no room; run 'rallypoint compact REVISION'");
    report.set_advice_reason("DISK_FULL");
  });
  const auto expect_commands = [&](bool are_advised) {
    v1::ExamineResponse response = patient.reports;
    add_findings(patient.request, response, false);
    std::string remedies;
    for (const v1::Finding& finding : response.findings()) remedies += finding.remedy() + '\n';
    for (const std::string command :
         {"member", "user", "auth", "downgrade", "alarm", "compact", "space", "quota"})
      EXPECT_EQ(remedies.find("rallypoint " + command) != std::string::npos, are_advised)
          << command << remedies;
  };
  patient.silence(2, false);
  expect_commands(true);
  patient.change_all([](Report& report) { report.set_leader_id(0); });
  expect_commands(false);
  patient.change_all([](Report& report) { report.set_leader_id(1); });  // It has not stepped down yet.
  patient.silence(1, false);
  expect_commands(false);
  patient.change_all([](Report& report) { report.set_cluster_version(5); });
  patient.silence(2, false);
  patient.silence(1, true);  // It is frozen, so its connection stays.
  expect_commands(false);
}

TEST(Findings, AClientThatCompactsRegularlyNeedsNoAdvice) {
  Patient patient;
  patient.change_all([](Report& r) {
    r.set_compacts_automatically(false);
    r.set_quota_bytes(2'000'000'000);
    r.set_quota_used_bytes(300'000'000);
    r.set_old_bytes(200'000'000);
  });
  expect_only(patient, "WARNING compaction");
  patient.is_compacted_regularly = true;
  expect_only(patient, "");
}

TEST(Findings, AnAlarmSaysWhyWhichWritesFail) {
  Patient patient;
  patient.change_all(
      [](Report& r) { r.add_alarms()->set_type("NOSPACE"), r.mutable_alarms(0)->set_member_id(2); });
  patient.b().set_quota_used_bytes(960'000);
  EXPECT_THAT(patient.faults().back(),
              HasSubstr("The quota is full (alarm NOSPACE), so puts and lease grants fail."));
  patient.b().set_disk_free_bytes(500'000'000);
  EXPECT_THAT(patient.faults().back(),
              HasSubstr("The disk of b is full (alarm NOSPACE), so writes that add data"));
  patient.change_all([](Report& r) { r.mutable_alarms(0)->set_type("CORRUPT"); });
  EXPECT_THAT(patient.faults().back(), HasSubstr("(alarm CORRUPT), so reads and writes of v3 keys fail"));
}

TEST(Findings, EndpointsOfAnotherClusterAreAnError) {
  Patient patient;
  v1::ExamineRequest::Endpoint& endpoint = *patient.request.add_endpoints();
  endpoint.set_address("h:1");
  endpoint.set_cluster_id(0xc1);
  expect_only(patient, "");
  endpoint.set_cluster_id(0xc2);
  expect_only(patient, "different clusters: c1 (a, b, c); c2 (h:1)");
}

TEST(Findings, QuorumCountsOnlyVotersThatAnswer) {
  expect_only(Patient(1), "NOTE quorum: The cluster has one voter");
  expect_only(Patient(2), "WARNING quorum: 2 of 2 voters");
  Patient patient(5);
  patient.silence(4, false);
  expect_only(patient, "ERROR members: e: it can't be reached");
  patient.reports.mutable_members(3)->set_is_voter(false);
  EXPECT_THAT(patient.faults().back(), HasSubstr("WARNING quorum: 3 of 4 voters"));
  patient.silence(2, false);
  EXPECT_THAT(patient.faults().back(), HasSubstr("ERROR quorum: 2 of 4 voters"));
}

TEST(Findings, AVoterThatCatchesUpIsNoSpare) {
  Patient patient;
  patient.reports.mutable_members(2)->mutable_report()->set_problem(
      "catching up, and not registered with a leader yet");
  EXPECT_THAT(patient.faults(),
              ElementsAre(HasSubstr("ERROR members: c: catching up"),
                          HasSubstr("WARNING quorum: 3 of 3 voters answer, but 1 of them must catch up")));
}

TEST(Findings, AVoterThatCannotServeIsNoSpare) {
  Patient patient;
  patient.b().set_problem("blocked");
  EXPECT_THAT(patient.faults(),
              ElementsAre(HasSubstr("ERROR members: b: blocked"), HasSubstr("WARNING quorum: 3 of 3")));
}

TEST(Findings, AGoodResultNamesTheMembersThatItDoesNotCover) {
  Patient patient;
  patient.silence(2, false);
  add_findings(patient.request, patient.reports, false);
  for (const v1::Finding& finding : patient.reports.findings())
    EXPECT_EQ(finding.text().ends_with(" Not examined: c."), finding.severity() == v1::Finding::OK);
}

TEST(Findings, ASilentMemberIsOldOnlyBelowClusterVersion5) {
  Patient patient;
  patient.silence(2, true);
  EXPECT_THAT(patient.faults(),
              ElementsAre(HasSubstr("c: it is connected, but sent no report"), HasSubstr("WARNING quorum")));
  patient.change_all([](Report& report) { report.set_cluster_version(4); });
  expect_only(patient, "WARNING versions: c: it runs an older release");
}

TEST(Findings, TextIsValidUtf8OnOneLine) {
  EXPECT_EQ(printable_text("a\xff\r\n\u00e9\x1b"), "a??\u00e9?");
}

}  // namespace
}  // namespace rallypoint::server
