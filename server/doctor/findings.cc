#include "server/doctor/findings.h"

#include <fmt/format.h>

#include <algorithm>
#include <boost/locale/encoding_utf.hpp>
#include <set>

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
  return newest().cluster_version() < static_cast<uint32_t>(ClusterVersion::k5);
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

}  // namespace doctor

void add_findings(const v1::ExamineRequest& request, v1::ExamineResponse& response,
                  bool is_compacted_regularly) {
  using namespace doctor;
  // Scripts depend on these names.
  constexpr std::pair<const char*, std::string (*)(Check&)> kDoctorChecks[] = {
      {"cluster", check_cluster},
      {"leader", check_leader},
      {"members", check_members},
      {"quorum", check_quorum},
      {"lag", check_lag},
      {"versions", check_versions},
      {"syncs", check_syncs},
      {"network", check_network},
      {"clocks", check_clocks},
      {"descriptors", check_descriptors},
      {"memory", check_memory},
      {"disk", check_disk},
      {"filesystem", check_file_system},
      {"quota", check_quota},
      {"limits", check_limits},
      {"alarms", check_alarms},
      {"compaction", check_compaction},
      {"certificates", check_certificates},
      {"tls", check_tls},
      {"users", check_users},
      {"backup", check_backup}};
  const Check all("", request, response);
  for (Examined& member : *response.mutable_members())
    member.set_is_running(member.has_report() || all.is_older_release(member));
  for (const auto& [name, run] : kDoctorChecks) {
    Check check(name, request, response, is_compacted_regularly);
    const int before = response.findings_size();
    const std::string summary = run(check);
    if (response.findings_size() == before) check.add(v1::Finding::OK, summary, "");
  }
}

void add_size_findings(const std::vector<SizeFile>& files, v1::ExamineResponse& response) {
  doctor::Check check("size", v1::ExamineRequest::default_instance(), response);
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
  std::ranges::replace_if(
      text, [](unsigned char c) { return c < 0x20 || c == 0x7f; }, '?');
  return text;
}

}  // namespace rallypoint::server
