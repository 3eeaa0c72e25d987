// node drain: shows what happens to each job, asks if that may be a mistake, drains, and waits for the moves.
#include <fmt/format.h>
#include <fmt/ostream.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <map>
#include <optional>

#include "client/cli/drain_calls.h"
#include "client/cli/job_calls.h"
#include "client/cli/job_status_calls.h"
#include "client/cli/options.h"
#include "client/cli/polling.h"
#include "client/cli/table.h"
#include "client/cli/terminal.h"
#include "raft/base/json_string.h"
#include "raft/base/known_texts.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

using DrainPlan = v1::PreviewDrainResponse;

constexpr const char* kDrainCommand = "node drain";

struct DrainOptions {
  std::string reason;
  bool dry_run = false;
  bool yes = false;
  bool allow_idle = false;
  bool no_wait = false;
  Duration timeout;
};

/// How a job has left the nodes.
struct JobMove {
  uint64_t round = 0;  ///< the last one in which it had a seat there
  bool has_left = false;
  bool has_saved = false;  ///< This and the next two are set when it has left.
  bool is_save_unconfirmed = false;
  std::string cause;
};

struct DrainResult {
  Words changed;
  std::map<std::string, JobMove> moves;  ///< by job
  bool is_free = false;                  ///< No agent on the nodes has a seat.
};

/// "a, b, c and 2 more"
std::string some_names(const Words& names) {
  constexpr size_t kShownMax = 3;
  std::string text;
  for (size_t i = 0; i < std::min(names.size(), kShownMax); ++i)
    text += (i == 0 ? "" : ", ") + visible(names[i]);
  return names.size() <= kShownMax ? text : fmt::format("{} and {} more", text, names.size() - kShownMax);
}

/// "node a stays", "nodes a, b stay"
std::string nodes_with_verb(const Words& nodes, const char* singular, const char* plural) {
  return nodes.size() == 1 ? fmt::format("node {} {}", some_names(nodes), singular)
                           : fmt::format("nodes {} {}", some_names(nodes), plural);
}

// ---- The plan

Result<DrainPlan> preview_drain(Session& session, const Words& nodes) {
  v1::PreviewDrainRequest request;
  request.mutable_nodes()->Assign(nodes.begin(), nodes.end());
  auto plan = session.call(kPreviewDrain, request);
  if (plan.is_ok() && plan->more())
    return Status::resource_exhausted(fmt::format(
        "more than {} jobs have agents on these nodes; name fewer nodes at a time", plan->uses_size()));
  return plan;
}

bool keeps_its_round(const DrainPlan::Use& use) {
  return use.nodes() != 0 && use.seated() == 0;
}

bool lacks_nodes(const DrainPlan::Use& use) {
  return !keeps_its_round(use) && use.remaining() < use.min_nodes();
}

bool loses_work(const DrainPlan::Use& use) {
  return use.nodes() != 0 && use.seated() != 0 && !use.saves();
}

Words jobs_with(bool (*has_it)(const DrainPlan::Use&), const DrainPlan& plan) {
  Words jobs;
  for (const DrainPlan::Use& use : plan.uses())
    if (has_it(use)) jobs.push_back(use.run());
  return jobs;
}

std::string drain_effect_text(const DrainPlan::Use& use) {
  if (keeps_its_round(use)) return "goes on; it has no workers there";
  if (lacks_nodes(use))
    return fmt::format("{} it keeps {} of the {} nodes that it needs",
                       use.nodes() != 0 ? "STOPS:" : "CANNOT START:", use.remaining(), use.min_nodes());
  const uint32_t next = std::min(use.remaining(), use.max_nodes());
  const std::string nodes = fmt::format("{} node{}", next, next == 1 ? "" : "s");
  if (use.nodes() == 0) return "starts its next round on " + nodes;
  return fmt::format("restarts on {}{}", nodes,
                     next == use.nodes() ? "" : fmt::format(" instead of {}", use.nodes()));
}

void print_drain_plan(const Context& c, std::ostream& out, const DrainPlan& plan) {
  Table table{{"JOB", "SEATS THERE", "EFFECT"}, {}};
  for (const DrainPlan::Use& use : plan.uses())
    table.rows.push_back({shown(use.run(), 256), std::to_string(use.seated()),
                          drain_effect_text(use) + (loses_work(use) ? "; NOT KNOWN TO SAVE" : "")});
  if (!table.rows.empty()) out << columns(table, c.printer.width);
  if (!jobs_with(lacks_nodes, plan).empty())
    out << "A job that lacks nodes waits for others. Its remaining agents give up after join_timeout;\n"
           "drained agents wait without a limit.\n";
  for (const std::string& node : plan.unused())
    fmt::print(out, "No job has an agent on {}.\n", visible(node));
  out.flush();
}

/// Asks if a job would lack nodes or lose work, or if a name may be mistyped. Nodes that are drained already
/// raise no doubt, so the same command can wait again after a timeout.
Outcome confirm_drain(Context& c, const DrainOptions& options, const DrainPlan& plan) {
  if (options.yes ||
      (plan.unused().empty() && jobs_with(lacks_nodes, plan).empty() && jobs_with(loses_work, plan).empty()))
    return {};
  const auto drains = list_drains(c.session());
  if (!drains.is_ok()) return c.failed(drains.status());
  Words fresh = c.arguments;
  std::erase_if(fresh, [&](const std::string& node) { return drains->contains(node); });
  if (fresh.empty()) return {};
  const Result<DrainPlan> change = fresh == c.arguments ? plan : preview_drain(c.session(), fresh);
  if (!change.is_ok()) return c.failed(change.status());

  Words doubts;
  std::string hint;
  if (const Words idle(change->unused().begin(), change->unused().end());
      !idle.empty() && !options.allow_idle) {
    doubts.push_back("no job has an agent on " + some_names(idle));
    hint = fmt::format("{} If the name is right, add --allow-idle.", kShowNodeNames);
  }
  if (const Words jobs = jobs_with(lacks_nodes, *change); !jobs.empty()) {
    doubts.push_back(
        fmt::format("{} {} would lack nodes", jobs.size() == 1 ? "job" : "jobs", some_names(jobs)));
    // --yes would also accept a mistyped name, so that hint comes first.
    if (hint.empty()) hint = "Start a spare agent first, or add --yes to drain all the same.";
  }
  if (const Words jobs = jobs_with(loses_work, *change); !jobs.empty()) {
    doubts.push_back(fmt::format("{} {} would restart without a save", jobs.size() == 1 ? "job" : "jobs",
                                 some_names(jobs)));
    if (hint.empty())
      hint = "Not all workers have called job.should_save() in this round. Add --yes to drain all the same.";
  }
  if (doubts.empty()) return {};
  const std::string doubt = fmt::format("{}", fmt::join(doubts, ", and "));
  if (!is_terminal(c.in)) return {kExitError, "nothing was drained, because " + doubt, hint};
  if (c.printer.is_json()) print_drain_plan(c, c.err, plan);
  if (ask_yes_or_no("Drain although " + doubt + "?", c.in, c.err)) return {};
  return {kExitInterrupted, {}, "Nothing was drained."};
}

// ---- The moves

/// Why this round of the job has ended. Empty if that is not known any more.
Result<std::string> cause_of_round(Session& session, const std::string& job, uint64_t round) {
  v1::DescribeRequest request;
  request.set_run(job);
  request.set_brief(true);
  const auto run = session.call(kDescribe, request);
  if (!run.is_ok())
    return run.status().code() == Code::kNotFound ? Result<std::string>(std::string()) : run.status();
  if (run->ended().round() == round) return run->ended().cause();
  if (run->run().last_round() == round)
    return std::string(run->run().state() != v1::CLOSED ? "its workers there have finished"
                       : run->run().succeeded()         ? "the job has succeeded"
                                                        : "the job has ended: " + run->run().cause());
  const auto rounds = fetch_rounds(session, job);
  if (!rounds.is_ok()) return rounds.status();
  for (const v1::RoundRecord& record : rounds->rounds())
    if (record.round() == round) return record.cause();
  return std::string();
}

void note_seats(const DrainPlan& plan, DrainResult& result) {
  for (const DrainPlan::Use& use : plan.uses())
    if (use.seated() != 0) result.moves[use.run()] = {.round = use.round()};
}

void print_job_move(Context& c, const std::string& job, const JobMove& move) {
  if (move.has_saved)
    fmt::print(c.out, "Job {} has moved off the drained nodes. All its workers saved first.\n", visible(job));
  else if (move.is_save_unconfirmed)
    fmt::print(c.out,
               "Job {} has moved off the drained nodes. A worker did not confirm its save, so check the "
               "checkpoint.\n",
               visible(job));
  else
    fmt::print(c.out, "Job {} has moved off the drained nodes without a planned save{}{}\n", visible(job),
               move.cause.empty() ? "." : ": ", visible(move.cause));
  c.out.flush();
}

/// Reports the jobs that have left since the last call. Returns what is still awaited, or an empty text.
Result<std::string> follow_moves(Context& c, DrainResult& result) {
  const auto plan = preview_drain(c.session(), c.arguments);
  if (!plan.is_ok()) return plan.status();
  note_seats(*plan, result);
  Words staying;  // sorted, as the plan is
  for (const DrainPlan::Use& use : plan->uses())
    if (use.seated() != 0) staying.push_back(use.run());
  for (auto& [job, move] : result.moves) {
    if (move.has_left || std::ranges::binary_search(staying, job)) continue;
    const auto cause = cause_of_round(c.session(), job, move.round);
    if (!cause.is_ok()) return cause.status();
    move.has_left = true;
    move.cause = *cause;
    move.has_saved = known_texts::is_move_after_save(*cause);
    move.is_save_unconfirmed = known_texts::is_move_after_unconfirmed_save(*cause);
    if (!c.printer.is_json()) print_job_move(c, job, move);
  }
  // Without its drain, a node would be awaited for ever, or be called free although it can get a seat.
  const auto drains = list_drains(c.session());
  if (!drains.is_ok()) return drains.status();
  for (const std::string& node : c.arguments)
    if (!drains->contains(node))
      return Status(Code::kAborted, "an undrain or a downgrade has ended the drain of node " + node);
  return staying.empty() ? "" : some_names(staying) + " to save and leave";
}

Outcome await_moves(Context& c, const DrainOptions& options, DrainResult& result) {
  const auto end = poll_cluster(c, options.timeout, [&] { return follow_moves(c, result); });
  const std::string stays =
      "The " + nodes_with_verb(c.arguments, "stays", "stay") +
      " drained, and workers may still run there. Run the command again to wait, or undo "
      "it with `rallypoint node undrain`.";
  if (!end.is_ok()) {
    Outcome outcome = c.failed(end.status());
    if (end.status().code() != Code::kAborted) outcome.hint += (outcome.hint.empty() ? "" : "\n") + stays;
    return outcome;
  }
  if (*end == Polled::kInterrupted) return {kExitInterrupted, "the wait was interrupted", stays};
  if (*end == Polled::kTimedOut) {
    Words staying;
    for (const auto& [job, move] : result.moves)
      if (!move.has_left) staying.push_back(job);
    return {kExitError,
            fmt::format("{} did not leave within {}", some_names(staying),
                        duration_text(options.timeout.us * 1000)),
            stays};
  }
  result.is_free = true;
  if (!c.printer.is_json())
    c.out << "The " << nodes_with_verb(c.arguments, "is", "are") << " drained and free.\n";
  return {};
}

// ---- The command

std::string json_names(const Words& names) {
  std::string json;
  for (const std::string& name : names) json += (json.empty() ? "" : ",") + json_quoted(name);
  return '[' + json + ']';
}

void print_drain_json(Context& c, const DrainPlan& plan, const std::optional<DrainResult>& result) {
  fmt::print(c.out, R"({{"plan":{},"lacking_nodes":{})", rally_json(plan),
             json_names(jobs_with(lacks_nodes, plan)));
  if (result) {
    Words jobs;
    for (const auto& [job, move] : result->moves)
      jobs.push_back(fmt::format(R"({{"job":{},"round":"{}","left":{},"saved":{},"assumed":{},"cause":{}}})",
                                 json_quoted(job), move.round, move.has_left, move.has_saved,
                                 move.is_save_unconfirmed, json_quoted(move.cause)));
    fmt::print(c.out, R"(,"result":{{"changed":{},"free":{},"jobs":[{}]}})", json_names(result->changed),
               result->is_free, fmt::join(jobs, ","));
  }
  c.out << "}\n";
}

/// `result` is set once the nodes are drained.
Outcome carry_out_drain(Context& c, const DrainOptions& options, const DrainPlan& plan,
                        std::optional<DrainResult>& result) {
  if (options.dry_run) {
    if (!c.printer.is_json()) c.out << "This is a dry run, so nothing was drained.\n";
    return {};
  }
  if (Outcome confirmed = confirm_drain(c, options, plan); confirmed.code != kExitOk) return confirmed;
  v1::SetDrainRequest request;
  request.set_drained(true);
  request.mutable_nodes()->Assign(c.arguments.begin(), c.arguments.end());
  request.set_reason(options.reason);
  // A signal does not end call_all(), so the user learns whether the nodes are drained.
  c.session().catch_signals();
  const auto response = c.session().call_all(kSetDrain, {request}).front();
  if (!response.is_ok()) return failed_or_too_old(c, response.status(), kDrainCommand);
  result.emplace().changed.assign(response->changed().begin(), response->changed().end());
  note_seats(plan, *result);
  if (!options.no_wait) return await_moves(c, options, *result);
  if (!c.printer.is_json())
    c.out << "The " << nodes_with_verb(c.arguments, "is", "are")
          << " drained. Workers may still run there.\n";
  return {};
}

Outcome drain_nodes(Context& c, const DrainOptions& options) {
  if (Outcome taken = take_node_names(c, kDrainCommand); taken.code != kExitOk) return taken;
  if (!is_utf8(options.reason)) return Outcome::bad_arguments("--reason is not UTF-8");
  if (options.no_wait && options.timeout.us != 0)
    return Outcome::bad_arguments("--timeout limits the wait, so it cannot be used with --no-wait");
  const auto plan = preview_drain(c.session(), c.arguments);
  if (!plan.is_ok()) return failed_or_too_old(c, plan.status(), kDrainCommand);
  if (!c.printer.is_json()) print_drain_plan(c, c.out, *plan);
  std::optional<DrainResult> result;
  const Outcome outcome = carry_out_drain(c, options, *plan, result);
  if (c.printer.is_json()) print_drain_json(c, *plan, result);
  return outcome;
}

Run declare_node_drain(CLI::App& app) {
  const auto options = std::make_shared<DrainOptions>();
  add_text(app, "--reason", options->reason, "The reason, which `node list` and the console show.");
  app.add_flag("--dry-run", options->dry_run, "Only show what would happen to each job.");
  app.add_flag("--allow-idle", options->allow_idle, "Do not ask about a name that no agent has.");
  app.add_flag("--yes", options->yes, "Do not ask, even if a job would lack nodes or cannot save.");
  app.add_flag("--no-wait", options->no_wait, "Do not wait for the jobs to leave.");
  add_duration(app, "--timeout", options->timeout,
               "Fail if the jobs have not left after this time. The nodes stay drained. [no limit]");
  return [options](Context& c) { return drain_nodes(c, *options); };
}

}  // namespace

std::vector<Command> drain_commands() {
  return {
      {kDrainCommand, "<node>...", "Moves all jobs off nodes, and keeps them off.",
       "It shows what happens to each job, waits until no job has a seat on the nodes, and says which jobs "
       "saved first. It asks if a job would lack nodes or cannot save, or if no agent has one of the names. "
       "Without a terminal it then changes nothing, and exits with 1.",
       "rallypoint node drain gpu-07 --reason='replace a fan'\n"
       "rallypoint node drain gpu-07 gpu-08 --dry-run\n"
       "rallypoint node drain gpu-07 --allow-idle --timeout=15m   # in a script",
       declare_node_drain, "Jobs"}};
}

}  // namespace rallypoint::client::cli
