// job list, show, watch, history, rounds, incidents, cancel, params.
#include <fmt/format.h>

#include <algorithm>
#include <tuple>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/cli/job_status_calls.h"
#include "client/cli/options.h"
#include "client/cli/table.h"
#include "client/cli/text.h"
#include "client/cli/visible_stream.h"
#include "raft/base/shell_word.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

constexpr const char* kShowJobIds = "`rallypoint job list` shows the jobs.";

/// The one argument, or the outcome that says it is missing.
std::optional<std::string> one_job(const Context& c, const char* command, Outcome& wrong) {
  if (c.arguments.size() == 1 && !c.arguments[0].empty()) return c.arguments[0];
  wrong = Outcome::bad_arguments(fmt::format("job {} takes one argument, the job's id", command), kShowJobIds);
  return std::nullopt;
}

Outcome no_job(const Context& c, const Status& status) {
  Outcome outcome = c.failed(status);
  if (status.code() == Code::kNotFound) outcome.hint = kShowJobIds;
  return outcome;
}

/// Exit codes for scripts: whether it went well.
Outcome outcome_of(const v1::Job& job) { return {!is_final(job.state()) || job.state() == v1::JOB_SUCCEEDED ? kExitOk : kExitError, {}, {}}; }

/// Release 0.2.0 printed only the error, and its scripts do not know the state "unknown".
bool shows_last_known(const Context& c, const Status& status) { return is_unanswered(status) && c.global.compat > Compat::k0_2; }

Run declare_job_list(CLI::App& app) {
  const auto running = std::make_shared<bool>(false);
  app.add_flag("--running", *running, "List only the jobs that have not ended.");
  const auto wide = std::make_shared<bool>(false);
  app.add_flag("--wide", *wide, "Also show the nodes, step, restarts and goodput of each job.");
  return [running, wide](Context& c) -> Outcome {
    if (!c.arguments.empty()) return Outcome::bad_arguments("job list takes no argument", "rallypoint job show <id> shows one.");
    if (c.printer.is_json()) {
      const auto json = fetch_jobs_json(c.session(), *running);
      if (!json.is_ok()) return c.failed(json.status());
      c.out << *json << '\n';
      return {};
    }
    const auto fetch = [&](Freshness freshness) {
      return summarize_jobs(c.session(), *running ? v1::JobSummariesRequest::UNFINISHED : v1::JobSummariesRequest::ALL, v1::JobSummariesRequest::ID, 0, freshness);
    };
    auto jobs = fetch(Freshness::kCurrent);
    const Status first = jobs.status();
    if (shows_last_known(c, first)) jobs = fetch(Freshness::kLastKnown);
    if (!jobs.is_ok()) return c.failed(first);
    // "no jobs" would claim more than this member knows.
    if (!jobs->time().is_stale() || !jobs->jobs().empty()) c.out << job_list(*jobs, c.printer.width, *wide ? JobColumns::kWide : JobColumns::kPlain, c.global.compat);
    return jobs->time().is_stale() ? c.failed(first) : Outcome{};
  };
}

Run declare_show(CLI::App&) {
  return [](Context& c) -> Outcome {
    Outcome wrong;
    const auto id = one_job(c, "show", wrong);
    if (!id) return wrong;
    if (c.printer.is_json()) {
      auto view = look_at_job(c.session(), *id);
      if (!view.is_ok()) return no_job(c, view.status());
      c.out << rally_json(*view) << '\n';
      return {};
    }
    auto page = fetch_job_page(c.session(), *id, 0, Freshness::kCurrent);
    const Status first = page.status();
    if (shows_last_known(c, first)) page = fetch_job_page(c.session(), *id, 0, Freshness::kLastKnown);
    if (!page.is_ok()) return no_job(c, first);
    // Scripts may read the verdict in any of its places, so a pipe gets them all.
    if (c.printer.width != 0 && c.global.compat > Compat::k0_3) *page = with_one_verdict(std::move(*page));
    c.out << job_page(*page, 0, c.printer.width, c.global.compat);
    if (page->detail.time().is_stale()) return c.failed(first);
    if (page->detail.data().empty()) return {};
    v1::ShowRequest show;  // The page has only the start of long data.
    show.set_job(*id);
    auto whole = c.session().call(kShowJob, show);
    if (!whole.is_ok()) return no_job(c, whole.status());
    std::string data = whole->job().data();
    for (char& ch : data) ch = static_cast<unsigned char>(ch) < ' ' || ch == 0x7F ? ' ' : ch;  // it is somebody else's, and this a terminal
    c.out << "data: " << data << '\n';
    return {};
  };
}

template <class Response>
Outcome print_status(Context& c, const Result<Response>& response, std::string (*text)(const Response&, size_t, Compat)) {
  if (!response.is_ok()) {
    Outcome outcome = no_job(c, response.status());
    if (response.status().code() == Code::kUnimplemented) outcome.hint = "This member runs an older release. Upgrade the cluster.";
    return outcome;
  }
  c.out << (c.printer.is_json() ? rally_json(*response) + '\n' : text(*response, c.printer.width, c.global.compat));
  return {};
}

Outcome print_rounds(Context& c) {
  Outcome wrong;
  const auto id = one_job(c, "rounds", wrong);
  return id ? print_status(c, fetch_rounds(c.session(), *id), rounds_text) : wrong;
}

// These two give the answers of release 0.2.0 also if only the command has --compat, and the member does not.
Outcome print_blamed_nodes(Context& c, Duration window) {
  auto blamed = fetch_blamed_nodes(c.session(), window);
  if (blamed.is_ok() && c.global.compat <= Compat::k0_2) {
    const auto order = [](const v1::BlamedNode* node) { return std::tuple(-int64_t{node->blamed()}, -node->cost_us() / 1000, std::string_view(node->name())); };
    auto& nodes = *blamed->mutable_nodes();
    std::sort(nodes.pointer_begin(), nodes.pointer_end(), [&](const v1::BlamedNode* a, const v1::BlamedNode* b) { return order(a) < order(b); });
  }
  return print_status(c, blamed, blamed_nodes_text);
}

Outcome print_incidents(Context& c, const std::string& node, Duration window) {
  auto incidents = fetch_incidents(c.session(), node, window);
  if (incidents.is_ok() && c.global.compat <= Compat::k0_2 && !incidents->node().has_last()) incidents->clear_node();
  return print_status(c, incidents, incidents_text);
}

Run declare_incidents(CLI::App& app) {
  const auto window = std::make_shared<Duration>();
  add_duration(app, "--since", *window, "Count only the rounds of this time, such as 24h. [all that are kept]");
  return [window](Context& c) -> Outcome {
    if (c.arguments.size() > 1 || (c.arguments.size() == 1 && c.arguments[0].empty()))
      return Outcome::bad_arguments("job incidents takes at most one argument, the name of a node", "`rallypoint job incidents` shows the nodes.");
    return c.arguments.empty() ? print_blamed_nodes(c, *window) : print_incidents(c, c.arguments[0], *window);
  };
}

/// Shows the events after `after`; the newest one's number.
Result<uint64_t> show_events(Context& c, const std::string& id, uint64_t after) {
  v1::HistoryRequest request;
  request.set_job(id);
  request.set_after(after);
  while (true) {
    auto response = c.session().call(kJobHistory, request);
    if (!response.is_ok()) return response.status();
    for (const v1::JobEvent& event : response->events()) {
      c.out << (c.printer.is_json() ? rally_json(event) : event_line(event, c.global.compat)) << '\n';
      request.set_after(event.number());
    }
    c.out.flush();
    if (!response->more()) return request.after();
  }
}

Run declare_history(CLI::App&) {
  return [](Context& c) -> Outcome {
    Outcome wrong;
    const auto id = one_job(c, "history", wrong);
    if (!id) return wrong;
    auto shown = show_events(c, *id, 0);
    return shown.is_ok() ? Outcome{} : no_job(c, shown.status());
  };
}

Run declare_job_watch(CLI::App&) {
  return [](Context& c) -> Outcome {
    Outcome wrong;
    const auto id = one_job(c, "watch", wrong);
    if (!id) return wrong;
    uint64_t seen = 0;
    while (true) {
      auto shown = show_events(c, *id, seen);
      if (!shown.is_ok()) return no_job(c, shown.status());
      seen = *shown;
      v1::WaitJobRequest request;
      request.set_job(*id);
      request.set_seen(seen);
      v1::ShowRequest show;
      show.set_job(*id);
      auto now = c.session().call(kShowJob, show);
      if (!now.is_ok()) return no_job(c, now.status());
      if (now->job().events() == seen && is_final(now->job().state())) return outcome_of(now->job());
      auto changed = c.session().call(kWaitJob, request, held());
      if (!changed.is_ok()) return no_job(c, changed.status());
    }
  };
}

Run declare_cancel(CLI::App& app) {
  const auto reason = std::make_shared<std::string>();
  add_text(app, "--reason", *reason, "The reason for the agents and the job's history.");
  return [reason](Context& c) -> Outcome {
    Outcome wrong;
    const auto id = one_job(c, "cancel", wrong);
    if (!id) return wrong;
    v1::MoveRequest request;
    request.set_job(*id);
    request.set_to(v1::JOB_CANCELLED);
    request.set_cause(*reason);
    auto response = c.session().call(kMoveJob, request);
    if (!response.is_ok()) return no_job(c, response.status());
    if (c.printer.is_json()) c.out << rally_json(*response) << '\n';
    else c.out << "job " << visible(*id) << " " << state_name(response->job().state()) << '\n';
    return {};
  };
}

Outcome print_job_token(Context& c) {
  Outcome wrong;
  const auto id = one_job(c, "token", wrong);
  if (!id) return wrong;
  v1::TokenRequest request;
  request.set_run(*id);
  auto response = c.session().call(kRunToken, request);
  if (!response.is_ok()) return c.failed(response.status());
  if (response->token().empty()) c.err << "Authentication is disabled, so the token is empty.\n";
  c.out << (c.printer.is_json() ? rally_json(*response) : response->token()) << '\n';
  return {};
}

struct ParamOptions {
  bool erase = false, wait = false;
  int64_t if_version = -1;
};

Outcome show_param(Context& c, const v1::Param& param) {
  if (c.printer.is_json()) c.out << rally_json(param) << '\n';
  else if (param.erased()) c.out << visible(param.name()) << " erased, version " << param.version() << '\n';
  else (c.printer.width == 0 ? raw(c.out) : c.out) << param.value() << '\n';  // a script needs the bytes
  return {};
}

Outcome list_params(Context& c, const std::string& job) {
  v1::ListParamsRequest request;
  request.set_job(job);
  auto response = c.session().call(kListParams, request);
  if (!response.is_ok()) return no_job(c, response.status());
  if (c.printer.is_json()) {
    c.out << rally_json(*response) << '\n';
    return {};
  }
  Table table{{"NAME", "VERSION", "VALUE"}, {}};
  for (const v1::Param& param : response->params())
    if (!param.erased()) table.rows.push_back({shown(param.name(), 60), std::to_string(param.version()), shown(param.value(), 100, c.global.compat)});
  c.out << (table.rows.empty() ? "no parameters\n" : columns(table, c.printer.width));
  return {};
}

Outcome get_param(Context& c, const ParamOptions& options) {
  v1::GetParamRequest request;
  request.set_job(c.arguments[0]);
  request.set_name(c.arguments[1]);
  auto response = c.session().call(kGetParam, request);
  if (options.wait && (response.is_ok() || response.status().code() == Code::kNotFound)) {
    request.set_after_version(options.if_version >= 0 ? static_cast<uint64_t>(options.if_version) : response.is_ok() ? response->param().version() : 0);
    response = c.session().call(kGetParam, request, held());
  }
  if (!response.is_ok()) {
    Outcome outcome = c.failed(response.status());
    if (response.status().code() == Code::kNotFound) outcome.hint = "`rallypoint job params " + shell_word(c.arguments[0]) + "` lists the parameters.";
    return outcome;
  }
  return show_param(c, response->param());
}

Outcome set_param(Context& c, const ParamOptions& options) {
  v1::SetParamRequest request;
  request.set_job(c.arguments[0]);
  request.set_name(c.arguments[1]);
  if (c.arguments.size() == 3) request.set_value(c.arguments[2]);
  request.set_erase(options.erase);
  if (options.if_version >= 0) request.set_expected_version(static_cast<uint64_t>(options.if_version));
  auto response = c.session().call(kSetParam, request);
  if (!response.is_ok()) return no_job(c, response.status());
  if (c.printer.is_json()) return show_param(c, response->param());
  c.out << visible(response->param().name()) << (options.erase ? " erased" : " set") << ", version " << response->param().version() << '\n';
  return {};
}

Run declare_params(CLI::App& app) {
  const auto options = std::make_shared<ParamOptions>();
  app.add_flag("--erase", options->erase, "Delete the parameter.");
  app.add_flag("--wait", options->wait, "Wait for the next version, or for one after --if-version, and print it.");
  add_number(app, "--if-version", options->if_version, "Set the parameter only if it has this version. 0 means that it must not exist.", 0);
  return [options](Context& c) -> Outcome {
    const size_t count = c.arguments.size();
    if (count == 0 || count > 3) return Outcome::bad_arguments("job params takes a job's id, a name and a value; the last two may be left out", kShowJobIds);
    if (options->erase && count != 2) return Outcome::bad_arguments("--erase requires a job's id and a parameter name, and no value");
    if (options->wait && (count != 2 || options->erase)) return Outcome::bad_arguments("--wait requires a job's id and a parameter name, and no value");
    if (count == 1) return list_params(c, c.arguments[0]);
    return count == 3 || options->erase ? set_param(c, *options) : get_param(c, *options);
  };
}

}  // namespace

std::vector<Command> job_commands() {
  return {
      {"job list", "", "Lists the jobs.", "STATUS is the word that the console shows, such as failing or stalled, and CAUSE says why. STATE is only the phase of the job. ATTEMPT is an id within the cluster, and counts no restarts.", "rallypoint job list --running --wide\nrallypoint job list -w json", declare_job_list, "Jobs"},
      {"job show", "<job>", "Shows the state, goodput, nodes, ranks and steps of a job.", "", "rallypoint job show train-7", declare_show, "Jobs"},
      {"job watch", "<job>", "Prints the events of a job until it ends.", "The exit code is 0 if the job succeeded and 1 otherwise. With -w json, each line is one event.", "rallypoint job watch train-7",
       declare_job_watch, "Jobs"},
      {"job history", "<job>", "Prints the past events of a job.", "", "rallypoint job history train-7", declare_history, "Jobs"},
      {"job rounds", "<job>", "Lists the rounds of a job, why they ended, and what that cost.", "COST is the time from the last step of a round until the job had reached that step again. >= marks a lower bound. With -w json, each cost is split into its parts.", "rallypoint job rounds train-7",
       without_options<print_rounds>, "Jobs"},
      {"job incidents", "[node]", "Lists the nodes that broke rounds, across all jobs.",
       "BLAMED says how many of the node's rounds ended because it was lost or its worker failed. LOST counts only the losses, which point to a bad machine. STOPPED counts the rounds that ended because its agent was stopped. With a node's name, it lists each incident.",
       "rallypoint job incidents --since=24h\nrallypoint job incidents gpu-07", declare_incidents, "Jobs"},
      {"job cancel", "<job>", "Cancels a job and notifies its agents.", "", "rallypoint job cancel train-7 --reason='wrong learning rate'", declare_cancel, "Jobs"},
      {"job token", "<job>", "Prints a token that is valid only for one job.", "The token gives no access to keys, and it expires with the job.",
       "export RALLYPOINT_TOKEN=$(rallypoint job token train-7 --user=trainer)", without_options<print_job_token>, "Jobs"},
      {"job params", "<job> [name] [value]", "Lists, reads or sets the parameters of a job.", "All workers of the job can read them.",
       "rallypoint job params train-7                     # lists all\n"
       "rallypoint job params train-7 lr                  # reads one\n"
       "rallypoint job params train-7 lr 0.001            # sets it\n"
       "rallypoint job params train-7 lr 0.001 --if-version=3\n"
       "rallypoint job params train-7 lr --wait           # waits for a change\n"
       "rallypoint job params train-7 lr --erase",
       declare_params, "Jobs"},
  };
}

}  // namespace rallypoint::client::cli
