// How the StateMachine counts the use of quotas, and refuses the writes that do not fit.
#include "raft/base/reason.h"
#include "server/state/space_rules.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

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
    answer.outcome = service::Answer::failed({Code::kResourceExhausted, kFullDisksText, Reason::kNoSpace});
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

}  // namespace rallypoint::server
