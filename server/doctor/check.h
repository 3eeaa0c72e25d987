// What a check of the doctor reads, and where it puts its findings. Only the files of findings.h use it.
//
// A check adds a finding for each fault. It returns the text that is shown if it has found none.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "raft/base/space_use.h"
#include "rendezvous/doctor.pb.h"

namespace rallypoint::server::doctor {

using Examined = v1::ExaminedMember;
using Report = v1::MemberReport;

/// It takes the place of a remedy that would fail without a quorum.
inline constexpr const char* kRestoreQuorumFirst = "Restore the quorum first, and then run the doctor again.";

class Check {
 public:
  Check(const char* name, const v1::ExamineRequest& request, v1::ExamineResponse& response,
        bool is_compacted_regularly = false);

  [[nodiscard]] const v1::ExamineRequest& request() const { return request_; }
  [[nodiscard]] bool is_compacted_regularly() const { return is_compacted_regularly_; }
  [[nodiscard]] const auto& members() const { return response_.members(); }
  /// The members that have a report. There is at least one.
  [[nodiscard]] const std::vector<const Examined*>& reporters() const { return reporters_; }
  /// The report with the highest applied index, which knows most about the replicated data.
  [[nodiscard]] const Report& newest() const;
  /// Returns null for an unknown id.
  [[nodiscard]] const Examined* find(uint64_t id) const;
  /// Returns the name, or the id as `member list` shows it.
  [[nodiscard]] std::string name_of(uint64_t id) const;
  /// True if the member is connected and has no report because its release has no doctor.
  [[nodiscard]] bool is_older_release(const Examined& member) const;
  /// True if a member knows a leader, and a majority of the voters can be reached.
  [[nodiscard]] bool has_quorum() const;
  /// Each remedy that needs a quorum must pass through this function, or depend on has_quorum().
  [[nodiscard]] std::string with_quorum(const std::string& remedy,
                                        const char* otherwise = kRestoreQuorumFirst) const {
    return has_quorum() ? remedy : otherwise;
  }

  /// A finding about the cluster.
  void add(v1::Finding::Severity severity, const std::string& text, const std::string& remedy);
  /// A finding about one member. Its name is put in front of the text.
  void add(v1::Finding::Severity severity, const Examined& member, const std::string& text,
           const std::string& remedy);

 private:
  const char* const name_;
  const v1::ExamineRequest& request_;
  v1::ExamineResponse& response_;
  const bool is_compacted_regularly_;
  std::vector<const Examined*> reporters_;
};

/// "1.5 GB"
std::string bytes_text(uint64_t bytes);
/// "0.3 ms", "12 min", "40 days"
std::string time_text(double seconds);
inline std::string micros_text(int64_t microseconds) {
  return time_text(static_cast<double>(microseconds) / 1e6);
}
/// "1 member", "2 members"
std::string count_text(uint64_t count, const std::string& noun);

std::string check_cluster(Check& check);
std::string check_leader(Check& check);
std::string check_members(Check& check);
std::string check_quorum(Check& check);
std::string check_versions(Check& check);
std::string check_network(Check& check);
std::string check_clocks(Check& check);
std::string check_alarms(Check& check);
std::string check_compaction(Check& check);
std::string check_users(Check& check);
std::string check_backup(Check& check);

std::string check_lag(Check& check);
std::string check_load(Check& check);
std::string check_syncs(Check& check);
std::string check_descriptors(Check& check);
std::string check_memory(Check& check);
std::string check_disk(Check& check);
std::string check_file_system(Check& check);
std::string check_marker(Check& check);
std::string check_quota(Check& check);
std::string check_limits(Check& check);
/// Adds the limits that check_limits() warns about.
void report_limits(const std::vector<LimitUse>& limits, Report& report);
std::string check_certificates(Check& check);
std::string check_tls(Check& check);

/// Says what takes the space, and how to free it.
std::string quota_remedy(const Report& report);
/// `type` is the name of an alarm. `report` must describe its member's store and disk.
std::string alarm_remedy(const std::string& type, const Report& report, bool has_quorum);

}  // namespace rallypoint::server::doctor
