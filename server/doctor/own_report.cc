#include "server/doctor/own_report.h"

#include <sys/resource.h>

#include <algorithm>
#include <filesystem>

#include "raft/base/descriptor_shares.h"
#include "raft/base/reason.h"
#include "raft/base/url_text.h"
#include "server/clients/api/health_pages.h"
#include "server/clients/api/metrics.h"
#include "server/clients/rpc/http_counters.h"
#include "server/common/config/shareable_options.h"
#include "server/common/obs/logging.h"
#include "server/common/system/descriptors.h"
#include "server/common/system/memory.h"
#include "server/common/system/mounts.h"
#include "server/common/tls/certificate_checks.h"
#include "server/doctor/check.h"
#include "server/doctor/findings.h"
#include "storage/auth/policy.h"
#include "storage/fs/disk_budget.h"
#include "storage/fs/etcd_marker_file.h"

namespace rallypoint::server {
namespace {

constexpr int64_t kNanosPerSecond = 1'000'000'000;
/// With these, a sync of ext4, btrfs, f2fs, XFS or overlayfs returns before the disk has the data.
constexpr const char* kSyncDefeatingOptions[] = {"nobarrier", "barrier=0", "fsync_mode=nobarrier", "volatile",
                                                 "fsync=volatile"};

void report_raft(const ClusterView& view, v1::MemberReport& report) {
  report.set_cluster_id(view.cluster_id);
  report.set_leader_id(view.leader_id);
  report.set_term(view.raft_term);
  report.set_applied_index(view.applied_index);
  ClusterView with_leader = view;  // The leader has a check of its own.
  with_leader.leader_id = 1;
  // A member without a cluster has its advice in unhealthy_reason.
  if (view.cluster_id != 0) report.set_problem(printable_text(why_not_healthy(with_leader)));
  report.set_advice(printable_text(view.cluster_id != 0 ? view.advice : view.unhealthy_reason));
  report.set_advice_reason(reason_name(view.cluster_id != 0 ? view.advice_cause : view.unhealthy_cause));
  report.mutable_seen_members()->Assign(view.seen_members.begin(), view.seen_members.end());
  // A local problem, such as a stalled disk, takes the place of unhealthy_reason.
  if (report.problem() == view.unhealthy_reason) report.set_problem_reason(reason_name(view.unhealthy_cause));
  report.set_difference(printable_text(view.difference));
  report.set_release(kRallypointVersion);
  report.set_cluster_version(static_cast<uint32_t>(view.cluster_version));
  report.set_newest_cluster_version(static_cast<uint32_t>(kNewestClusterVersion));
  report.set_is_downgraded(view.downgrade_to.has_value());
}

void report_syncs(const Histogram::Picture& all, const Histogram::Picture& old, v1::MemberReport& report) {
  const uint64_t count = all.count() - old.count();
  if (count == 0) return;
  report.set_syncs(count);
  report.set_sync_mean_us(static_cast<int64_t>((all.sum_us - old.sum_us) / count));
  uint64_t slower = 0;
  for (size_t bucket = Histogram::kBounds; bucket > 0; --bucket) {
    slower += all.counts[bucket] - old.counts[bucket];
    if (slower * 100 > count) return report.set_sync_p99_us(Histogram::bound(bucket - 1).us);
  }
}

void report_store(const ClusterView& view, v1::MemberReport& report) {
  report.set_db_bytes(view.db_bytes);
  report.set_quota_bytes(static_cast<uint64_t>(view.quota_bytes));
  report.set_quota_used_bytes(view.db_bytes_in_use);
  report.set_old_bytes(view.db_bytes_in_use - view.store.newest_bytes);
  if (view.limits != nullptr) doctor::report_limits(*view.limits, report);
  if (view.limits != nullptr && view.memory != nullptr) {
    report.set_state_room_bytes(view.memory->plan.state_bytes());
    report.set_state_allowed_bytes(allowed_state_bytes(view.quota_bytes, *view.limits));
  }
  report.set_keys(view.store.keys);
  report.set_revision(view.store.revision);
  report.set_compacted_revision(view.store.compacted);
}

/// The remedies depend on the rest of the report.
void report_alarms(const ClusterView& view, v1::MemberReport& report) {
  for (const ClusterView::Alarm& raised : view.alarms) {
    v1::MemberReport::Alarm& alarm = *report.add_alarms();
    alarm.set_member_id(raised.member_id);
    alarm.set_type(alarm_name(raised.type));
    alarm.set_remedy(doctor::alarm_remedy(alarm.type(), report, view.has_leader()));
  }
}

void report_backup(const ClusterView& view, int64_t now_unix_ns, v1::MemberReport& report) {
  report.set_uptime_s((now_unix_ns - view.start_unix_ns) / kNanosPerSecond);
  report.set_backup_interval_s((view.backup_interval.us + 999'999) / 1'000'000);
  report.set_backup_error(printable_text(view.backup_error));
  report.set_has_backup(view.newest_backup_unix_ns != 0);
  if (report.has_backup())
    report.set_backup_age_s(std::max<int64_t>(now_unix_ns - view.newest_backup_unix_ns, 0) / kNanosPerSecond);
}

void report_process(const ReportSources& sources, v1::MemberReport& report) {
  report.set_descriptors(count_open_descriptors());
  if (rlimit files{}; ::getrlimit(RLIMIT_NOFILE, &files) == 0)
    report.set_descriptors_for_clients(share_descriptors(files.rlim_cur).clients_end);
  if (sources.counters != nullptr) report.set_connections(sources.counters->connections);
  report.set_connections_max(sources.options.max_client_connections);
  const MemoryLimit memory = tightest_memory_limit();
  report.set_memory_bytes(memory.bytes);
  report.set_memory_free_bytes(memory.free_bytes);
}

FilesView look_at_disk(const std::string& path) {
  FilesView files;
  if (const auto disk = storage::DiskBudget::of(path); disk.is_known()) {
    files.disk_bytes = disk.total_bytes;
    files.disk_free_bytes = disk.free_bytes;
  }
  return files;
}

void report_data_directory(const std::string& given, v1::MemberReport& report) {
  std::error_code error;
  const std::string path = std::filesystem::canonical(given, error);
  report.set_data_dir(printable_text(error ? given : path));
  if (error) return report.set_problem("its data directory " + report.data_dir() + " is not accessible");
  report.set_has_marker(storage::is_etcd_marker(path + "/member"));
  const FilesView files = look_at_disk(path);
  report.set_disk_bytes(files.disk_bytes);
  report.set_disk_free_bytes(files.disk_free_bytes);
  const std::optional<Mount> mount = mount_of(path);
  if (!mount) return;
  report.set_file_system(printable_text(mount->type));
  for (const char* option : kSyncDefeatingOptions)
    if (mount->has_option(option)) report.set_sync_defeating_option(option);
}

void report_ports(const Options& options, v1::MemberReport& report) {
  using Port = v1::MemberReport::Port;
  const auto add = [&](Port::Kind kind, const Url& url, bool verifies_callers) {
    Port& port = *report.add_ports();
    port.set_kind(kind);
    port.set_url(printable_text(url.to_string()));
    port.set_is_local(url.is_unix() || url_text::is_loopback_host(url.host));
    port.set_has_tls(url.is_tls());
    port.set_verifies_callers(url.is_tls() && verifies_callers);
  };
  const bool has_client_ca = !options.client_tls.settings.ca_file.empty();
  for (const Url& url : options.listen_client_urls) add(Port::CLIENT, url, has_client_ca);
  for (const Url& url : options.listen_client_http_urls) add(Port::CLIENT, url, has_client_ca);
  for (const Url& url : options.listen_metrics_urls) add(Port::METRICS, url, has_client_ca);
  for (const Url& url : options.listen_peer_urls)
    add(Port::PEER, url, !options.peer_tls.settings.ca_file.empty());
  for (const TcpStoreUrl& store : options.listen_tcpstore_urls)
    add(Port::TCPSTORE, store.url, has_client_ca || !options.tcpstore_psk_file.empty());
}

void report_security(const ReportSources& sources, v1::MemberReport& report) {
  report_ports(sources.options, report);
  const auto policy = sources.backend.auth_policy();
  report.set_has_authentication(policy != nullptr && policy->enabled);
  for (const CertificateValidity& validity : certificates_in_use(sources.tls)) {
    v1::MemberReport::Certificate& certificate = *report.add_certificates();
    certificate.set_use(validity.use);
    certificate.set_starts_in_s(validity.starts_in_seconds);
    certificate.set_expires_in_s(validity.expires_in_seconds);
  }
}

void report_overload(const ReportSources& sources, const OverloadView& view, v1::MemberReport& report) {
  constexpr Duration kReportedFor = Duration::seconds(300);
  if (!view.seen_at) return;
  const Duration age = sources.clock.monotonic() - *view.seen_at;
  if (age > kReportedFor) return;
  v1::MemberReport::Overload& overload = *report.mutable_overload();
  overload.set_is_over(!view.is_overloaded);
  if (overload.is_over()) overload.set_ended_s_ago(age.us / 1'000'000);
  overload.set_refused_writes(view.refused_writes - view.refused_before);
  overload.set_address(printable_text(view.address));
  const auto policy = sources.backend.auth_policy();
  if (const auth::Principal* principal = policy ? policy->find(auth::Caller{view.user}) : nullptr)
    overload.set_user(printable_text(principal->user->name) +
                      (principal->run.empty() ? "" : " with the token of " + printable_text(principal->run)));
}

void report_bundle(const ReportSources& sources, const ClusterView& view, v1::MemberReport::Bundle& bundle) {
  for (const std::string& option : shareable_options(sources.options.given))
    bundle.add_options(printable_text(option));
  if (sources.counters != nullptr)
    append_metrics(*bundle.mutable_metrics(), view, *sources.counters, *sources.rpcs,
                   sources.options.etcd_version);
  for (const std::string& line : recent_log_lines()) bundle.add_log_lines(printable_text(line));
}

}  // namespace

FilesView look_at_files(const ReportSources& sources) {
  FilesView files = look_at_disk(sources.options.data_dir);
  // A chain may have several intermediate CAs. The first to expire counts.
  for (const CertificateValidity& one : certificates_in_use(sources.tls)) {
    int64_t& time = files.certificates_expire_unix_s.emplace(one.use, INT64_MAX).first->second;
    time = std::min(time, one.expires_unix_seconds);
  }
  return files;
}

v1::MemberReport own_report(const ReportSources& sources, const ClusterView& view,
                            const Histogram::Picture& old_syncs, bool bundle) {
  const Options& options = sources.options;
  v1::MemberReport report;
  report.set_election_timeout_us(Duration::millis(options.election_timeout_ms).us);
  report.set_compat(compat_name(options.compat));
  report.set_compacts_automatically(options.auto_compaction.mode != AutoCompaction::Mode::kOff);
  report_raft(view, report);
  report_syncs(view.wal_syncs, old_syncs, report);
  report_store(view, report);
  report_backup(view, sources.clock.wall_unix_ns(), report);
  report_process(sources, report);
  report_data_directory(options.data_dir, report);
  report_alarms(view, report);
  report_security(sources, report);
  report_overload(sources, view.overload, report);
  if (bundle) report_bundle(sources, view, *report.mutable_bundle());
  return report;
}

}  // namespace rallypoint::server
