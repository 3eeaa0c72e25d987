#include "client/cli/job_text.h"

#include <fmt/chrono.h>
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cmath>

#include "client/cli/diagnosis_text.h"
#include "client/cli/table.h"
#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

constexpr size_t kSentenceWidth = 2000;

size_t cause_width(Compat compat) { return compat <= Compat::k0_2 ? 100 : 200; }

std::string ago(int64_t then_us, int64_t now_us) {
  return then_us == 0 ? "" : rough_time(std::max<int64_t>(now_us - then_us, 0)) + " ago";
}

std::string with_culprit(const std::string& cause, const std::string& culprit) {
  return culprit.empty() || cause.find(culprit) != std::string::npos ? cause : cause + " (" + culprit + ")";
}

/// A job without agents does not restart until somebody launches it again.
std::string shown_state(const v1::JobSummary& job) {
  if (job.status() == "unknown") return job.status();  // Scripts must not take a stale state for the present one.
  const bool is_stopped = job.trouble() == v1::JobSummary::NO_AGENTS && job.state() == v1::JOB_RESTARTING;
  return is_stopped ? "stopped" : state_name(job.state());
}

/// Members of the oldest releases send no status.
std::string shown_status(const v1::JobSummary& job) { return job.status().empty() ? shown_state(job) : shown(job.status(), 20); }

/// The state of such a job is still "running", and scripts find these two statuses before its reason. Others need no label.
bool runs_badly(const v1::JobSummary& job) { return job.status() == "slow" || job.status() == "stalled"; }

std::string why_text(const v1::JobSummary& job) {
  return runs_badly(job) ? job.status() + ": " + job.why() : with_culprit(job.why(), job.culprit());
}

/// Members up to cluster version 5 do not judge it. For them, this is the rule of rendezvous/job/job_figures.cc.
v1::JobSummary::Certainty goodput_certainty(const v1::JobSummary& job) {
  constexpr double kTellingGoodputMax = 0.8;
  if (job.goodput_certainty() != v1::JobSummary::CERTAINTY_UNSPECIFIED) return job.goodput_certainty();
  if (!job.lost().gaps_only()) return v1::JobSummary::MEASURED;
  return job.goodput() < kTellingGoodputMax ? v1::JobSummary::AT_MOST : v1::JobSummary::UNKNOWN;
}

/// Rounding must not hide that something was lost.
std::string goodput_percent(const v1::JobSummary& job) {
  return fmt::format("{} %", job.lost().total_us() == 0 ? 100 : std::min(std::lround(job.goodput() * 100), 99L));
}

/// `at_most` stands before an upper bound.
std::string goodput_text(const v1::JobSummary& job, const char* at_most) {
  const v1::JobSummary::Certainty certainty = goodput_certainty(job);
  if (certainty != v1::JobSummary::MEASURED && certainty != v1::JobSummary::AT_MOST) return "unknown";
  return (certainty == v1::JobSummary::AT_MOST ? at_most : "") + goodput_percent(job);
}

bool is_lower_bound(const v1::LostTime& lost) { return lost.gaps_only() || lost.repeated_unknown(); }

std::string cost_text(const v1::LostTime& cost, Compat compat) {
  return (is_lower_bound(cost) && compat > Compat::k0_2 ? ">=" : "") + rough_time(cost.total_us());
}

/// Members up to cluster version 5 tell only whether the last part of the sum is a lower bound.
std::string cost_text(const v1::BlamedNode& node, Compat compat) {
  if (compat <= Compat::k0_2) return rough_time(node.cost_us());
  return (node.cost_is_lower_bound() || is_lower_bound(node.last().cost()) ? ">=" : "") + rough_time(node.cost_us());
}

std::string lost_text(const v1::JobSummary& job) {
  const v1::LostTime& lost = job.lost();
  const std::string total = (is_lower_bound(lost) ? "at least " : "") + rough_time(lost.total_us());
  if (lost.gaps_only())
    return total + (lost.detection_us() != 0 ? " in hangs and" : "") + " between rounds" +
           (job.steps().is_counted() ? "" : "; no step was seen, and job.report(step=...) in the workers would show the rest");
  return fmt::format("{} (detection {}, rendezvous {}, start-up {}, repeated steps {}{})", total, rough_time(lost.detection_us()),
                     rough_time(lost.rendezvous_us()), rough_time(lost.startup_us()),
                     !lost.repeated_unknown() ? rough_time(lost.repeated_us()) : lost.repeated_us() == 0 ? "unknown" : "at least " + rough_time(lost.repeated_us()),
                     lost.paused_us() == 0 ? "" : ", pauses " + rough_time(lost.paused_us()));
}

std::string node_state(const v1::JobNode& node) {
  switch (node.state()) {
    case v1::WAITING: return "waiting";
    case v1::SEATED: return "seated";
    case v1::SPARE: return "spare";
    case v1::DONE: return "done";
    default: break;
  }
  if (node.condition() == v1::JobNode::DONE) return "done";
  return node.condition() == v1::JobNode::ENDED ? "ended" : node.condition() == v1::JobNode::FAILED ? "failed" : "gone";
}

/// The age of a step says nothing if the job has ended, or if the member does not know what has happened since.
bool shows_ages(const v1::JobDetailResponse& detail) { return !is_final(detail.summary().state()) && !detail.time().is_stale(); }

Words node_cells(const v1::JobNode& node, const v1::JobDetailResponse& detail, Compat compat) {
  std::string rank, ranks, step, lag, silent;
  if (node.workers() != 0) {
    rank = std::to_string(node.group_rank());
    ranks = node.workers() == 1 ? std::to_string(node.first_rank()) : fmt::format("{}-{}", node.first_rank(), node.first_rank() + node.workers() - 1);
  }
  if (node.reporting() != 0) {
    step = std::to_string(node.step());
    if (!detail.summary().steps().is_counted() || compat <= Compat::k0_2) lag = std::to_string(node.lag());
  }
  if (node.step_age_us() != 0 && shows_ages(detail) && node.condition() != v1::JobNode::DONE) silent = rough_time(node.step_age_us());
  return {shown(node.name(), 256), detail.summary().status() == "unknown" ? "unknown" : node_state(node), rank, ranks, step, lag, silent, shown(node.note(), 200, compat)};
}

void erase_column(Table& table, std::string_view heading) {
  const auto index = std::find(table.head.begin(), table.head.end(), heading) - table.head.begin();
  if (index == std::ssize(table.head)) return;
  table.head.erase(table.head.begin() + index);
  for (Words& row : table.rows) row.erase(row.begin() + index);
}

/// The first two columns always stay.
void erase_empty_columns(Table& table) {
  for (size_t column = table.head.size(); column-- > 2;)
    if (std::all_of(table.rows.begin(), table.rows.end(),
                    [&](const Words& row) { return row[column].empty(); }))
      erase_column(table, table.head[column]);
}

/// Leaves out the `minor` columns, in this order, until the start of the last column is visible.
void fit_to_width(Table& table, size_t width, std::initializer_list<const char*> minor) {
  const size_t text_room = table.head.back() == "NOTE" ? 20 : table.head.back() == "CAUSE" ? 36 : 0;
  for (Words& row : table.rows) row[0] = shown(row[0], std::max<size_t>(width / 2, 2));
  for (const char* heading : minor)
    if (columns(table).find('\n') + text_room > width) erase_column(table, heading);
}

Table node_table(const JobPage& job, size_t rows, size_t width, Compat compat) {
  Table table{{"NODE", "STATE", "RANK", "WORKERS", "STEP", "LAG", "SILENT", "NOTE"}, {}};
  for (size_t i = 0; i < rows; ++i) table.rows.push_back(node_cells(job.nodes[i], job.detail, compat));
  erase_empty_columns(table);
  if (width != 0) fit_to_width(table, width, {"WORKERS", "SILENT", "RANK", "LAG"});
  return table;
}

std::string nodes_line(const v1::JobDetailResponse& detail) {
  const v1::JobSummary& job = detail.summary();
  std::string line = fmt::format("nodes: {}", job.nodes());
  if (is_final(job.state())) return line + " in the last round";
  line += job.min_nodes() == job.max_nodes() ? fmt::format(" of {}", job.max_nodes()) : fmt::format(" (the job takes {} to {})", job.min_nodes(), job.max_nodes());
  if (job.attempt() != 0) line += fmt::format("; world size {}", job.world_size());
  // Most jobs end by torchrun's --max_restarts long before this budget matters.
  if (const uint32_t budget = detail.config().restart_budget(); detail.failures() != 0 && detail.failures() >= budget / 2)
    line += fmt::format("; restart_budget: {} of {} used", detail.failures(), budget);
  return line;
}

/// The end of the line of steps.
std::string pace_text(const v1::JobDetailResponse& detail) {
  const v1::JobSteps& steps = detail.summary().steps();
  std::string line;
  if (steps.per_second() != 0) line += fmt::format("; {:.{}f} per second", steps.per_second(), steps.per_second() < 1 ? 3 : 1);
  if (steps.age_us() != 0 && shows_ages(detail)) line += "; the last one " + rough_time(steps.age_us()) + " ago";
  return line;
}

std::string steps_line(const v1::JobDetailResponse& detail) {
  const v1::JobSummary& job = detail.summary();
  const v1::JobSteps& steps = job.steps();
  std::string line = fmt::format("steps: at step {}", steps.median());
  if (steps.is_counted()) line += job.lost().repeated_unknown() ? " of the optimizer, counted over all rounds" : " of the optimizer";
  if (steps.lowest() < steps.median()) line += fmt::format(", the slowest worker at {}", steps.lowest());
  if (!steps.is_counted() && job.attempt() != 0 && steps.workers() < job.world_size())
    line += fmt::format(" (reported by {} of {} workers)", steps.workers(), job.world_size());
  return line + pace_text(detail);
}

std::string goodput_line(const v1::JobSummary& job) {
  const bool is_known = goodput_certainty(job) != v1::JobSummary::UNKNOWN;
  return fmt::format("goodput: {}{}; lost {}", goodput_text(job, "at most "), is_known ? " of " + rough_time(job.elapsed_us()) : "", lost_text(job));
}

std::string nodes_line_of_0_2(const v1::JobDetailResponse& detail) {
  const v1::JobSummary& job = detail.summary();
  const std::string wanted = job.min_nodes() == job.max_nodes() ? std::to_string(job.max_nodes()) : fmt::format("{} to {}", job.min_nodes(), job.max_nodes());
  std::string line = fmt::format("nodes: {} {}", job.nodes(), is_final(job.state()) ? "in the last round" : "there, " + wanted + " wanted");
  if (job.attempt() != 0) line += fmt::format("; {} ranks", job.world_size());
  if (detail.failures() != 0) line += fmt::format("; {} of {} failures used up", detail.failures(), detail.config().restart_budget());
  return line;
}

std::string steps_line_of_0_2(const v1::JobDetailResponse& detail) {
  const v1::JobSummary& job = detail.summary();
  return fmt::format("steps: median {} of {} workers that {}{}", job.steps().median(), job.steps().workers(),
                     job.attempt() == 0 ? "reported" : "report", pace_text(detail));
}

std::string goodput_line_of_0_2(const v1::JobSummary& job) {
  const v1::LostTime& lost = job.lost();
  const std::string sum = fmt::format("{} of {}; lost {}", goodput_percent(job), rough_time(job.elapsed_us()), rough_time(lost.total_us()));
  if (lost.gaps_only())
    return fmt::format("goodput: at most {}{} between rounds; job.report(step=...) in the workers shows the rest", sum,
                       lost.detection_us() != 0 ? " in hangs and" : "");
  return fmt::format("goodput: {} (detection {}, rendezvous {}, start-up {}, repeated steps {})", sum, rough_time(lost.detection_us()),
                     rough_time(lost.rendezvous_us()), rough_time(lost.startup_us()), rough_time(lost.repeated_us()));
}

/// Scripts find the reason by these labels. It is empty if all is well, and for the statuses that only the verdict explains.
std::string reason_line(const v1::JobSummary& job, Compat compat) {
  const bool waits = job.attempt() == 0 && !is_final(job.state());
  const bool is_in_verdict = (job.status() == "failing" && !waits) || job.status() == "paused" || job.status() == "unknown";
  if (job.why().empty() || (is_in_verdict && compat > Compat::k0_2)) return "";
  const char* label = runs_badly(job) ? "" : waits ? "waits: " : is_final(job.state()) ? "cause: " : "note: ";
  return label + shown(why_text(job), kSentenceWidth, compat);
}

Words summary_lines(const v1::JobDetailResponse& detail, Compat compat) {
  const v1::JobSummary& job = detail.summary();
  Words page{fmt::format("{}  {}  for {}", shown(job.id(), 60), shown_state(job),
                         rough_time(std::max<int64_t>(detail.time().wall_us() - job.since_wall_us(), 0)))};
  if (job.round() != 0) page.back() += fmt::format("  round {}", job.round());
  const bool is_0_2 = compat <= Compat::k0_2;
  if (is_0_2 && job.attempt() != 0) page.back() += fmt::format("  attempt {}", job.attempt());
  if (!is_0_2 && shown_status(job) != shown_state(job)) page.back() += "  status: " + shown_status(job);
  if (!is_0_2 && !detail.verdict().empty()) page.push_back(shown(detail.verdict(), kSentenceWidth));
  if (detail.has_config()) page.push_back(is_0_2 ? nodes_line_of_0_2(detail) : nodes_line(detail));
  if (job.has_steps()) page.push_back(is_0_2 ? steps_line_of_0_2(detail) : steps_line(detail));
  if (job.lost().total_us() != 0) page.push_back(is_0_2 ? goodput_line_of_0_2(job) : goodput_line(job));
  if (job.restarts() != 0) {
    page.push_back(fmt::format("restarts: {}", job.restarts()));
    if (const v1::RoundRecord& last = detail.last_restart(); !last.cause().empty() && last.round() != job.round())
      page.back() += fmt::format("; round {} ended: {}", last.round(), shown(with_culprit(last.cause(), last.culprit()), 400, compat));
  }
  if (!detail.differences().empty()) page.push_back("differences: " + shown(detail.differences(), kSentenceWidth, compat));
  if (const v1::SlowRank& slow = job.slow_rank(); job.why().find(slow.text()) == std::string::npos)
    page.push_back((slow.slows_job() ? "slow node: " : "waiting: ") + shown(slow.text(), kSentenceWidth, compat));
  if (std::string reason = reason_line(job, compat); !reason.empty()) page.push_back(std::move(reason));
  return page;
}

std::string sentence(const std::string& text, size_t width) {
  return fmt::format("{}\n", fmt::join(wrap_lines(shown(text, kSentenceWidth), width), "\n"));
}

std::string changes_text(const v1::RoundNodes& changes) {
  std::string text;
  const auto add = [&](char sign, const auto& names, uint32_t count) {
    const int shown_names = std::min(names.size(), 3);
    for (int i = 0; i < shown_names; ++i) text += fmt::format(" {}{}", sign, shown(names[i], 60));
    if (count > 3) text += fmt::format(" {}{} more", sign, count - 3);
  };
  add('-', changes.nodes_out(), changes.out_count());
  add('+', changes.nodes_in(), changes.in_count());
  return text.empty() ? text : text.substr(1);
}

}  // namespace

std::string wall_time(int64_t us) {
  return fmt::format("{:%Y-%m-%d %H:%M:%S}Z", fmt::gmtime(static_cast<std::time_t>(us / 1'000'000)));
}

std::string state_name(v1::JobState state) {
  std::string name = v1::JobState_Name(state);
  if (name.starts_with("JOB_")) name.erase(0, 4);
  for (char& c : name) c = static_cast<char>(std::tolower(static_cast<unsigned char>(c)));
  return state == v1::JOB_STATE_UNSPECIFIED ? "none" : name;
}

bool is_final(v1::JobState state) {
  return state == v1::JOB_SUCCEEDED || state == v1::JOB_FAILED || state == v1::JOB_CANCELLED;
}

std::string job_list(const v1::JobSummariesResponse& jobs, size_t width, JobColumns which, Compat compat) {
  if (jobs.jobs().empty()) return "no jobs\n";
  const bool is_0_2 = compat <= Compat::k0_2;
  Table table{{"JOB", "STATE", "ROUND", "ATTEMPT", "CHANGED", "NODES", "STEP", "RESTARTS", "GOODPUT", "STATUS", "CAUSE"}, {}};
  for (const v1::JobSummary& job : jobs.jobs()) {
    // A forming job wants its minimum, and a running one could use its maximum.
    const uint32_t wanted = job.attempt() == 0 && job.nodes() < job.min_nodes() ? job.min_nodes() : job.max_nodes();
    table.rows.push_back({shown(job.id(), 60), shown_state(job), std::to_string(job.round()),
                          job.attempt() == 0 ? "-" : std::to_string(job.attempt()),
                          ago(job.since_wall_us(), jobs.time().wall_us()),
                          wanted == 0 ? "-" : fmt::format("{}/{}", job.nodes(), wanted),
                          job.has_steps() ? std::to_string(job.steps().median()) : "-", std::to_string(job.restarts()),
                          !job.has_goodput() ? "-" : is_0_2 ? goodput_percent(job) : goodput_text(job, "<="), shown_status(job),
                          shown(which == JobColumns::kScreen && !is_0_2 && runs_badly(job) ? job.why() : why_text(job), cause_width(compat), compat)});
  }
  if (is_0_2) erase_column(table, "STATUS");
  if (which == JobColumns::kPlain)
    for (const char* heading : {"NODES", "STEP", "RESTARTS", "GOODPUT"}) erase_column(table, heading);
  if (which != JobColumns::kScreen) return columns(table, width);
  if (!is_0_2) fit_to_width(table, width, {"ATTEMPT", "STATE", "ROUND", "CHANGED", "RESTARTS", "STEP", "GOODPUT"});
  else fit_to_width(table, width, {"ATTEMPT", "ROUND", "CHANGED", "RESTARTS", "STEP", "GOODPUT"});
  return columns(table);
}

std::string rounds_text(const v1::JobRoundsResponse& rounds, size_t width, Compat compat) {
  Table table{{"ROUND", "BEGAN", "RAN", "NODES", "CHANGES", "STEPS", "COST", "PAUSED", "END"}, {}};
  for (auto round = rounds.rounds().rbegin(); round != rounds.rounds().rend(); ++round) {
    const int64_t ended_us = round->ended_us() != 0 ? round->ended_us() : rounds.time().cluster_us();
    table.rows.push_back({std::to_string(round->round()), wall_time(round->began_wall_us()), rough_time(ended_us - round->began_us()),
                          std::to_string(round->nodes()), changes_text(round->changes()),
                          round->first_report_us() == 0 ? "" : fmt::format("{}-{}", round->first_step(), round->last_step()),
                          round->cost().total_us() == 0 ? "" : cost_text(round->cost(), compat),
                          round->paused_us() == 0 ? "" : rough_time(round->paused_us()),
                          shown(with_location(with_culprit(round->cause(), round->culprit()), round->verdict()), 400, compat) + (round->ended_us() == 0 || round->is_final() ? "" : " (provisional)")});
  }
  if (compat <= Compat::k0_2) erase_column(table, "PAUSED");
  erase_empty_columns(table);
  const std::string note = rounds.note().empty() ? "" : sentence(rounds.note(), width);
  return !table.rows.empty() ? note + columns(table, width) : note.empty() ? "no round has begun\n" : note;
}

std::string blamed_nodes_text(const v1::BlamedNodesResponse& nodes, size_t width, Compat compat) {
  Table table{{"NODE", "BLAMED", "STOPPED", "JOBS", "COST", "TOPOLOGY", "NOW IN", "LOST", "LAST CAUSE"}, {}};
  for (const v1::BlamedNode& node : nodes.nodes())
    table.rows.push_back({shown(node.name(), 60), fmt::format("{} of {}", node.blamed(), node.rounds()), std::to_string(node.departures()),
                          std::to_string(node.jobs()), cost_text(node, compat), shown(fmt::format("{}", fmt::join(node.topology(), "/")), 60),
                          shown(node.now_in(), 60), std::to_string(node.lost()), shown(node.last().cause(), cause_width(compat), compat)});
  // Members up to cluster version 5 do not count them, so their zeros would be wrong.
  if (compat <= Compat::k0_2 || std::ranges::none_of(nodes.nodes(), &v1::BlamedNode::lost)) erase_column(table, "LOST");
  erase_empty_columns(table);
  return sentence(nodes.verdict(), width) + (table.rows.empty() ? "" : columns(table, width));
}

std::string incidents_text(const v1::IncidentsResponse& incidents, size_t width, Compat compat) {
  Table table{{"TIME", "JOB", "ROUND", "COST", "CAUSE"}, {}};
  for (const v1::Incident& incident : incidents.incidents())
    table.rows.push_back({wall_time(incident.wall_us()), shown(incident.job(), 60), std::to_string(incident.round()),
                          cost_text(incident.cost(), compat), shown(with_location(incident.cause(), incident.verdict()), 400, compat)});
  return sentence(incidents.verdict(), width) + (table.rows.empty() ? "" : columns(table, width));
}

std::string event_line(const v1::JobEvent& event, Compat compat) {
  std::string text = fmt::format("{}  {:<13}", wall_time(event.wall_us()), state_name(event.to()));
  if (event.round() != 0) text += fmt::format("  round {}", event.round());
  if (event.round() != 0 && compat <= Compat::k0_2) text += fmt::format(", attempt {}", event.attempt());
  if (!event.cause().empty()) text += "  " + shown(with_culprit(event.cause(), event.culprit()), 400, compat);
  text.erase(text.find_last_not_of(' ') + 1);
  return text;
}

JobPage with_one_verdict(JobPage job) {
  if (!job.detail.has_diagnosis()) return job;
  const auto shorten = [&](std::string* text) { *text = without_verdict(std::move(*text), job.detail.diagnosis().verdict()); };
  shorten(job.detail.mutable_verdict());
  shorten(job.detail.mutable_summary()->mutable_why());
  if (job.detail.has_last_restart()) shorten(job.detail.mutable_last_restart()->mutable_cause());
  for (v1::JobNode& node : job.nodes) shorten(node.mutable_note());
  return job;
}

std::string job_page(const JobPage& job, size_t lines, size_t width, Compat compat) {
  size_t rows = job.nodes.size();
  const Words summary = summary_lines(job.detail, compat);
  Words page;
  for (const std::string& text : summary) {
    Words wrapped = wrap_lines(text, width);
    if (lines != 0) wrapped.resize(std::min(wrapped.size(), 1 + lines / 10));
    page.insert(page.end(), wrapped.begin(), wrapped.end());
  }
  // A low terminal shows the state, what is wrong, and as many nodes as possible.
  if (lines != 0 && page.size() + (rows == 0 ? 0 : 4) > lines && summary.size() > 1)
    page = {summary.front(), compat > Compat::k0_2 && reason_line(job.detail.summary(), compat).empty() ? summary[1] : summary.back()};
  else if (rows != 0)
    page.emplace_back();

  const size_t total = job.node_count;
  if (lines != 0 && page.size() + 1 + total > lines)
    rows = std::min(rows, std::max(lines, page.size() + 3) - page.size() - 2);
  if (rows != 0) {
    const Words table =
        wrap_lines(lines == 0 ? columns(node_table(job, rows, 0, compat), width) : columns(node_table(job, rows, width, compat)), 0);
    page.insert(page.end(), table.begin(), table.end());
  }
  if (rows < total) page.push_back(fmt::format("and {} more nodes", total - rows));
  if (lines != 0 && page.size() > lines) page.resize(lines);
  std::string out;
  for (const std::string& line : page) out += fmt::format("{}\n", truncated(line, width));
  return lines == 0 ? out + diagnosis_text(job.detail, width) : out;
}

}  // namespace rallypoint::client::cli
