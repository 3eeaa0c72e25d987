#include "client/cli/job_text.h"

#include <fmt/chrono.h>
#include <fmt/format.h>

#include <algorithm>
#include <map>

#include "client/cli/table.h"
#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

constexpr size_t kCauseWidth = 60;

std::string ago(int64_t then_us, int64_t now_us) {
  return then_us == 0 ? "" : rough_time(std::max<int64_t>(now_us - then_us, 0)) + " ago";
}

std::string with_culprit(const std::string& cause, const std::string& culprit) {
  return culprit.empty() || cause.find(culprit) != std::string::npos ? cause : cause + " (" + culprit + ")";
}

/// A job without agents does not restart until somebody launches it again.
std::string shown_state(const v1::Job& job) {
  return job.no_agents() && job.state() == v1::JOB_RESTARTING ? "stopped" : state_name(job.state());
}

/// One line of the table of nodes.
struct NodeRow {
  int trouble = 0;     ///< the larger, the further up
  uint64_t order = 0;  ///< among equals
  std::vector<std::string> cells;
};

/// What the workers of one node have said.
struct Reports {
  int64_t step_least = INT64_MAX, last_report_us = 0, standing_since_us = INT64_MAX;
  size_t count = 0;
  bool behind = false;
  std::string behind_ranks;
};

/// Of the attempt's workers: ranks that its world does not have any more keep their last report of an earlier
/// one.
std::map<std::string, Reports> by_node(const v1::WorkersResponse& workers, uint64_t attempt) {
  std::map<std::string, Reports> all;
  for (const v1::Worker& worker : workers.workers()) {
    if (worker.attempt() != attempt) continue;
    Reports& reports = all[worker.node()];
    ++reports.count;
    reports.step_least = std::min(reports.step_least, worker.step());
    reports.last_report_us = std::max(reports.last_report_us, worker.reported_us());
    reports.standing_since_us = std::min(reports.standing_since_us, worker.progressed_us());
    if (worker.behind())
      reports.behind_ranks +=
          (std::exchange(reports.behind, true) ? "," : "") + std::to_string(worker.rank());
  }
  return all;
}

NodeRow node_row(const v1::Member& member, const v1::Round& round,
                 const std::map<std::string, Reports>& reports, const v1::WorkersResponse& workers,
                 int64_t last_report_us) {
  NodeRow row;
  const std::string& name = member.node().name();
  const bool seated = member.state() == v1::SEATED || member.state() == v1::DONE;
  std::string rank, ranks, step, lag, said, notes;
  const auto note = [&](const std::string& text, int trouble) {
    if (text.empty()) return;
    notes += (notes.empty() ? "" : "; ") + text;
    row.trouble = std::max(row.trouble, trouble);
  };
  if (seated && member.last_rank() < static_cast<uint32_t>(round.seats_size())) {
    const v1::Seat& seat = round.seats(static_cast<int>(member.last_rank()));
    rank = std::to_string(seat.group_rank());
    const uint32_t count = std::max<uint32_t>(seat.node().local_world_size(), 1);
    ranks = count == 1 ? std::to_string(seat.first_rank())
                       : fmt::format("{}-{}", seat.first_rank(), seat.first_rank() + count - 1);
    row.order = seat.group_rank();
  } else {
    row.order = (uint64_t{1} << 32) + member.join_order();
  }
  if (const auto it = reports.find(name); it != reports.end() && seated) {
    const Reports& r = it->second;
    const int64_t behind = workers.median_step() - r.step_least;
    step = std::to_string(r.step_least);
    lag = behind > 0 ? std::to_string(behind) : "0";
    said = rough_time(last_report_us - r.last_report_us);
    if (r.behind) note("rank " + r.behind_ranks + " is a straggler", 4);
    if (member.state() != v1::DONE && r.standing_since_us != 0 &&
        last_report_us - r.standing_since_us > 30'000'000)
      note("no step for " + rough_time(last_report_us - r.standing_since_us), 3);
  }
  std::string state;
  switch (member.state()) {
    case v1::WAITING:
      state = "waiting";
      row.trouble = 1;
      break;
    case v1::SEATED:
      state = "seated";
      break;
    case v1::SPARE:
      state = "spare";
      break;
    case v1::DONE:
      state = "done";
      break;
    default:
      state = "gone";
      note(member.gone_reason().empty() ? "not there" : member.gone_reason(), 5);
  }
  if (member.promise_until_us() != 0) note("busy: " + member.promise_reason(), 2);
  if (member.unhealthy())
    note("not healthy" + (member.health_reason().empty() ? "" : ": " + member.health_reason()), 6);
  if (member.excluded_until_us() != 0)
    note(fmt::format("left out after {} failures", member.failures_us_size()), 6);
  else if (member.failures_us_size() != 0)
    note(fmt::format("{} failure{}", member.failures_us_size(), member.failures_us_size() == 1 ? "" : "s"),
         0);
  if (member.state() != v1::SEATED) note(member.decision(), 0);
  row.cells = {name, state, rank, ranks, step, lag, said, shown(notes, 200)};
  return row;
}

/// Returns a row for each agent. Those with problems come first.
std::vector<NodeRow> node_rows(const JobView& view) {
  std::vector<NodeRow> rows;
  if (!view.run) return rows;
  const v1::Round& round = view.run->newest();
  const auto reports = by_node(view.workers, round.attempt());
  int64_t last_report_us = 0;
  for (const auto& [node, report] : reports) last_report_us = std::max(last_report_us, report.last_report_us);
  for (const v1::Member& member : view.run->members())
    rows.push_back(node_row(member, round, reports, view.workers, last_report_us));
  std::stable_sort(rows.begin(), rows.end(), [](const NodeRow& a, const NodeRow& b) {
    return a.trouble != b.trouble ? a.trouble > b.trouble : a.order < b.order;
  });
  return rows;
}

void erase_column(Table& table, std::string_view heading) {
  const auto index = std::find(table.head.begin(), table.head.end(), heading) - table.head.begin();
  if (index == std::ssize(table.head)) return;
  table.head.erase(table.head.begin() + index);
  for (Words& row : table.rows) row.erase(row.begin() + index);
}

/// Leaves out empty columns. With a width, it also leaves out minor columns until the notes are visible.
Table node_table(const std::vector<NodeRow>& rows, size_t width) {
  constexpr size_t kNoteRoom = 20;
  Table table{{"NODE", "STATE", "RANK", "WORKERS", "STEP", "LAG", "SILENT", "NOTE"}, {}};
  for (const NodeRow& row : rows) table.rows.push_back(row.cells);
  for (size_t column = table.head.size(); column-- > 2;)
    if (std::all_of(table.rows.begin(), table.rows.end(),
                    [&](const Words& row) { return row[column].empty(); }))
      erase_column(table, table.head[column]);
  if (width == 0) return table;
  for (Words& row : table.rows) row[0] = shown(row[0], std::max<size_t>(width / 2, 2));
  for (const char* heading : {"WORKERS", "SILENT", "RANK", "LAG"})
    if (columns(table).find('\n') + (table.head.back() == "NOTE" ? kNoteRoom : 0) > width)
      erase_column(table, heading);
  return table;
}

Words summary_lines(const JobView& view, int64_t now_us) {
  const v1::Job& job = view.job;
  std::vector<std::string> page;
  page.push_back(fmt::format("{}  {}  for {}", shown(job.id(), 60), shown_state(job),
                             rough_time(std::max<int64_t>(now_us - job.changed_wall_us(), 0))));
  if (job.round() != 0) page.back() += fmt::format("  round {}", job.round());
  if (job.attempt() != 0)
    page.back() += fmt::format("  attempt {}", job.attempt());  // none once it has ended
  if (!job.cause().empty()) page.push_back("cause: " + shown(with_culprit(job.cause(), job.culprit()), 400));
  if (view.run) {
    const v1::Run& run = view.run->run();
    const v1::Round& round = view.run->newest();
    int there = 0;
    for (const v1::Member& member : view.run->members())
      there += member.state() != v1::MEMBER_STATE_UNSPECIFIED;
    std::string line = fmt::format("nodes: {} there, {} to {} wanted", there, run.config().min_nodes(),
                                   run.config().max_nodes());
    if (round.number() != 0 && !run.broken())
      line += fmt::format("; {} ranks on {} nodes", round.world_size(), round.nodes());
    if (run.failures() != 0)
      line += fmt::format("; {} of {} failures used up", run.failures(), run.config().restart_budget());
    page.push_back(line);
    const auto reports = by_node(view.workers, round.attempt());
    size_t reporting = 0;
    for (const auto& [node, report] : reports) reporting += report.count;
    if (reporting != 0)
      page.push_back(
          fmt::format("steps: median {} of {} workers that report", view.workers.median_step(), reporting));
    if (job.no_agents()) {
      page.emplace_back("no agent is left: launch the job again, or end it with `rallypoint job cancel`");
      if (run.config().abandon_ms() != 0)
        page.back() += "; it fails after " + rough_time(run.config().abandon_ms() * 1000) + " without agents";
    }
    if (!view.run->waiting_for().empty()) page.push_back("waits: " + shown(view.run->waiting_for(), 2000));
  } else if (!is_final(job.state())) {
    page.push_back("waits: nobody has joined yet");
  }
  return page;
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

std::string job_list(const std::vector<v1::Job>& jobs, int64_t now_us, size_t width) {
  if (jobs.empty()) return "no jobs\n";
  Table table{{"JOB", "STATE", "ROUND", "ATTEMPT", "CHANGED", "CAUSE"}, {}};
  for (const v1::Job& job : jobs)
    table.rows.push_back({shown(job.id(), 60), shown_state(job), std::to_string(job.round()),
                          job.attempt() == 0 ? "-" : std::to_string(job.attempt()),
                          ago(job.changed_wall_us(), now_us),
                          shown(with_culprit(job.cause(), job.culprit()), kCauseWidth)});
  return columns(table, width);
}

std::string event_line(const v1::JobEvent& event) {
  std::string text = fmt::format("{}  {:<13}", wall_time(event.wall_us()), state_name(event.to()));
  if (event.round() != 0) text += fmt::format("  round {}, attempt {}", event.round(), event.attempt());
  if (!event.cause().empty()) text += "  " + shown(with_culprit(event.cause(), event.culprit()), 400);
  text.erase(text.find_last_not_of(' ') + 1);
  return text;
}

std::string job_page(const JobView& view, int64_t now_us, size_t lines, size_t width) {
  std::vector<NodeRow> rows = node_rows(view);
  const Words summary = summary_lines(view, now_us);
  Words page;
  for (const std::string& text : summary) {
    Words wrapped = wrap_lines(text, width);
    if (lines != 0) wrapped.resize(std::min(wrapped.size(), 1 + lines / 10));
    page.insert(page.end(), wrapped.begin(), wrapped.end());
  }
  // A low terminal shows the state, the last line of the summary and as many nodes as possible.
  if (lines != 0 && page.size() + (rows.empty() ? 0 : 4) > lines && summary.size() > 1)
    page = {summary.front(), summary.back()};
  else if (!rows.empty())
    page.emplace_back();

  const size_t total = rows.size();
  if (lines != 0 && page.size() + 1 + total > lines)
    rows.resize(std::min(total, std::max(lines, page.size() + 3) - page.size() - 2));
  if (!rows.empty()) {
    const Words table =
        wrap_lines(lines == 0 ? columns(node_table(rows, 0), width) : columns(node_table(rows, width)), 0);
    page.insert(page.end(), table.begin(), table.end());
  }
  if (rows.size() < total) page.push_back(fmt::format("and {} more nodes", total - rows.size()));
  if (lines != 0 && page.size() > lines) page.resize(lines);
  std::string out;
  for (const std::string& line : page) out += fmt::format("{}\n", truncated(line, width));
  return out;
}

}  // namespace rallypoint::client::cli
