// job save: asks the workers of a job for a checkpoint, and waits for the outcome.
#include <fmt/format.h>
#include <fmt/ostream.h>

#include <algorithm>

#include "client/cli/drain_calls.h"
#include "client/cli/job_calls.h"
#include "client/cli/options.h"
#include "client/cli/polling.h"
#include "raft/base/known_texts.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

struct SaveOptions {
  std::string reason;
  bool no_wait = false;
};

/// Updates `run`, and returns what is still awaited, or an empty text. If a newer save has replaced the one
/// with this number, it began after the request, and so serves as well.
Result<std::string> follow_save(Session& session, uint32_t number, v1::Run& run) {
  v1::DescribeRequest request;
  request.set_run(run.id());
  request.set_brief(true);
  const auto answer = session.call(kDescribe, request);
  if (!answer.is_ok()) return answer.status();
  run = answer->run();
  const v1::SaveState& save = run.save();
  if (save.number() < number) return Status(Code::kAborted, "a downgrade has erased the outcome of the save");
  if (save.saved_number() >= number || save.phase() == v1::SaveState::CALLED_OFF) return std::string();
  return fmt::format("the workers to {}: {} of {} nodes",
                     save.phase() == v1::SaveState::AGREEING ? "agree on a step" : "save", save.answers(),
                     answer->newest().nodes());
}

/// The run records only that the round has ended. Its other fields say why.
std::string save_failure_text(const v1::Run& run, uint64_t round) {
  if (!known_texts::is_end_of_round(run.save_failure())) return run.save_failure();
  if (run.succeeded()) return "the job finished before all workers had saved";
  const std::string& cause = run.ended_round() == round ? run.ended_cause() : run.cause();
  const bool is_known = !cause.empty() && (run.ended_round() == round || run.last_round() == round);
  return fmt::format("round {} ended before all workers had saved{}", round, is_known ? ": " + cause : "");
}

Outcome await_save(Context& c, v1::Run& run) {
  const uint32_t number = run.save().number();
  const uint64_t round = run.last_round();
  const auto end = poll_cluster(c, {}, [&] { return follow_save(c.session(), number, run); });
  if (!end.is_ok()) return c.failed(end.status(), "the save was asked for, but its outcome is not known");
  if (*end != Polled::kDone) return {kExitInterrupted, "the wait was interrupted", "The save goes on."};
  if (run.save().assumed_number() >= std::max(number, run.save().saved_number()))
    return {kExitError, "the save is not confirmed, because a worker did not call job.saved()",
            "The script must call job.saved() when its checkpoint is complete."};
  if (run.save().saved_number() < number)
    return {kExitError, "the save was called off: " + visible(save_failure_text(run, round)), {}};
  return {};
}

Outcome save_job(Context& c, const SaveOptions& options) {
  constexpr const char* kShowJobs = "`rallypoint job list` shows the jobs.";
  if (c.arguments.size() != 1 || c.arguments[0].empty() || !is_utf8(c.arguments[0]))
    return Outcome::bad_arguments("job save takes one argument, the job's id", kShowJobs);
  if (!is_utf8(options.reason)) return Outcome::bad_arguments("--reason is not UTF-8");
  v1::SaveRequest request;
  request.set_run(c.arguments[0]);
  request.set_reason(options.reason);
  // A signal does not end call_all(), so the user learns whether the save has begun.
  c.session().catch_signals();
  const auto begun = c.session().call_all(kAskForSave, {request}).front();
  if (!begun.is_ok()) {
    Outcome outcome = failed_or_too_old(c, begun.status(), "job save");
    if (begun.status().code() == Code::kNotFound)
      return {outcome.code,
              fmt::format("there is no job '{}', or no agent has joined it yet", visible(request.run())),
              kShowJobs};
    return outcome;
  }
  v1::RunResponse response = *begun;
  const Outcome outcome = options.no_wait ? Outcome{} : await_save(c, *response.mutable_run());
  if (c.printer.is_json()) {
    c.out << rally_json(response) << '\n';
  } else if (outcome.code == kExitOk) {
    fmt::print(c.out, "All workers of job {} {}.\n", visible(request.run()),
               options.no_wait ? "are asked to save" : "have saved");
  }
  return outcome;
}

Run declare_job_save(CLI::App& app) {
  const auto options = std::make_shared<SaveOptions>();
  add_text(app, "--reason", options->reason, "The reason for the job's history.");
  app.add_flag("--no-wait", options->no_wait, "Do not wait for the outcome.");
  return [options](Context& c) { return save_job(c, *options); };
}

}  // namespace

std::vector<Command> save_commands() {
  return {
      {"job save", "<job>", "Asks all workers of a job for a checkpoint.",
       "The script must call job.should_save() in each step. All workers save at one step, and then go on. "
       "The exit code is 0 only if each worker has confirmed its save with job.saved().",
       "rallypoint job save train-7 --reason='before the network test'", declare_job_save, "Jobs"}};
}

}  // namespace rallypoint::client::cli
