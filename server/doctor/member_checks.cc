// The checks of check.h that judge each member by its own report.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <set>

#include "raft/base/cluster_version.h"
#include "raft/base/compat.h"
#include "server/common/protocol/memory_plan.h"
#include "server/doctor/check.h"

namespace rallypoint::server::doctor {
namespace {

/// Descriptors, connections and the quota are reported from this share of their limit on.
constexpr double kNearlyFull = 0.8;
/// Fewer syncs say too little about a disk.
constexpr uint64_t kSyncsMin = 10;
/// Each write waits for a sync. A disk that is slower than this is too slow even for a hard disk.
constexpr int64_t kSyncMeanMaxUs = 25'000;
/// This is the default heartbeat interval. It needs enough syncs that one outlier is not the 99th percentile.
constexpr int64_t kSyncP99MaxUs = 100'000;
constexpr uint64_t kSyncsForP99Min = 100;
/// Free memory is low below a tenth of all memory, unless this much is free.
constexpr uint64_t kAmpleMemoryBytes = 2'000'000'000;
/// The log and the engine need room for a few more files.
constexpr uint64_t kDiskFreeMinBytes = 64 << 20;
constexpr uint64_t kDiskReserveBytes = 256 << 20;
constexpr int64_t kCertificateWarningSeconds = int64_t{30} * 24 * 3600;

double share_of(uint64_t part, uint64_t whole) {
  return whole == 0 ? 0 : static_cast<double>(part) / static_cast<double>(whole);
}

}  // namespace

std::string check_lag(Check& check) {
  for (const Examined* member : check.reporters())
    if (const uint64_t behind = member->report().entries_behind(); behind > 0)
      check.add(v1::Finding::WARNING, *member,
                fmt::format("it is more than 1 s behind, and has yet to apply {} of the log.",
                            behind == 1 ? "1 entry" : std::to_string(behind) + " entries"),
                "Wait if it has just started. Otherwise check its disk, its CPU and its link to the leader.");
  return "No member that answers is more than 1 s behind.";
}

std::string check_load(Check& check) {
  for (const Examined* member : check.reporters()) {
    if (!member->report().has_overload()) continue;
    const Report::Overload& overload = member->report().overload();
    std::string text =
        overload.is_over()
            ? "it was overloaded until " + time_text(static_cast<double>(overload.ended_s_ago())) + " ago"
            : "it is overloaded";
    text += overload.refused_writes() == 0
                ? ": writes have waited for over 1 s."
                : ", and has refused " + count_text(overload.refused_writes(), "write") + ".";
    if (!overload.user().empty() || !overload.address().empty())
      text += fmt::format(" The busiest writer was {}{}.",
                          overload.user().empty() ? "a client" : "the user " + overload.user(),
                          overload.address().empty() ? "" : " at " + overload.address());
    check.add(overload.is_over() ? v1::Finding::NOTE : v1::Finding::WARNING, *member, text,
              "Slow down the busiest client, or give the members more CPU or faster disks. "
              "`rallypoint clients` shows the calls of gRPC and HTTP clients.");
  }
  return "No member reports an overload in the last five minutes.";
}

std::string check_syncs(Check& check) {
  int64_t slowest_us = -1;
  for (const Examined* member : check.reporters()) {
    const Report& report = member->report();
    if (report.syncs() < kSyncsMin) continue;
    slowest_us = std::max(slowest_us, report.sync_mean_us());
    const bool has_stalls = report.syncs() >= kSyncsForP99Min && report.sync_p99_us() > kSyncP99MaxUs;
    if (report.sync_mean_us() > kSyncMeanMaxUs || has_stalls)
      check.add(v1::Finding::WARNING, *member,
                fmt::format("recent syncs of its log took {} on average, and the slowest 1% took over {}.",
                            micros_text(report.sync_mean_us()), micros_text(report.sync_p99_us())),
                "Put --data-dir on an SSD that no other program keeps busy.");
  }
  return slowest_us < 0 ? "There were too few recent writes to judge the disks."
                        : "The slowest member syncs its log in " + micros_text(slowest_us) + " on average.";
}

std::string check_descriptors(Check& check) {
  double fullest = 0;
  for (const Examined* member : check.reporters()) {
    const Report& report = member->report();
    const auto judge = [&](uint64_t used, uint64_t limit, const char* what, const char* remedy) {
      fullest = std::max(fullest, share_of(used, limit));
      if (share_of(used, limit) >= kNearlyFull)
        check.add(used >= limit ? v1::Finding::ERROR : v1::Finding::WARNING, *member,
                  fmt::format("it has {} open {}, and refuses clients at {}.", used, what, limit), remedy);
    };
    judge(report.descriptors(), report.descriptors_for_clients(), "descriptors",
          "Raise `ulimit -n`, or LimitNOFILE of its service.");
    judge(report.connections(), report.connections_max(), "connections",
          "Raise --max-client-connections, or look for a client that leaks connections.");
  }
  return fmt::format("Each member uses at most {:.0f}% of its limits for open files and connections.",
                     100 * fullest);
}

std::string check_memory(Check& check) {
  uint64_t least = UINT64_MAX;
  for (const Examined* member : check.reporters()) {
    const Report& report = member->report();
    // Few clusters come near their limits, so this is no warning before the free memory is low.
    if (report.state_allowed_bytes() > report.state_room_bytes())
      check.add(v1::Finding::NOTE, *member,
                fmt::format("it has memory for {} of data, but the quotas let clients store {}.",
                            bytes_text(report.state_room_bytes()), bytes_text(report.state_allowed_bytes())),
                kStateMemoryRemedy);
    if (report.memory_bytes() == 0) continue;
    least = std::min(least, report.memory_free_bytes());
    if (report.memory_free_bytes() < std::min(report.memory_bytes() / 10, kAmpleMemoryBytes))
      check.add(v1::Finding::WARNING, *member,
                fmt::format("only {} of {} of memory are free.", bytes_text(report.memory_free_bytes()),
                            bytes_text(report.memory_bytes())),
                "Give its machine or container more memory, before the kernel ends the process.");
  }
  return least == UINT64_MAX
             ? "The free memory is not known, because /proc is missing."
             : "Each member that answers has at least " + bytes_text(least) + " of free memory.";
}

std::string check_disk(Check& check) {
  uint64_t least = UINT64_MAX;
  for (const Examined* member : check.reporters()) {
    const Report& report = member->report();
    if (report.disk_bytes() == 0) continue;
    least = std::min(least, report.disk_free_bytes());
    // A snapshot that a member receives needs room as a file and as a second state. A dump is not
    // compressed.
    const uint64_t needed = kDiskReserveBytes + 2 * std::max(report.db_bytes(), report.quota_used_bytes());
    if (report.disk_free_bytes() < needed)
      check.add(report.disk_free_bytes() < kDiskFreeMinBytes ? v1::Finding::ERROR : v1::Finding::WARNING,
                *member,
                fmt::format("only {} are free in {}, but it needs {} to receive a snapshot safely.",
                            bytes_text(report.disk_free_bytes()), report.data_dir(), bytes_text(needed)),
                "Free or add disk space. If the disks of a majority fill up, writes that add data fail.");
  }
  return least == UINT64_MAX
             ? "The free disk space is not known."
             : "Each member that answers has at least " + bytes_text(least) + " of free disk space.";
}

std::string check_file_system(Check& check) {
  std::set<std::string> types;
  for (const Examined* member : check.reporters()) {
    const Report& report = member->report();
    const std::string& type = report.file_system();
    types.insert(type.empty() ? "an unknown file system" : type);
    const std::string place = report.data_dir() + " is on " + type;
    if (type == "tmpfs" || type == "ramfs" || type == "devtmpfs" || type == "rootfs")
      check.add(v1::Finding::WARNING, *member, place + ", which loses all data at a reboot.",
                "Move --data-dir to a disk.");
    else if (!report.sync_defeating_option().empty())
      check.add(
          v1::Finding::WARNING, *member,
          place + " with " + report.sync_defeating_option() + ", so a power failure loses synced writes.",
          "Mount it without that option.");
    else if (type == "overlay")
      check.add(v1::Finding::NOTE, *member, place + ", so the data is probably deleted with the container.",
                "Put --data-dir on a volume.");
  }
  return fmt::format("The data is on {}.", fmt::join(types, " and "));
}

std::string check_marker(Check& check) {
  bool are_all_marked = true;
  for (const Examined* member : check.reporters()) {
    const Report& report = member->report();
    are_all_marked &= report.has_marker();
    const Result<Compat> compat = parse_compat(report.compat());
    if (!report.has_marker() && compat.is_ok() && *compat > Compat::k0_3 &&
        report.cluster_version() >= static_cast<uint32_t>(since::kEtcdMarker))
      check.add(v1::Finding::NOTE, *member,
                report.data_dir() + " has no marker, so an etcd that starts there serves old data or none.",
                "Run `rallypoint mark-directory` on that machine, with the member's --data-dir.");
  }
  return are_all_marked ? "etcd can't start on the data directories."
                        : "With --compat or an older cluster version, members write no marker.";
}

std::string quota_remedy(const Report& report) {
  const char* const raise = ", or raise --quota-backend-bytes on all members.";
  if (report.old_bytes() > report.quota_used_bytes() / 2)
    return fmt::format("Run `rallypoint compact {}` to free {} of old revisions{}", report.revision(),
                       bytes_text(report.old_bytes()), raise);
  return std::string(
             "Delete unneeded keys (`rallypoint space` shows the largest) and run `rallypoint compact "
             "REVISION`") +
         raise;
}

std::string check_quota(Check& check) {
  // Each member enforces its own quota on the same data, so the lowest one counts.
  const auto used_share = [](const Examined* member) {
    return share_of(member->report().quota_used_bytes(), member->report().quota_bytes());
  };
  const Examined* fullest = std::ranges::max(check.reporters(), {}, used_share);
  const Report& report = fullest->report();
  if (report.quota_bytes() == 0 || report.quota_bytes() >= INT64_MAX)
    return "The keys take " + bytes_text(report.quota_used_bytes()) + ", and there is no quota.";
  std::string text =
      fmt::format("The keys take {} of the quota of {} ({:.0f}%).", bytes_text(report.quota_used_bytes()),
                  bytes_text(report.quota_bytes()), 100 * used_share(fullest));
  if (report.old_bytes() != 0)
    text += fmt::format(" Of that, {} are live and {} are old revisions.",
                        bytes_text(report.quota_used_bytes() - report.old_bytes()),
                        bytes_text(report.old_bytes()));
  if (used_share(fullest) >= 1)
    check.add(v1::Finding::ERROR, "The quota is full, so puts and lease grants fail. " + text,
              check.with_quorum(quota_remedy(report)));
  else if (used_share(fullest) >= kNearlyFull)
    check.add(v1::Finding::WARNING, text, check.with_quorum(quota_remedy(report)));
  return text;
}

std::string check_certificates(Check& check) {
  int64_t soonest = INT64_MAX;
  const char* const renew = "Replace the file with a renewed certificate. The member reloads it by itself.";
  for (const Examined* member : check.reporters()) {
    for (const Report::Certificate& certificate : member->report().certificates()) {
      soonest = std::min(soonest, certificate.expires_in_s());
      const auto left = static_cast<double>(certificate.expires_in_s());
      const std::string subject = "the certificate of its " + certificate.use();
      if (left <= 0)
        check.add(v1::Finding::ERROR, *member, subject + " expired " + time_text(-left) + " ago.", renew);
      else if (certificate.starts_in_s() > 0)
        check.add(
            v1::Finding::ERROR, *member,
            subject + " becomes valid in " + time_text(static_cast<double>(certificate.starts_in_s())) + ".",
            "Check the clocks of this machine and of the CA.");
      else if (certificate.expires_in_s() < kCertificateWarningSeconds)
        check.add(v1::Finding::WARNING, *member, subject + " expires in " + time_text(left) + ".", renew);
    }
  }
  return soonest == INT64_MAX
             ? "No certificate is in use."
             : "The first certificate expires in " + time_text(static_cast<double>(soonest)) + ".";
}

std::string check_tls(Check& check) {
  for (const Examined* member : check.reporters()) {
    std::vector<std::string> plain;
    for (const Report::Port& port : member->report().ports()) {
      if (port.is_local()) continue;
      // A metrics port serves no data, and probes of Kubernetes can't present a certificate.
      if (!port.has_tls() && port.kind() != Report::Port::METRICS) plain.push_back(port.url());
      if (port.has_tls() && port.kind() == Report::Port::PEER && !port.verifies_callers())
        check.add(v1::Finding::WARNING, *member, port.url() + " accepts anybody as a member.",
                  "Set --peer-trusted-ca-file.");
    }
    if (!plain.empty())
      check.add(v1::Finding::WARNING, *member,
                fmt::format("it listens without TLS on {}.", fmt::join(plain, " and ")),
                "Make certificates with `rallypoint certs create`, and use the options that it prints.");
  }
  return "No port is open to other machines without TLS.";
}

}  // namespace rallypoint::server::doctor
