// job report. The agents of an embedded job run it too (client/python/rallypoint/_agent/embedded/report.py).
#include <fcntl.h>
#include <fmt/chrono.h>
#include <fmt/format.h>
#include <unistd.h>

#include <cctype>
#include <cstdio>
#include <filesystem>
#include <random>

#include "client/cli/command.h"
#include "client/cli/job_report.h"
#include "client/cli/job_status_calls.h"
#include "client/cli/options.h"

namespace rallypoint::client::cli {
namespace {

/// An agent exits without waiting for a folder that has stalled. SIGALRM then ends this process.
constexpr unsigned kReportWriteSeconds = 60;
/// File systems allow 255 bytes, and the temporary file needs some more.
constexpr size_t kReportNameBytesMax = 200;

struct ReportOptions {
  std::string folder, name, stopped_by;
};

std::string default_report_name(const v1::JobDetailResponse& detail) {
  std::string id = detail.summary().id().substr(0, kReportNameBytesMax / 2);
  for (char& letter : id)
    if (std::isalnum(static_cast<unsigned char>(letter)) == 0 && letter != '-') letter = '_';
  const int64_t us = detail.time().wall_us();
  return fmt::format("rallypoint-{}-{:%Y%m%d-%H%M%S}-{:06}", id,
                     fmt::gmtime(static_cast<std::time_t>(us / 1'000'000)), us % 1'000'000);
}

/// Readers get the old or the new contents, also if several hosts write one file. It is not synced, because
/// that waits for the job's checkpoints on some file systems.
std::error_code replace_report_file(const std::filesystem::path& path, std::string_view contents) {
  const std::filesystem::path draft =
      path.parent_path() / fmt::format(".{}.{:08x}", path.filename().string(), std::random_device()());
  const int file = ::open(draft.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0666);
  if (file < 0) return {errno, std::generic_category()};
  int error = 0;
  while (error == 0 && !contents.empty()) {
    if (const ssize_t written = ::write(file, contents.data(), contents.size()); written >= 0)
      contents.remove_prefix(static_cast<size_t>(written));
    else if (errno != EINTR)
      error = errno;
  }
  if (::close(file) != 0 && error == 0) error = errno;
  if (error == 0 && std::rename(draft.c_str(), path.c_str()) != 0) error = errno;
  if (error != 0) ::unlink(draft.c_str());
  return {error, std::generic_category()};
}

Outcome save_report(Context& c, const JobReport& report, const ReportOptions& options) {
  const std::string name = options.name.empty() ? default_report_name(report.detail) : options.name;
  const std::string stem = std::filesystem::path(options.folder) / name;
  const std::string json = report_json(report);
  const std::string page = c.program.report_page != nullptr ? c.program.report_page(json) : "";
  std::error_code error;
  ::alarm(kReportWriteSeconds);
  std::filesystem::create_directories(options.folder, error);
  if (!error) error = replace_report_file(stem + ".json", json + '\n');
  if (!error && !page.empty()) error = replace_report_file(stem + ".html", page);
  ::alarm(0);
  if (error)
    return {
        kExitIo, fmt::format("the report cannot be saved in {}: {}", options.folder, error.message()), {}};
  c.err << "the report is saved as " << stem
        << (page.empty() ? ".json; this build has no console, so there is no HTML\n" : ".html and .json\n");
  return {};
}

Outcome print_job_report(Context& c, const ReportOptions& options) {
  constexpr const char* kHint = "`rallypoint job list` shows the jobs.";
  if (c.arguments.size() != 1 || c.arguments[0].empty())
    return Outcome::bad_arguments("job report takes one argument, the job's id", kHint);
  if (options.folder.starts_with("--"))
    return Outcome::bad_arguments("--save needs a folder, such as --save=reports");
  if (!options.name.empty() && options.folder.empty())
    return Outcome::bad_arguments("--name requires --save");
  if (options.name.find('/') != std::string::npos || options.name.size() > kReportNameBytesMax)
    return Outcome::bad_arguments(fmt::format(
        "--name must have no slash and at most {} bytes; --save names the folder", kReportNameBytesMax));

  const ReportParts parts =
      c.printer.is_json() || !options.folder.empty() ? ReportParts::kAll : ReportParts::kText;
  auto report = fetch_job_report(c.session(), c.arguments[0], parts, Freshness::kCurrent);
  const Status first = report.status();
  if (is_unanswered(first))
    report = fetch_job_report(c.session(), c.arguments[0], parts, Freshness::kLastKnown);
  if (!report.is_ok()) {
    Outcome outcome = c.failed(first);
    if (first.code() == Code::kNotFound) outcome.hint = kHint;
    if (first.code() == Code::kUnimplemented)
      outcome.hint = "This member runs an older release. Upgrade the cluster.";
    return outcome;
  }
  report->stopped_by = options.stopped_by;
  c.out << (c.printer.is_json() ? report_json(*report) + '\n' : report_text(*report));
  // An empty line tells the agent that it has the whole text, and that its member is no longer needed.
  if (!options.folder.empty() && !c.printer.is_json()) c.out << '\n';
  c.out.flush();
  return options.folder.empty() ? Outcome{} : save_report(c, *report, options);
}

Run declare_job_report(CLI::App& app) {
  const auto options = std::make_shared<ReportOptions>();
  add_text(app, "--save", options->folder, "Also save the report in this folder, as HTML and as JSON.",
           "DIR");
  add_text(app, "--name", options->name,
           "The name of these files, without .html and .json. It replaces files of that name. "
           "[the job's id and the time]");
  add_text(app, "--stopped-by", options->stopped_by,
           "What ends the job now, if the cluster cannot know it, such as a time limit.");
  return [options](Context& c) { return print_job_report(c, *options); };
}

}  // namespace

std::vector<Command> report_commands() {
  return {
      {"job report", "<job>", "Prints why a job has ended, and can save its page of the console.",
       "After a hang, the report has the verdict and the stack. The HTML file needs neither a member nor a "
       "network. Without a leader, the report shows the last state that the member knows.",
       "rallypoint job report train-7\nrallypoint job report train-7 --save=reports", declare_job_report,
       "Jobs"}};
}

}  // namespace rallypoint::client::cli
