// The command `top`: a page about the jobs that is redrawn periodically.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <boost/asio/signal_set.hpp>
#include <csignal>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/cli/job_status_calls.h"
#include "client/cli/options.h"
#include "client/cli/terminal.h"
#include "client/cli/visible_stream.h"
#include "raft/base/json_string.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

/// The user is told about a missing answer after this time. The request goes on until --command-timeout.
constexpr Duration kTopNoticeDelay = Duration::millis(400);

struct TopOptions {
  bool once = false;
  Duration interval = Duration::seconds(1);
};

/// Without a screen, this many of the jobs that ended last are listed.
constexpr size_t kTopEndedJobsMax = 50;
/// A lower screen has no room for the verdict above the list.
constexpr size_t kTopVerdictLinesMin = 8;

struct TopPage {
  std::string text;
  bool is_stale = false;
};

std::string top_paragraph(const std::string& text, size_t width) {
  return text.empty() ? text : fmt::format("{}\n", fmt::join(wrap_lines(shown(text, 1000), width), "\n"));
}

/// `title` stands above the list, if there is room.
std::string top_list(const v1::JobSummariesResponse& jobs, const std::string& title, size_t lines, size_t width, Compat compat) {
  std::string text = lines == 0 || lines >= kTopVerdictLinesMin || jobs.jobs().empty() ? top_paragraph(title, width) : "";
  if (jobs.jobs().empty()) return text;
  text += job_list(jobs, width, lines != 0 && width != 0 ? JobColumns::kScreen : JobColumns::kPlain, compat);
  const uint32_t more = jobs.matches() - std::min(jobs.matches(), static_cast<uint32_t>(jobs.jobs_size()));
  return text + (more == 0 ? "" : fmt::format("and {} more jobs\n", more));
}

/// The unfinished jobs and those that have just failed, the worst first.
Result<v1::JobSummariesResponse> fetch_current_jobs(Session& session, size_t rows, Freshness freshness) {
  using Request = v1::JobSummariesRequest;
  auto unfinished = summarize_jobs(session, Request::UNFINISHED, Request::WORST, rows, freshness);
  if (!unfinished.is_ok() || unfinished->just_failed() == 0) return unfinished;
  // In this order, all other ended jobs come last.
  const uint32_t count = unfinished->matches() + unfinished->just_failed();
  auto all = summarize_jobs(session, Request::ALL, Request::WORST, rows == 0 ? count : std::min<size_t>(rows, count), freshness);
  if (!all.is_ok()) return all;
  while (all->jobs_size() > static_cast<int>(count)) all->mutable_jobs()->RemoveLast();
  all->set_matches(count);
  return all;
}

/// Describes the named job, or else the only running job, or else lists the jobs, the worst first.
Result<TopPage> fetch_page(Context& c, size_t lines, size_t width, Freshness freshness) {
  using Request = v1::JobSummariesRequest;
  std::string job = c.arguments.empty() ? std::string() : c.arguments[0];
  if (job.empty()) {
    const size_t rows = lines == 0 ? 0 : std::max<size_t>(lines, 6) - (lines >= kTopVerdictLinesMin ? 4 : 3);
    auto jobs = fetch_current_jobs(c.session(), rows, freshness);
    if (!jobs.is_ok()) return jobs.status();
    const bool runs_none = jobs->matches() == jobs->just_failed();
    if (runs_none) jobs = summarize_jobs(c.session(), Request::ENDED, Request::WORST, rows == 0 ? kTopEndedJobsMax : rows, freshness);
    if (!jobs.is_ok()) return jobs.status();
    std::string title = c.global.compat <= Compat::k0_2 && !jobs->time().is_stale() ? "" : jobs->verdict();
    if (runs_none && !jobs->time().is_stale())  // Scripts wait for this line.
      title = fmt::format("no job runs; {} have ended", jobs->matches()) +
              (jobs->just_failed() == 0 ? "" : fmt::format(", and {} failed in the last hour", jobs->just_failed()));
    if (runs_none || jobs->jobs_size() != 1)
      return TopPage{top_list(*jobs, title, lines, width, c.global.compat) + (runs_none ? "" : "rallypoint top <job> shows one of them\n"), jobs->time().is_stale()};
    job = jobs->jobs(0).id();
  }
  auto page = fetch_job_page(c.session(), job, lines, freshness);
  if (!page.is_ok()) return page.status();
  return TopPage{job_page(*page, lines, width, c.global.compat), page->detail.time().is_stale()};
}

/// Returns why writes fail, or an empty text. The member's view may be older than a leader that has just answered.
std::string outage_of(const v1::InspectClusterResponse& cluster, bool has_leader) {
  return has_leader && cluster.leader_id() == 0 ? "" : cluster.outage();
}

Result<std::string> fetch_top_json(Context& c) {
  std::string json;
  if (c.arguments.empty()) {
    auto jobs = fetch_jobs_json(c.session(), /*only_unfinished=*/true);
    if (!jobs.is_ok()) return jobs;
    json = std::move(*jobs);
    const auto troubled = summarize_jobs(c.session(), v1::JobSummariesRequest::ATTENTION, v1::JobSummariesRequest::WORST, 0);
    if (!troubled.is_ok()) return troubled.status();
    Words failed;
    for (const v1::JobSummary& job : troubled->jobs())
      if (job.trouble() == v1::JobSummary::JUST_FAILED) failed.push_back(rally_json(job));
    if (!failed.empty()) add_json_field(json, "just_failed", fmt::format("[{}]", fmt::join(failed, ",")));
  } else {
    const auto view = look_at_job(c.session(), c.arguments[0]);
    if (!view.is_ok()) return view.status();
    json = rally_json(*view);
  }
  if (const auto cluster = inspect_cluster(c.session(), c.global.command_timeout); cluster.is_ok())
    if (const std::string outage = outage_of(*cluster, true); !outage.empty()) add_json_field(json, "outage", json_quoted(outage));
  return json;
}

class Top {
 public:
  Top(Context& context, const TopOptions& options)
      : c_(context),
        options_(options),
        is_full_screen_(context.printer.width != 0 && !options.once),
        resized_(context.session().loop(), SIGWINCH) {}

  Outcome run() {
    c_.session().catch_signals();
    if (is_full_screen_) raw(c_.out) << "\033[?1049h\033[?25l";  // Uses the alternate screen and hides the cursor.
    Status status = refresh();
    while (status.is_ok() && !options_.once && !c_.session().interrupted()) {
      wait();
      status = refresh();
    }
    if (is_full_screen_) raw(c_.out) << "\033[?25h\033[?1049l" << std::flush;
    return status.is_ok() || c_.session().interrupted() ? Outcome{} : c_.failed(status);
  }

 private:
  /// Draws one page. An outage is not an error if the cluster has answered before, or if a screen shows the last known state.
  Status refresh() {
    const TerminalSize size = terminal_size(c_.out);
    const auto outage_lines = static_cast<size_t>(std::ranges::count(outage_, '\n'));
    const size_t lines = is_full_screen_ ? std::max<size_t>(size.lines, outage_lines + 2) - outage_lines - 1 : 0;
    const bool is_first = page_.empty();
    const auto notice = c_.session().channel().make_timer();
    notice->set(c_.session().channel().now() + kTopNoticeDelay, [this] { if (!is_stale_) report_silence(); });
    // The last known state is shown only after the wait for a leader has failed, so not during an election.
    // Each refresh waits anew, because that also tries the other members.
    auto page = fetch_page(c_, lines, size.width, Freshness::kCurrent);
    const Status first = page.status();
    if (is_unanswered(first)) page = fetch_page(c_, lines, size.width, Freshness::kLastKnown);
    notice->cancel();
    is_stale_ = page.is_ok() && page->is_stale;
    const std::string title = "rallypoint top  " + wall_time(wall_now_us());
    if (page.is_ok()) {
      const std::string member = c_.session().channel().endpoint();
      update_outage(size.width);
      page_ = outage_ + page->text;
      draw(fmt::format("{}  member {}\n{}", title, member, page_));
      return is_stale_ && is_first && !is_full_screen_ ? first : Status::ok();
    }
    if (is_first || !is_unanswered(first)) return first;
    page_ = fmt::format("no answer: {}\n", first.message());
    draw(title + '\n' + page_);
    return Status::ok();
  }

  void update_outage(size_t width) {
    if (!may_inspect_) return;
    const auto cluster = inspect_cluster(c_.session(), c_.global.command_timeout);
    may_inspect_ = cluster.status().code() != Code::kUnimplemented && cluster.status().code() != Code::kPermissionDenied;
    outage_ = cluster.is_ok() ? top_paragraph(outage_of(*cluster, !is_stale_), width) : "";
  }

  void report_silence() {
    const std::string notice =
        fmt::format("no answer from {}; still trying\n", fmt::join(c_.global.endpoints, ", "));
    if (is_full_screen_)
      draw(notice + page_);
    else if (c_.session().channel().endpoint().empty())
      c_.err << notice;
  }

  /// Waits for the interval, a new size of the terminal or the loss of the connection.
  void wait() {
    Channel& channel = c_.session().channel();
    const auto was_resized = std::make_shared<bool>(false);
    if (is_full_screen_) resized_.async_wait([was_resized](auto, int) { *was_resized = true; });
    const std::string member = channel.endpoint();
    c_.session().run_until([&] { return *was_resized || channel.endpoint() != member; }, options_.interval);
    resized_.cancel();
  }

  void draw(const std::string& text) {
    if (!is_full_screen_) {
      c_.out << text << (options_.once ? "" : "\n") << std::flush;
      return;
    }
    // Lines are overwritten one by one to avoid flicker. A newline after the last one would scroll.
    const TerminalSize size = terminal_size(c_.out);
    Words lines = wrap_lines(visible_lines(text), 0);
    lines.resize(size.lines);
    for (std::string& line : lines) line = fmt::format("\033[K{}", truncated(line, size.width));
    raw(c_.out) << fmt::format("\033[H{}", fmt::join(lines, "\n")) << std::flush;
  }

  Context& c_;
  const TopOptions options_;
  const bool is_full_screen_;
  boost::asio::signal_set resized_;
  std::string page_;  ///< The text below the title. It is empty until the first answer.
  std::string outage_;       ///< The first lines of the page.
  bool is_stale_ = false;    ///< The page shows the last known state.
  bool may_inspect_ = true;  ///< False for an older member, and for the token of a job.
};

Run declare_top(CLI::App& app) {
  const auto options = std::make_shared<TopOptions>();
  app.add_flag("--once", options->once, "Print one page and exit.");
  add_duration(app, "--interval", options->interval, "Time between two pages. [1s]");
  return [options](Context& c) -> Outcome {
    if (c.arguments.size() > 1)
      return Outcome::bad_arguments("top takes at most one argument, the id of a job",
                                    "`rallypoint job list` shows the jobs.");
    if (!c.printer.is_json()) return Top(c, *options).run();
    const auto json = fetch_top_json(c);
    if (!json.is_ok()) return c.failed(json.status());
    c.out << *json << '\n';
    return {};
  };
}

}  // namespace

std::vector<Command> top_commands() {
  return {{"top", "[job]", "Shows a live view of nodes, ranks and steps.",
           "Without an argument it shows the running job, or a list if there are several or one has just "
           "failed. Jobs and nodes with problems come first. Ctrl-C ends it.",
           "rallypoint top\nrallypoint top train-7 --once", declare_top, "Jobs"}};
}

}  // namespace rallypoint::client::cli
