#include "rendezvous/run/run_settings.h"

#include <utility>

#include "raft/base/check.h"
#include "raft/base/reason.h"
#include "rendezvous/run/run_config.h"

namespace rallypoint::rendezvous {
namespace {

std::string dialect_text(const std::string& dialect) {
  return dialect.empty() ? "one without a name" : dialect;
}

}  // namespace

Status other_job_status(const std::string& run) {
  return Status::failed_precondition(
             "run \"" + run +
             "\" belongs to another job, which has another script, other arguments, another --nnodes or "
             "another job_key; use another run id, or give all nodes the same job_key if they are one job")
      .with_reason(Reason::kOtherJob);
}

bool has_keys(const v1::Run& run, const std::string& job_key, const std::string& command_key) {
  // A job that began without the key of its command, as before an upgrade, must keep taking replacements.
  return run.job_key() == job_key && (run.command_key().empty() || run.command_key() == command_key);
}

bool RunSettings::adopt_keys(const v1::JoinRequest& request) {
  if (!context_.has(since::kCommandKeys) || row_.state() == v1::CLOSED || roster_.nodes_present() != 0 ||
      request.after_round() != 0)
    return false;
  const bool is_other_job = !has_keys(row_, request.job_key(), request.command_key());
  // Agents of a job that has run without the key of its command may still come back.
  if (!is_other_job && row_.last_round() != 0) return false;
  row_.set_job_key(request.job_key());
  row_.set_command_key(request.command_key());
  return is_other_job;
}

Status RunSettings::check_join(const v1::JoinRequest& request) {
  if (!has_keys(row_, request.job_key(), request.command_key())) {
    if (!context_.has(since::kCommandKeys))
      return Status::failed_precondition("run \"" + row_.id() +
                                         "\" belongs to another job (its job_key is \"" + row_.job_key() +
                                         "\", yours \"" + request.job_key() +
                                         "\"): use another run id, or the same job_key if they are one job");
    return other_job_status(row_.id());
  }
  if (row_.state() == v1::CLOSED) return context_.closed_status();
  if (roster_.nodes_present() == 0 || row_.dialect().empty()) row_.set_dialect(request.dialect());
  if (row_.dialect() != request.dialect())
    return Status::failed_precondition("the nodes of run \"" + row_.id() + "\" exchange their ranks as " +
                                       dialect_text(row_.dialect()) + " does, and this one as " +
                                       dialect_text(request.dialect()) +
                                       ": use the same version on all of them");
  if (request.after_round() > row_.last_round())
    return Status::invalid_argument("after_round is " + std::to_string(request.after_round()) +
                                    "; the newest round of run \"" + row_.id() + "\" is " +
                                    std::to_string(row_.last_round()));
  return Status::ok();
}

std::optional<v1::RunConfig> RunSettings::offer_config(const v1::RunConfig& requested) {
  v1::RunConfig config = merged_config({}, requested).value();
  if (roster_.nodes_present() == 0) *row_.mutable_config() = config;
  if (config.SerializeAsString() == row_.config().SerializeAsString()) return std::nullopt;
  return config;
}

void RunSettings::set_requested_config(NodeRecord& record, const std::optional<v1::RunConfig>& wanted) {
  if (!wanted && !record.row.has_wanted()) return;
  roster_.edit(record,
               [&](v1::Member& row) { wanted ? void(*row.mutable_wanted() = *wanted) : row.clear_wanted(); });
}

void RunSettings::adopt_requested_config() {
  if (roster_.counts().requesting_config == 0 ||
      roster_.counts().requesting_config != roster_.nodes_present())
    return;
  if (context_.has(since::kNewLaunches) && roster_.counts().seated != 0) return;  // a seated agent is not new
  const v1::Member* first = nullptr;
  for (const auto& [name, record] : roster_)
    if (record.is_present() && (first == nullptr || record.row.join_order() < first->join_order()))
      first = &record.row;
  RALLY_CHECK(first != nullptr, "run", row_.id());
  *row_.mutable_config() = first->wanted();
  on_config_changed();
}

Result<AfterEvent> RunSettings::configure(const v1::ConfigureRequest& request) {
  auto config = merged_config(row_.config(), request.config());
  if (!config.is_ok()) return config.status();
  *row_.mutable_config() = std::move(*config);
  on_config_changed();
  return AfterEvent::kSettle;
}

bool RunSettings::names_keys(const v1::ReopenRequest& request) const {
  return !request.job_key().empty() || (context_.has(since::kCommandKeys) && !request.command_key().empty());
}

void RunSettings::set_keys(const v1::ReopenRequest& request) {
  if (!names_keys(request)) return;
  row_.set_job_key(request.job_key());
  if (context_.has(since::kCommandKeys)) row_.set_command_key(request.command_key());
}

Status RunSettings::check_reopened(const v1::ReopenRequest& request) const {
  if (!names_keys(request) || has_keys(row_, request.job_key(), request.command_key())) return Status::ok();
  if (context_.has(since::kCommandKeys)) return other_job_status(row_.id());
  return Status::failed_precondition("run \"" + row_.id() + "\" is open, for another job (its job_key is \"" +
                                     row_.job_key() + "\"): close it first, or use another run id");
}

void RunSettings::note_compat(Compat compat) {
  if (compat <= Compat::k0_2 && context_.has(since::kCompatRuns)) row_.set_compat_0_2(true);
}

bool RunSettings::drop_unknown_config_fields() {
  if (!has_unknown_fields(row_.config())) return false;
  row_.mutable_config()->DiscardUnknownFields();
  return true;
}

void RunSettings::on_config_changed() {
  for (auto& [name, record] : roster_) {
    if (record.row.has_wanted()) roster_.edit(record, [](v1::Member& row) { row.clear_wanted(); });
  }
  roster_.reschedule();
  context_.wake_run();  // The job copies the config.
}

}  // namespace rallypoint::rendezvous
