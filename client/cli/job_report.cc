#include "client/cli/job_report.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cmath>

#include "client/cli/job_calls.h"
#include "client/cli/text.h"
#include "raft/base/json_string.h"
#include "raft/base/known_texts.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

/// A node that has left so shortly before the job was stopped has got the same signal.
constexpr int64_t kSameSignalUs = 60'000'000;
/// A shorter time would be printed as 0.0 s.
constexpr int64_t kPrintedUsMin = 50'000;

struct TimeUnit {
  const char* name;
  double us;
};

TimeUnit unit_for(int64_t us) {
  if (us < 100'000'000) return {"s", 1e6};
  return us < 6'000'000'000 ? TimeUnit{"min", 60e6} : TimeUnit{"h", 3600e6};
}

std::string report_time(int64_t us) {
  const TimeUnit unit = unit_for(us);
  return fmt::format("{:.{}f} {}", static_cast<double>(us) / unit.us, unit.us == 60e6 ? 0 : 1, unit.name);
}

std::string counted_noun(uint64_t number, std::string_view noun) {
  return fmt::format("{} {}{}", number, noun, number == 1 ? "" : "s");
}

/// Null if the present launch has had no round, or its record is gone.
const v1::RoundRecord* round_of_launch(const JobReport& report, uint64_t number) {
  if (!report.detail.summary().has_lost()) return nullptr;
  const auto found = std::ranges::find(report.rounds.rounds(), number, &v1::RoundRecord::round);
  return found == report.rounds.rounds().end() ? nullptr : &*found;
}

bool is_over(const JobReport& report) {
  const v1::JobSummary& job = report.detail.summary();
  return is_final(job.state()) || job.trouble() == v1::JobSummary::NO_AGENTS || !report.stopped_by.empty();
}

/// The hang in which the newest round stands or has ended, or null.
const v1::Diagnosis* last_hang(const JobReport& report) {
  const v1::JobDetailResponse& detail = report.detail;
  const bool is_last = detail.has_diagnosis() && detail.diagnosis().round() == detail.summary().round();
  return is_last && detail.summary().state() != v1::JOB_SUCCEEDED ? &detail.diagnosis() : nullptr;
}

/// What has ended the job, apart from a hang, in the order of time.
Words ending_events(const JobReport& report, const v1::RoundRecord* last) {
  const v1::JobSummary& job = report.detail.summary();
  if (is_final(job.state())) return {job.why()};
  if (last == nullptr || last->ended_us() == 0) return {report.stopped_by};
  const bool has_same_signal = !report.stopped_by.empty() &&
                               known_texts::has_left_after_signal(last->cause()) &&
                               report.detail.time().cluster_us() - last->ended_us() < kSameSignalUs;
  return {has_same_signal ? "" : last->cause(), report.stopped_by};
}

/// Empty unless the job has ended without success.
std::string cause_of_end(const JobReport& report) {
  const v1::JobSummary& job = report.detail.summary();
  if (!is_over(report) || job.state() == v1::JOB_SUCCEEDED) return {};
  const v1::RoundRecord* last = round_of_launch(report, job.round());
  Words events = ending_events(report, last);
  std::erase(events, "");
  const v1::Diagnosis* hang = last_hang(report);
  if (hang != nullptr && (events.empty() || events[0].find(hang->verdict().text()) == std::string::npos)) {
    const bool has_ended = last != nullptr && last->ended_us() != 0;
    const int64_t until_us = has_ended ? last->ended_us() : report.detail.time().cluster_us();
    events.insert(events.begin(),
                  fmt::format("no progress for {}: {}", report_time(until_us - hang->since_us()),
                              hang->verdict().text()));
  }
  return events.empty() ? job.why() : fmt::format("{}", fmt::join(events, "; then "));
}

/// The goodput leaves out the time before the first step of the first round (rendezvous/job/job_account.h).
int64_t uncounted_start_us(const JobReport& report) {
  const v1::JobSummary& job = report.detail.summary();
  const v1::RoundRecord* first = round_of_launch(report, job.round() - job.restarts());
  return first == nullptr || first->first_report_us() == 0 ? 0 : first->first_report_us() - first->began_us();
}

bool knows_goodput(const v1::JobSummary& job) {
  return job.has_goodput() && job.goodput_certainty() != v1::JobSummary::UNKNOWN;
}

std::string report_goodput(const JobReport& report) {
  const v1::JobSummary& job = report.detail.summary();
  if (!knows_goodput(job)) return "unknown";
  const int64_t start_us = uncounted_start_us(report);
  return fmt::format("{}{:.0f} % of {}{}",
                     job.goodput_certainty() == v1::JobSummary::AT_MOST ? "at most " : "",
                     100 * job.goodput(), report_time(job.elapsed_us()),
                     start_us < kPrintedUsMin ? "" : ", after a start of " + report_time(start_us));
}

std::string report_head(const JobReport& report) {
  const v1::JobSummary& job = report.detail.summary();
  const char* verb = job.state() == v1::JOB_SUCCEEDED   ? "succeeded"
                     : job.state() == v1::JOB_FAILED    ? "failed"
                     : job.state() == v1::JOB_CANCELLED ? "was cancelled"
                                                        : "stopped";
  const std::string predicate = is_over(report) || job.attempt() == 0
                                    ? fmt::format("{} after {}", verb, counted_noun(job.round(), "round"))
                                    : fmt::format("is in round {}", job.round());
  return fmt::format("job {} {}; goodput: {}", job.id(), predicate, report_goodput(report));
}

/// The first stack is that of the named rank, or else the rarest one.
void add_guilty_stack(const v1::Diagnosis& hang, Words& lines) {
  if (hang.stacks().empty()) return;
  const v1::StackGroup& stack = hang.stacks(0);
  lines.push_back(fmt::format("  stack of rank{} {}:", stack.workers() == 1 ? "" : "s", stack.ranks()));
  for (const std::string& frame : wrap_lines(stack.text(), 0)) lines.push_back("    " + frame);
}

std::string report_round(const v1::RoundRecord& round) {
  const std::string text =
      fmt::format("  round {} ran on {}", round.round(), counted_noun(round.nodes(), "node"));
  if (round.end() == v1::RoundRecord::NOT_ENDED) return text + ", and has not ended";
  return fmt::format("{} for {}: {}", text, report_time(round.ended_us() - round.began_us()),
                     round.end() == v1::RoundRecord::FINISHED ? "the workers finished" : round.cause());
}

/// Splits the time of the launch in two ways. All terms have one unit, and are rounded so that they add up.
void add_time_sums(const JobReport& report, Words& lines) {
  const v1::JobSummary& job = report.detail.summary();
  if (!knows_goodput(job) || job.lost().total_us() < kPrintedUsMin) return;
  if (round_of_launch(report, job.round() - job.restarts()) == nullptr) return;
  int64_t rounds_us = 0;
  for (const v1::RoundRecord& round : report.rounds.rounds())
    if (round.round() + job.restarts() >= job.round())
      rounds_us +=
          (round.ended_us() != 0 ? round.ended_us() : report.detail.time().cluster_us()) - round.began_us();
  const int64_t start_us = uncounted_start_us(report);
  const TimeUnit unit = unit_for(start_us + job.elapsed_us());
  const auto tenths = [&](int64_t us) { return std::llround(10 * static_cast<double>(us) / unit.us); };
  const auto text = [&](int64_t count) { return fmt::format("{}.{} {}", count / 10, count % 10, unit.name); };
  const auto start = tenths(start_us), counted = tenths(job.elapsed_us()), all = start + counted;
  const auto lost = std::min(tenths(job.lost().total_us()), counted);
  const auto in_rounds = std::min(tenths(rounds_us), all);
  lines.push_back(fmt::format("  time: {} = {} in rounds + {} outside them = {}{} useful + {} lost",
                              text(all), text(in_rounds), text(all - in_rounds),
                              start == 0 ? "" : text(start) + " start + ", text(counted - lost), text(lost)));
}

}  // namespace

std::string report_text(const JobReport& report) {
  const v1::JobSummary& job = report.detail.summary();
  Words lines{report_head(report)};
  if (const std::string cause = cause_of_end(report); !cause.empty())
    lines.push_back("  cause of the end: " + cause);
  else if (!is_over(report))
    lines.push_back("  status: " + job.status() + (job.why().empty() ? "" : ": " + job.why()));
  if (const v1::Diagnosis* hang = last_hang(report)) {
    if (lines.back().find(hang->verdict().text()) == std::string::npos)
      lines.push_back("  hang: " + hang->verdict().text());
    add_guilty_stack(*hang, lines);
  }
  if (const v1::SlowRank& slow = job.slow_rank(); lines.back().find(slow.text()) == std::string::npos)
    lines.push_back((slow.slows_job() ? "  slow node: " : "  waiting: ") + slow.text());
  for (auto round = report.rounds.rounds().rbegin(); round != report.rounds.rounds().rend(); ++round)
    lines.push_back(report_round(*round));
  add_time_sums(report, lines);
  std::string text;
  for (const std::string& line : lines) text += visible(line) + '\n';
  return text;
}

std::string report_json(const JobReport& report) {
  Words diagnoses;
  for (const v1::Diagnosis& diagnosis : report.diagnoses) diagnoses.push_back(rally_json(diagnosis));
  std::string json = "{}";
  add_json_field(json, "cause", json_quoted(cause_of_end(report)));
  add_json_field(json, "text", json_quoted(report_text(report)));
  add_json_field(json, "detail", rally_json(report.detail));
  add_json_field(json, "diagnoses", fmt::format("[{}]", fmt::join(diagnoses, ",")));
  add_json_field(json, "rounds", rally_json(report.rounds));
  add_json_field(json, "events", rally_json(report.events));
  add_json_field(json, "nodes", rally_json(report.nodes));
  add_json_field(json, "map", rally_json(report.map));
  add_json_field(json, "ranks", rally_json(report.ranks));
  add_json_field(json, "barriers", rally_json(report.barriers));
  add_json_field(json, "params", rally_json(report.params));
  add_json_field(json, "series", rally_json(report.series));
  return json;
}

}  // namespace rallypoint::client::cli
