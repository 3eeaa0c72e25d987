// How the StateMachine applies auth commands and checks the rights of all others.
#include "raft/base/reason.h"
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

}  // namespace

bool StateMachine::authorize(const pb::Command& command, Effects& effects) const {
  Status status = AccessRules(*this, auth::Caller{command.caller()}).check_command(command);
  if (status.is_ok()) return true;
  Effects::Answer answer{NodeId(command.node()), command.incarnation(), command.sequence(),
                         mvcc::Outcome{status, {}}};
  if (command.has_rally_write()) answer.outcome = service::Answer::failed(std::move(status));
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
  if (!changes.ParseFromString(write.request()))
    return {Status::invalid_argument("etcdserver: malformed request"), {}};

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

}  // namespace rallypoint::server
