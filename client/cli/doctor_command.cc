// The command `doctor`. The checks run in the server (rendezvous/doctor.proto); this file prints the
// findings.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <fstream>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/cli/options.h"
#include "client/cli/survey.h"
#include "client/cli/table.h"
#include "raft/base/option_text.h"
#include "raft/base/typed_text.h"
#include "rendezvous/doctor.pb.h"
#include "storage/fs/replaced_file.h"

namespace rallypoint::client::cli {
namespace {

constexpr Method<v1::ExamineRequest, v1::ExamineResponse> kExamine{"/rallypoint.v1.Doctor/Examine"};
/// An examination may take this long, which is added to --command-timeout.
constexpr Duration kExaminationTime = Duration::seconds(3);

struct DoctorOptions {
  std::string bundle;
  Words ignored;
};

Result<v1::ExamineResponse> examine_cluster(Context& context, bool bundle) {
  v1::ExamineRequest request;
  request.set_bundle(bundle);
  CallOptions patient;
  patient.timeout = Duration::micros(context.global.command_timeout.us + kExaminationTime.us);
  std::vector<Probe> probes = survey_endpoints(context);
  std::erase_if(probes, [](const Probe& probe) { return !probe.has_answered(); });
  std::ranges::stable_partition(probes, &Probe::has_data);
  for (const Probe& probe : probes) {
    v1::ExamineRequest::Endpoint& endpoint = *request.add_endpoints();
    endpoint.set_address(shown(probe.url + (probe.address.empty() ? "" : " (" + probe.address + ")"), 200));
    endpoint.set_cluster_id(probe.cluster());
  }
  // During an upgrade, only some of the members have a doctor.
  for (const Probe& probe : probes) {
    auto response = context.session_to(probe.url, probe.address)->call(kExamine, request, patient);
    if (response.is_ok() || &probe == &probes.back()) return response;
  }
  return context.session().call(kExamine, request, patient);
}

std::string findings_text(const v1::ExamineResponse& response, size_t width) {
  Table table{{"RESULT", "CHECK", "FINDING"}, {}};
  for (const v1::Finding& finding : response.findings())
    table.rows.push_back(
        {option_text::to_lower(v1::Finding::Severity_Name(finding.severity())), finding.check(),
         printable(finding.text() + (finding.remedy().empty() ? "" : " ") + finding.remedy())});
  return columns(table, width);
}

constexpr std::string_view kBundleStart = "== findings\n";

/// A mistyped name must not destroy a backup or a key.
bool holds_other_data(const std::string& path) {
  std::string start(kBundleStart.size(), '\0');
  std::ifstream file(path);
  return file.read(start.data(), static_cast<std::streamsize>(start.size())).gcount() != 0 &&
         start != kBundleStart;
}

/// The bundle is plain text, so that its sender can read what it discloses.
std::string bundle_text(const v1::ExamineResponse& response) {
  std::string text = std::string(kBundleStart) + findings_text(response, 0);
  for (v1::ExaminedMember member : response.members()) {
    const v1::MemberReport::Bundle bundle = member.report().bundle();
    if (member.has_report()) member.mutable_report()->clear_bundle();
    const std::string title = fmt::format("\n== {} ({}): ", member.name(), member_id(member.id()));
    text += fmt::format("{}report\n{}\n", title, rally_json(member));
    if (!member.has_report()) continue;
    text +=
        fmt::format("{0}options\n{1}\n{0}log\n{2}\n{0}metrics\n{3}", title, fmt::join(bundle.options(), "\n"),
                    fmt::join(bundle.log_lines(), "\n"), bundle.metrics());
  }
  return text;
}

Outcome save_bundle(const std::string& path, v1::ExamineResponse& response, std::ostream& err) {
  storage::ReplacedFile file(path, 0600);
  file.write(bundle_text(response));
  if (const Status status = file.finish(); !status.is_ok()) return {kExitIo, status.message(), {}};
  err << "Bundle saved at " << path << ". It names hosts and paths, but has no keys, values or secrets.\n";
  for (v1::ExaminedMember& member : *response.mutable_members())
    if (member.has_report()) member.mutable_report()->clear_bundle();
  return {};
}

Outcome remove_ignored(const Words& ignored, v1::ExamineResponse& response) {
  auto& findings = *response.mutable_findings();
  Words checks, names;
  for (const v1::Finding& finding : findings)
    if (checks.empty() || checks.back() != finding.check()) checks.push_back(finding.check());
  for (const std::string& list : ignored)
    for (const std::string& name : option_text::split_list(option_text::to_lower(list)))
      names.push_back(name);
  for (const std::string& name : names)
    if (std::ranges::count(checks, name) == 0)
      return Outcome::bad_arguments("--ignore: there is no check \"" + name + "\"",
                                    fmt::format("The checks are: {}.", fmt::join(checks, ", ")));
  const auto is_ignored = [&](const v1::Finding& one) { return std::ranges::count(names, one.check()) != 0; };
  findings.erase(std::remove_if(findings.begin(), findings.end(), is_ignored), findings.end());
  return {};
}

Outcome run_doctor(Context& context, const DoctorOptions& options) {
  if (!context.arguments.empty())
    return Outcome::bad_arguments("doctor takes no argument", "Name the members with --endpoints.");
  const bool prints_bundle = options.bundle == "-", saves_bundle = !options.bundle.empty() && !prints_bundle;
  if (const std::string doubt = doubt_about_path(options.bundle); !doubt.empty())
    context.err << "Warning: " << go_quoted(options.bundle) << ' ' << doubt << ".\n";
  if (saves_bundle)
    if (const auto file = storage::file_to_replace(options.bundle); !file.is_ok())
      return {kExitIo, file.status().message(), {}};
  if (saves_bundle && holds_other_data(options.bundle))
    return {kExitIo, options.bundle + " exists and is not a bundle", "Name another file."};
  auto response = examine_cluster(context, !options.bundle.empty());
  if (!response.is_ok()) return context.failed(response.status());
  if (prints_bundle) context.out << bundle_text(*response);
  if (saves_bundle)
    if (Outcome saved = save_bundle(options.bundle, *response, context.err); saved.code != kExitOk)
      return saved;
  if (Outcome removed = remove_ignored(options.ignored, *response); removed.code != kExitOk) return removed;
  if (!prints_bundle)
    context.out << (context.printer.is_json() ? rally_json(*response) + '\n'
                                              : findings_text(*response, context.printer.width));
  v1::Finding::Severity worst = v1::Finding::OK;
  for (const v1::Finding& finding : response->findings()) worst = std::max(worst, finding.severity());
  return {worst >= v1::Finding::ERROR     ? kExitFoundErrors
          : worst == v1::Finding::WARNING ? kExitFoundWarnings
                                          : kExitOk,
          {},
          {}};
}

Run declare_doctor(CLI::App& app) {
  const auto options = std::make_shared<DoctorOptions>();
  add_text(app, "--bundle", options->bundle,
           "Also save the findings, options, metrics and recent log lines of all members for a bug report. "
           "With -, print only the bundle.",
           "FILE");
  app.add_option("--ignore", options->ignored, "Leave out these checks, such as tls,users.")
      ->type_name("CHECKS")
      ->allow_extra_args(false);
  return [options](Context& context) { return run_doctor(context, *options); };
}

}  // namespace

std::vector<Command> doctor_commands() {
  return {
      {"doctor", "", "Checks the cluster and says what to fix.",
       "One endpoint is enough, and it needs no quorum. The exit code is 0 if all is ok or only a note, 7 "
       "with a warning, 8 with an error, and 1 if no member has answered. docs/reference/checks.md "
       "lists the checks with their thresholds.",
       "rallypoint doctor\nrallypoint doctor --ignore=tls,users -w json\nrallypoint doctor --bundle "
       "report.txt",
       declare_doctor, "Cluster"}};
}

}  // namespace rallypoint::client::cli
