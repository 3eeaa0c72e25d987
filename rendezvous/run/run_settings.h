// RunSettings: what a run asks of the agents that join, and its config. A new agent may ask for another
// config than the run has. That wish is kept with its node until the run can adopt it.
//
// It alone writes these fields of v1::Run: config, job_key, command_key, dialect and compat_0_2.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <optional>
#include <string>

#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_context.h"

namespace rallypoint::rendezvous {

/// True if an agent with these keys belongs to the job of the run.
[[nodiscard]] bool has_keys(const v1::Run& run, const std::string& job_key, const std::string& command_key);
/// The error for any other agent. It shows no key.
[[nodiscard]] Status other_job_status(const std::string& run);

class RunSettings {
 public:
  RunSettings(v1::Run& row, Roster& roster, const RunContext& context)
      : row_(row), roster_(roster), context_(context) {}

  /// An open run without agents takes the keys of a new agent. True if it has belonged to another job.
  bool adopt_keys(const v1::JoinRequest& request);
  /// Fails unless the run is open, belongs to the job of the request, and has its dialect. An empty run takes
  /// the dialect of the request.
  Status check_join(const v1::JoinRequest& request);
  /// An empty run takes the config of a new agent at once. Returns that config if the run has another one.
  [[nodiscard]] std::optional<v1::RunConfig> offer_config(const v1::RunConfig& requested);
  /// Stores the config that the node's new agent asks for; nothing = it asks for that of the run.
  void set_requested_config(NodeRecord& record, const std::optional<v1::RunConfig>& wanted);
  /// If a job is killed and launched again at once, the run still has the old agents for some seconds. When
  /// only new agents are left and all asked for another config, the run adopts that of the first.
  void adopt_requested_config();
  /// Merges the changes into the config. Fails if the result is not valid.
  Result<AfterEvent> configure(const v1::ConfigureRequest& request);
  /// For a run that is reopened. An empty key leaves the present one.
  void set_keys(const v1::ReopenRequest& request);
  /// For a request to reopen a run that is open. Fails if it names another key.
  [[nodiscard]] Status check_reopened(const v1::ReopenRequest& request) const;
  /// For a downgrade.
  void clear_command_key() { row_.clear_command_key(); }
  /// Stores the --compat of an accepted write. The run must remember it, because a deadline or a write
  /// through another member may end the round or the job.
  void note_compat(Compat compat);
  /// For a run that is reopened, and for a downgrade.
  void clear_compat() { row_.clear_compat_0_2(); }
  /// True if the config had any.
  bool drop_unknown_config_fields();

 private:
  [[nodiscard]] bool names_keys(const v1::ReopenRequest& request) const;
  void on_config_changed();

  v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
};

}  // namespace rallypoint::rendezvous
