#include "server/training/calls/lighthouse_calls.h"

#include <utility>

#include "raft/base/known_texts.h"
#include "raft/base/liveness.h"
#include "raft/base/reason.h"
#include "rendezvous/methods.h"
#include "server/state/access_rules.h"
#include "server/training/calls/lighthouse_leader.h"

namespace rallypoint::server {
namespace {

/// A new cluster raises its version soon after its first election.
constexpr Duration kLighthouseVersionWait = Duration::seconds(3);
/// The leader also notices ended calls that it is not told of, because they are no longer repeated.
constexpr size_t kEndedLighthouseCallsMax = 4096;
constexpr size_t kQuestionBytesTarget = 1 << 20;
/// A new leader ignores calls until it has applied its first entry, so the first repetition comes early.
constexpr Duration kFirstRepeat = Duration::millis(200);
constexpr Duration kLaterRepeat = LighthouseLeader::kRepeatInterval;

Status no_leader_for_lighthouse() {
  return Status::unavailable("no leader has answered this member; ask another one");
}

}  // namespace

void LighthouseCalls::admit(RallyCall&& request, Instant now) {
  const Instant deadline =
      request.timeout.us > 0 ? deadline_before(request.timeout, now) : Instant{INT64_MAX};
  const Call call = request.call;
  unsent_.insert(calls_.add({call, deadline, std::move(request), now, now, {}}));
}

void LighthouseCalls::cancel(const Call& call) {
  if (const auto it = calls_.find_call(call); it != calls_.end()) end(it);
}

void LighthouseCalls::end(Iterator it) {
  unsent_.erase(it->first);
  if (it->second.request.kind == rendezvous::Kind::kQuorum && ended_.size() < kEndedLighthouseCallsMax)
    ended_.push_back(it->first);
  calls_.take(it);
}

void LighthouseCalls::fail(Iterator it, Status status, const RaftPosition& at) {
  replies_.fail(it->second.call, std::move(status), at);
  end(it);
}

void LighthouseCalls::leader_changed() {
  for (auto& [id, open] : calls_) {
    open.waits_for.clear();
    unsent_.insert(id);
  }
}

std::vector<Bytes> LighthouseCalls::take_questions(const StateMachine& machine) {
  std::vector<Bytes> messages;
  if ((unsent_.empty() && ended_.empty()) || machine.cluster_version() < since::kLighthouses) return messages;
  v1::LighthouseQuestions questions;
  for (const uint64_t id : std::exchange(ended_, {})) questions.add_questions()->set_id(id);
  size_t bytes = 0;
  for (const uint64_t id : std::exchange(unsent_, {})) {
    if (bytes >= kQuestionBytesTarget) {
      messages.emplace_back(std::exchange(questions, {}).SerializeAsString());
      bytes = 0;
    }
    const RallyCall& request = calls_.find(id)->second.request;
    v1::LighthouseQuestions::Question& question = *questions.add_questions();
    question.set_id(id);
    question.set_kind(static_cast<uint32_t>(request.kind));
    question.set_request(request.message.to_string());
    question.set_caller(static_cast<uint64_t>(request.call.caller));
    bytes += request.message.size();
  }
  messages.emplace_back(questions.SerializeAsString());
  return messages;
}

void LighthouseCalls::on_answers(const Bytes& bytes, const RequestContext& context) {
  v1::LighthouseAnswers answers;
  if (!answers.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return;
  for (v1::LighthouseAnswers::Answer& answer : *answers.mutable_answers()) {
    const Bytes response(std::move(*answer.mutable_response()));  // All calls of a quorum share it.
    for (const uint64_t id : answer.ids()) {
      const auto it = calls_.find(id);
      if (it == calls_.end()) continue;
      OpenCall& open = it->second;
      if (answer.is_waiting()) {
        open.acknowledged_at = context.now;
        open.waits_for = answer.text();
        continue;
      }
      // The caller may have lost its permission while the call waited.
      Status status = answer.code() != 0
                          ? known_texts::received_error(static_cast<Code>(answer.code()), answer.text())
                          : AccessRules(context.machine, open.call.caller)
                                .check_rally(open.request.kind, open.request.message.view());
      if (status.is_ok()) {
        replies_.add(open.call, response);
      } else {
        replies_.fail(open.call, std::move(status), context.at);
      }
      unsent_.erase(id);
      calls_.take(it);
    }
  }
}

void LighthouseCalls::expire(Instant now, const RaftPosition& at) {
  for (auto it = calls_.find_expired(now); it != calls_.end(); it = calls_.find_expired(now)) {
    const OpenCall& open = it->second;
    const bool is_held = !open.waits_for.empty() && now - open.acknowledged_at < liveness::kLeaderlessMax;
    fail(it,
         is_held ? Status(Code::kDeadlineExceeded, "no quorum in time; it waits for " + open.waits_for)
                 : no_leader_for_lighthouse(),
         at);
  }
}

void LighthouseCalls::tick(const RequestContext& context, bool is_registered) {
  const ClusterVersion version = context.machine.cluster_version();
  for (auto next = calls_.begin(); next != calls_.end();) {
    const auto it = next++;
    OpenCall& open = it->second;
    const Duration unheard = context.now - open.acknowledged_at;
    if (version < since::kLighthouses && is_registered && unheard >= kLighthouseVersionWait) {
      fail(it,
           Status::failed_precondition("a Lighthouse needs cluster version 5.0, and this cluster has " +
                                       text_of(version) + "; upgrade all members, and cancel any downgrade")
               .with_reason(Reason::kClusterVersionTooLow),
           context.at);
    } else if (open.request.movable && unheard >= liveness::kLeaderlessMax) {
      fail(it, no_leader_for_lighthouse(), context.at);
    } else if (context.now - open.sent_at >= (open.waits_for.empty() ? kFirstRepeat : kLaterRepeat)) {
      open.sent_at = context.now;
      unsent_.insert(it->first);
    }
  }
}

}  // namespace rallypoint::server
