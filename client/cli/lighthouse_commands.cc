// The commands `lighthouse show` and `lighthouse serve`.
#include <algorithm>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/cli/options.h"
#include "client/cli/table.h"
#include "client/cli/text.h"
#include "client/lighthouse/lighthouse_port.h"

namespace rallypoint::client::cli {
namespace {

/// The defaults are those of torchft's own server.
struct LighthouseOptions {
  int64_t port = 29510;
  int64_t min_replicas = 0;
  int64_t join_timeout_ms = 60'000;
  int64_t heartbeat_timeout_ms = 5000;
};

bool names_one_lighthouse(const Context& context) {
  return context.arguments.size() == 1 && !context.arguments[0].empty();
}

Outcome lighthouse_call_failed(const Context& context, const Status& status) {
  Outcome outcome = context.failed(status);
  if (status.code() == Code::kUnimplemented)
    outcome.hint = "This member runs a release without a Lighthouse. Upgrade all members.";
  if (status.code() == Code::kNotFound)
    outcome.hint = "Its name is the value of `lighthouse` in --rdzv_conf.";
  return outcome;
}

Words replica_row(const v1::ShowLighthouseResponse::Replica& replica) {
  using Replica = v1::ShowLighthouseResponse::Replica;
  const char* state = "dead";
  if (replica.state() == Replica::WAITING) state = "waiting";
  if (replica.state() == Replica::AWAITED) state = "awaited";
  return {shown(replica.replica_id(), 4 * replica.replica_id().size()),
          replica.is_participant() ? "yes" : "no",
          state,
          replica.has_step() ? std::to_string(replica.step()) : "-",
          replica.has_silent_ms() ? rough_time(static_cast<int64_t>(replica.silent_ms()) * 1000) : "-",
          replica.address().empty() ? "-" : shown(replica.address(), 80)};
}

std::string lighthouse_text(const v1::ShowLighthouseResponse& lighthouse, size_t width) {
  Table table{{"REPLICA", "IN QUORUM", "STATE", "STEP", "SILENT", "ADDRESS"}, {}};
  size_t participants = 0;
  for (const auto& replica : lighthouse.replicas()) {
    table.rows.push_back(replica_row(replica));
    participants += replica.is_participant() ? 1 : 0;
  }
  std::string text = "Quorum:    none yet\n";
  if (lighthouse.quorum_id() != 0)
    text = "Quorum:    " + std::to_string(lighthouse.quorum_id()) + ", with " + std::to_string(participants) +
           (participants == 1 ? " participant" : " participants") + ", for " +
           rough_time(std::max<int64_t>(wall_now_us() - lighthouse.changed_wall_us(), 0)) + "\n";
  if (!lighthouse.waits_for().empty())
    text += "Waits for: " + shown(lighthouse.waits_for(), 4 * lighthouse.waits_for().size()) + "\n";
  if (lighthouse.has_settings()) {
    const v1::LighthouseSettings& settings = lighthouse.settings();
    const auto time = [](uint64_t ms) { return duration_text(static_cast<int64_t>(ms) * 1'000'000); };
    text += "Settings:  min_replicas " + std::to_string(settings.min_replicas()) + ", join timeout " +
            time(settings.join_timeout_ms()) + ", heartbeat timeout " +
            time(settings.heartbeat_timeout_ms()) + "\n";
  }
  return table.rows.empty() ? text : text + "\n" + columns(table, width);
}

Outcome show_lighthouse(Context& context) {
  if (!names_one_lighthouse(context))
    return Outcome::bad_arguments("lighthouse show takes one argument, the name of the Lighthouse");
  v1::ShowLighthouseRequest request;
  request.set_job(context.arguments[0]);
  const auto response = context.session().call(kShowLighthouse, request);
  if (!response.is_ok()) return lighthouse_call_failed(context, response.status());
  context.out << (context.printer.is_json() ? rally_json(*response) + '\n'
                                            : lighthouse_text(*response, context.printer.width));
  return {};
}

Outcome serve_lighthouse(Context& context, const LighthouseOptions& options) {
  if (!names_one_lighthouse(context))
    return Outcome::bad_arguments("lighthouse serve takes one argument, the name of the Lighthouse");
  if (options.min_replicas == 0)
    return Outcome::bad_arguments("--min-replicas is missing",
                                  "Give the fewest replica groups that may train.");
  if (options.port > UINT16_MAX)
    return Outcome::bad_arguments("--port is " + std::to_string(options.port) + "; allowed are 0 to 65535");
  LighthousePort::Settings settings{context.arguments[0], {}, static_cast<uint16_t>(options.port)};
  settings.quorum.set_min_replicas(std::min<int64_t>(options.min_replicas, UINT32_MAX));
  settings.quorum.set_join_timeout_ms(options.join_timeout_ms);
  settings.quorum.set_heartbeat_timeout_ms(options.heartbeat_timeout_ms);
  // torchft ignores the errors of heartbeats, so a wrong login or setting must show here.
  v1::HeartbeatRequest check;
  check.set_job(settings.job);
  *check.mutable_settings() = settings.quorum;
  Session& session = context.session();
  if (const auto checked = session.call(kReplicaHeartbeat, check); !checked.is_ok())
    return lighthouse_call_failed(context, checked.status());
  const auto port = LighthousePort::listen(session.channel(), std::move(settings));
  if (!port.is_ok()) return {kExitError, port.status().message(), {}};
  session.catch_signals();
  context.out << "TORCHFT_LIGHTHOUSE=http://127.0.0.1:" << (*port)->port() << std::endl;
  session.run_until([] { return false; });
  return {};
}

Run declare_lighthouse_serve(CLI::App& app) {
  const auto options = std::make_shared<LighthouseOptions>();
  add_number(app, "--min-replicas,--min_replicas", options->min_replicas,
             "The fewest replica groups that form a quorum. It is required.", 1);
  add_time_in(app, "--join-timeout-ms,--join_timeout_ms", options->join_timeout_ms, quantity::kMillisecond,
              "How long a quorum waits for living groups that have not asked. [60s]", 0);
  add_time_in(app, "--heartbeat-timeout-ms,--heartbeat_timeout_ms", options->heartbeat_timeout_ms,
              quantity::kMillisecond, "The silence after which a group is dead. [5s]", 1);
  add_number(app, "--port", options->port, "The port on 127.0.0.1; 0 takes a free one. [29510]", 0);
  return [options](Context& context) { return serve_lighthouse(context, *options); };
}

}  // namespace

std::vector<Command> lighthouse_commands() {
  return {
      {"lighthouse show", "<name>", "Shows the quorum and the replica groups of a torchft job.",
       "A group is waiting if it has asked for the next quorum, and awaited if it is alive and has not.",
       "rallypoint lighthouse show llama\nrallypoint lighthouse show llama -w json",
       without_options<show_lighthouse>, "Jobs"},
      {"lighthouse serve", "<name>", "Serves torchft's Lighthouse on a port of this machine.",
       "It prints the value for TORCHFT_LIGHTHOUSE and runs until it is interrupted. Start it beside each "
       "replica group. Agents of the torchrun plug-in have such a port themselves.",
       "rallypoint lighthouse serve llama --min-replicas 2", declare_lighthouse_serve, "Jobs"}};
}

}  // namespace rallypoint::client::cli
