// The command `top`: a page about the jobs that is redrawn periodically.
#include <fmt/format.h>

#include <algorithm>
#include <boost/asio/signal_set.hpp>
#include <csignal>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/cli/job_status_calls.h"
#include "client/cli/options.h"
#include "client/cli/terminal.h"
#include "client/cli/visible_stream.h"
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

std::string top_list(const v1::JobSummariesResponse& jobs, size_t lines, size_t width) {
  const uint32_t more = jobs.matches() - std::min(jobs.matches(), static_cast<uint32_t>(jobs.jobs_size()));
  return job_list(jobs, width, lines != 0 && width != 0 ? JobColumns::kScreen : JobColumns::kPlain) + (more == 0 ? "" : fmt::format("and {} more jobs\n", more));
}

/// Describes the named job, or else the only running job, or else lists the jobs, the worst first.
Result<std::string> fetch_page(Context& c, size_t lines, size_t width) {
  using Request = v1::JobSummariesRequest;
  std::string job = c.arguments.empty() ? std::string() : c.arguments[0];
  if (job.empty()) {
    const size_t rows = lines == 0 ? 0 : std::max<size_t>(lines, 6) - 3;
    auto jobs = summarize_jobs(c.session(), Request::UNFINISHED, Request::WORST, rows);
    if (!jobs.is_ok()) return jobs.status();
    if (jobs->jobs().empty()) {
      auto ended = summarize_jobs(c.session(), Request::ENDED, Request::WORST, rows == 0 ? kTopEndedJobsMax : rows);
      if (!ended.is_ok()) return ended.status();
      return fmt::format("no job runs; {} have ended\n", ended->matches()) +
             (ended->jobs().empty() ? "" : top_list(*ended, lines, width));
    }
    if (jobs->jobs_size() > 1) return top_list(*jobs, lines, width) + "rallypoint top <job> shows one of them\n";
    job = jobs->jobs(0).id();
  }
  auto page = fetch_job_page(c.session(), job, lines);
  if (!page.is_ok()) return page.status();
  return job_page(*page, lines, width);
}

template <class Value>
Outcome print_as_json(Context& c, const Result<Value>& result) {
  if (!result.is_ok()) return c.failed(result.status());
  c.out << rally_json(result.value()) << '\n';
  return {};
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
  /// Draws one page. An outage is not an error if the cluster has answered before.
  Status refresh() {
    const TerminalSize size = terminal_size(c_.out);
    const auto notice = c_.session().channel().make_timer();
    notice->set(c_.session().channel().now() + kTopNoticeDelay, [this] { report_silence(); });
    auto page = fetch_page(c_, is_full_screen_ ? std::max<size_t>(size.lines, 2) - 1 : 0, size.width);
    notice->cancel();
    const std::string title = "rallypoint top  " + wall_time(wall_now_us());
    if (page.is_ok()) {
      page_ = std::move(*page);
      draw(fmt::format("{}  member {}\n{}", title, c_.session().channel().endpoint(), page_));
      return Status::ok();
    }
    const Code code = page.status().code();
    if (page_.empty() || (code != Code::kUnavailable && code != Code::kDeadlineExceeded))
      return page.status();
    page_ = fmt::format("no answer: {}\n", page.status().message());
    draw(title + '\n' + page_);
    return Status::ok();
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
    if (c.arguments.empty()) return print_as_json(c, list_jobs(c.session(), true));
    return print_as_json(c, look_at_job(c.session(), c.arguments[0]));
  };
}

}  // namespace

std::vector<Command> top_commands() {
  return {{"top", "[job]", "Shows a live view of nodes, ranks and steps.",
           "Without an argument it shows the running job, or a list if there are several. Nodes with "
           "problems come first, and so do jobs. Ctrl-C ends it.",
           "rallypoint top\nrallypoint top train-7 --once", declare_top, "Jobs"}};
}

}  // namespace rallypoint::client::cli
