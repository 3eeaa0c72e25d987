// How the StateMachine applies auth commands and keeps the principals of runs in step with the runs.
#include "server/state/access_rules.h"
#include "server/state/state_machine.h"
#include "storage/auth/auth_command.pb.h"

namespace rallypoint::server {
namespace {

/// Ignores password hashes, which get a new salt whenever the client sends the request again.
uint64_t hash_without_passwords(pb::AuthCommand command) {
  for (pb::AuthChange& change : *command.mutable_changes()) {
    if (change.has_user_add()) change.mutable_user_add()->clear_hashedpassword();
    if (change.has_user_change_password()) change.mutable_user_change_password()->clear_hashedpassword();
  }
  return KeptAnswers::hash_of(command.SerializeAsString()) + static_cast<uint64_t>(V3WriteKind::kAuth);
}

bool is_run_open(const RallyState& rally, std::string_view name) {
  const rendezvous::Run* run = rally.runs().find(name);
  return run != nullptr && run->row().state() != v1::CLOSED;
}

/// A closed run refuses such writes itself, and tells its agents why. Without a run, a join would start one.
bool outlives_its_job(const pb::Command& command, const StateMachine& machine) {
  const auth::Caller caller{command.caller()};
  return command.has_rally_write() && machine.auth().is_ending(caller) &&
         machine.rally().runs().find(machine.auth().lifetimes().at(caller).run) == nullptr;
}

mvcc::Outcome malformed_auth_command() {
  return {Status::invalid_argument("etcdserver: malformed request"), {}};
}

}  // namespace

bool StateMachine::authorize(const pb::Command& command, Effects& effects) const {
  Status status = AccessRules(*this, auth::Caller{command.caller()}).check_command(command);
  if (status.is_ok() && version_ >= since::kEndingRunTokens && outlives_its_job(command, *this))
    status = Status(Code::kPermissionDenied, "etcdserver: permission denied: the job of this token has ended",
                    Reason::kPermissionDenied);
  if (status.is_ok()) return true;
  Effects::Answer answer{NodeId(command.node()), command.incarnation(), command.sequence(),
                         mvcc::Outcome{status, {}}};
  if (command.has_rally_write()) answer.outcome = rendezvous::Answer::failed(std::move(status));
  effects.answers.push_back(std::move(answer));
  return false;
}

Author StateMachine::author_of(const pb::Command& command) const {
  const auth::Caller caller{command.caller()};
  return {auth_.policy().owner_of(caller), auth_.policy().user_id_of(caller)};
}

mvcc::Outcome StateMachine::apply_auth(const pb::Command& command, const raft::Entry& entry) {
  if (downgrade_ && downgrade_->to < since::kAuthentication)
    return {Status::of(Reason::kDowngradeInProgress), {}};
  const pb::V3Write& write = command.v3_write();
  pb::AuthCommand changes;
  if (!changes.ParseFromString(write.request())) return malformed_auth_command();

  const WriteKey key = WriteKey::of(write, author_of(command));
  const uint64_t hash = hash_without_passwords(changes);
  KeptAnswers& kept = v3_->kept_answers();
  if (const mvcc::Outcome* earlier = kept.find(key, hash, time_.cluster_time)) return *earlier;

  etcdserverpb::AuthEnableResponse response;
  fill_header(*response.mutable_header(), {settings_.cluster_id, command.node(), entry.term.value()},
              v3_->keyspace().revision());
  mvcc::Outcome outcome{auth_.apply(changes, write.secret(), version_), response.SerializeAsString()};
  if (!key.text.empty()) kept.keep(key, hash, outcome, time_.cluster_time);
  return outcome;
}

mvcc::Outcome StateMachine::apply_run_token(const pb::Command& command) {
  v1::TokenRequest request;
  if (!request.ParseFromString(command.v3_write().request())) return malformed_auth_command();
  if (author_of(command).owner == 0) return {};  // authentication is off
  const auto id = auth_.issue_run_principal(auth::Caller{command.caller()}, request.run(),
                                            is_run_open(rally_, request.run()), command.v3_write().secret(),
                                            time_.cluster_time);
  if (!id.is_ok()) return {id.status(), {}};
  v1::TokenResponse response;
  response.set_id(static_cast<uint64_t>(*id));
  return {{}, response.SerializeAsString()};
}

void StateMachine::update_run_principals() {
  for (const std::string& run : rally_.take_changed_runs())
    auth_.follow_run(run, is_run_open(rally_, run), time_.cluster_time);
  for (const std::string& job : rally_.take_ended_jobs())
    if (version_ >= since::kEndingRunTokens) auth_.end_pending(job, Instant{INT64_MAX}, time_.cluster_time);
}

/// A token that was issued after the end of its job is meant for the next launch, and stays.
void StateMachine::end_principals_of_ended_jobs() {
  for (const auto& [id, lifetime] : auth_.lifetimes())
    if (const rendezvous::Job* job = rally_.jobs().find(lifetime.run);
        job != nullptr && job->row().ended_us() != 0)
      auth_.end_pending(lifetime.run, Instant{job->row().ended_us()}, time_.cluster_time);
}

}  // namespace rallypoint::server
