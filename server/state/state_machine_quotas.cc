// How the StateMachine sets quotas, counts their use, and refuses the writes that do not fit.
#include <functional>

#include "rendezvous/quota.pb.h"
#include "server/state/limit_list.h"
#include "server/state/space_rules.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

void StateMachine::connect_meters() {
  tree_.set_meter(
      [this](std::string_view path, const SpaceUse& change) { quotas_.count_path(path, change); });
  rally_.set_meter([this](std::string_view run, const SpaceUse& change) { quotas_.count_run(run, change); });
  rally_.set_chooser(std::bind_front(&Quotas::choose_ended_jobs, &quotas_));
  rally_.set_teams(std::bind_front(&Quotas::team_of_run, &quotas_));
}

void StateMachine::take_v3_events(Effects& effects) {
  std::vector<mvcc::Event> events = v3_->keyspace().take_events();
  quotas_.count_events(events, v3_->keyspace());
  if (effects.v3_events.empty()) return effects.v3_events.swap(events);
  for (mvcc::Event& event : events) effects.v3_events.push_back(std::move(event));
}

Effects::Answer StateMachine::refusal_of(const pb::Command& command) const {
  Effects::Answer answer{NodeId(command.node()), command.incarnation(), command.sequence(),
                         mvcc::Outcome{Status::of(Reason::kNoSpace), {}}};
  if (command.refused_write() == pb::Command::kV2Write)
    answer.outcome = v2::Outcome(v2::Error{v2::kNoSpaceCode, kFullDisksText, tree_.index()});
  if (command.refused_write() == pb::Command::kRallyWrite)
    answer.outcome = rendezvous::Answer::failed({Code::kResourceExhausted, kFullDisksText, Reason::kNoSpace});
  return answer;
}

v2::Outcome StateMachine::execute_v2(const v2::WriteRequest& request, const v2::Clock& now,
                                     const SpaceRules& space) {
  if (const Status status = space.check(request); !status.is_ok())
    return v2::Error{v2::kNoSpaceCode, status.message(), tree_.index()};
  v2::Outcome outcome = tree_.apply(request, now);
  if (version_ >= since::kRetentionLimits) tree_.limit_history(kV2HistoryBytesMax);
  return outcome;
}

rendezvous::Answer StateMachine::execute_rally(const pb::RallyWrite& write, const raft::Entry& entry,
                                               const SpaceRules& space, Effects& effects) {
  using rendezvous::Answer;
  const auto kind = static_cast<rendezvous::Kind>(write.kind());
  if (kind != rendezvous::Kind::kSetQuota || version_ < since::kQuotas) {
    if (Status status = space.check_rally(kind, write.request()); !status.is_ok())
      return Answer::failed(std::move(status));
    return rally_.apply(write, moment(entry), effects.touched);
  }
  v1::SetQuotaRequest request;
  if (!request.ParseFromString(write.request()))
    return Answer::failed(Status::invalid_argument("malformed SetQuotaRequest"));
  if (Status status = quotas_.set(request, {v3_->keyspace(), tree_, rally_}); !status.is_ok())
    return Answer::failed(std::move(status));
  return show_quota(request.remove() ? nullptr : quotas_.of_key(request.prefix()));
}

}  // namespace rallypoint::server
