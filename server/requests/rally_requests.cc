#include "server/requests/rally_requests.h"

#include <algorithm>

#include "raft/base/liveness.h"
#include "raft/base/yield.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {

using rendezvous::Answer;

namespace {

/// True if every member that can become the leader waits liveness::grace() for a silent agent.
bool has_long_grace(const StateMachine& machine) { return machine.cluster_version() >= ClusterVersion::k3; }

/// Tells agents so. Fields that are appended to an encoded message become part of it.
Bytes with_long_grace(rendezvous::Kind kind, std::string response, const StateMachine& machine) {
  const auto append = [&](auto fields) {
    fields.set_long_grace(has_long_grace(machine));
    fields.AppendToString(&response);
  };
  if (kind == rendezvous::Kind::kJoin) append(v1::JoinResponse());
  if (kind == rendezvous::Kind::kWatch) append(v1::WatchResponse());
  return Bytes(std::move(response));
}

v1::WatchRequest watch_request_of(const RallyCall& call) {
  v1::WatchRequest request;
  if (call.kind == rendezvous::Kind::kWatch) request.ParseFromArray(call.message.data(), static_cast<int>(call.message.size()));
  return request;
}

}  // namespace

void RallyRequests::take(RallyCall&& request, Instant now) {
  const uint64_t id = next_++;
  Held held{std::move(request), now, kNever, {}, {}, {}};
  if (const auto agent = rendezvous::agent_of(held.call.kind, held.call.message.view())) {
    held.agent = agent->key();
    held.long_grace = watch_request_of(held.call).long_grace();
    agents_.held(held.agent, now);
  }
  if (const int64_t waits = held.call.timeout.us; waits > 0) {
    // A little before the caller's own end, so that it hears our reason and not its own.
    const Duration margin =
        std::clamp(Duration::micros(waits / 5), Duration::millis(1), Duration::millis(100));
    held.deadline = now + Duration::micros(std::max<int64_t>(0, waits - margin.us));
  }
  id_of_call_[{held.call.call.sink, held.call.call.token}] = id;
  if (held.call.logged)
    propose(held, now);
  else
    questions_.emplace_back(Question{id, held.call.patient}, soon(held, now));
  calls_.emplace(id, std::move(held));
}

WriteKey RallyRequests::key_of(const Held& held, Instant now) {
  const KeySession& session = held.call.session;
  return {held.call.idempotency_key, session.answered_below, session.first_sent.us == 0 ? Duration() : Duration::micros(session.first_sent.us + (now - held.taken).us)};
}

void RallyRequests::propose(const Held& held, Instant now) {
  pb::Command command;
  auto* write = command.mutable_rally_write();
  write->set_kind(static_cast<uint32_t>(held.call.kind));
  write->set_request(held.call.message.data(), held.call.message.size());
  key_of(held, now).put_into(*write);
  proposals_.add(held.call.call, Proposals::Kind::kRally, command.SerializeAsString(), soon(held, now));
}

void RallyRequests::reply(const Held& held, Answer answer, const StateMachine& machine, Instant now, const RaftPosition& at) {
  if (held.call.kind == rendezvous::Kind::kStoreCall) {
    store_replies_.notice_revocations(machine.rally().store(), now);
    store_replies_.add(held.call, std::move(answer), now, at);
  } else if (answer.status.is_ok()) {
    replies_.add(held.call.call, with_long_grace(held.call.kind, std::move(answer.response), machine));
  } else {
    replies_.fail(held.call.call, std::move(answer.status), at);
  }
}

void RallyRequests::unpark(uint64_t id, Held& held) {
  for (const std::string& key : held.keys) {
    const auto it = parked_.find(key);
    if (it == parked_.end()) continue;
    it->second.erase(id);
    if (it->second.empty()) parked_.erase(it);
  }
  if (!held.keys.empty() && held.deadline != kNever) deadlines_.erase({held.deadline, id});
  held.keys.clear();
}

void RallyRequests::finish(Calls::iterator it, Instant now, AgentLiveness::End how) {
  if (!it->second.agent.empty()) agents_.released(it->second.agent, how, now);
  unpark(it->first, it->second);
  id_of_call_.erase({it->second.call.call.sink, it->second.call.call.token});
  calls_.erase(it);
}

void RallyRequests::ask(Question question, const StateMachine& machine, Instant now, const RaftPosition& at) {
  ask_now(question.id, machine, now, at);
}

void RallyRequests::ask_now(uint64_t id, const StateMachine& machine, Instant now, const RaftPosition& at) {
  const auto it = calls_.find(id);
  if (it == calls_.end()) return;  // its caller is gone
  Held& held = it->second;
  unpark(id, held);
  if (!held.call.logged && !held.call.idempotency_key.empty()) {
    // If it was sent before, it may have taken then what it asks for. If it has not, it is new from now on, however long it waits.
    const KeptAnswers& kept = machine.v3().kept_answers();
    if (kept.has_answer(held.call.idempotency_key)) return propose(held, now);
    if (!kept.is_lost(key_of(held, now), machine.cluster_time())) held.call.session.first_sent = {};
  }
  if (held.long_grace && !has_long_grace(machine)) {
    // After a downgrade the agent must shorten its fence. A watch that has seen no news is answered at once.
    v1::WatchRequest request = watch_request_of(held.call);
    request.clear_seen();
    held.call.message = Bytes(request.SerializeAsString());
  }
  Answer answer = machine.rally().ask(held.call.kind, held.call.message.view());
  switch (answer.what) {
    case Answer::What::kDone:
      reply(held, std::move(answer), machine, now, at);
      return finish(it, now);
    case Answer::What::kLog:
      return propose(held, now);
    case Answer::What::kWait:
      RALLY_CHECK(!answer.keys.empty(), "nothing would ever wake a call of kind",
                  static_cast<uint32_t>(held.call.kind));
      held.keys = std::move(answer.keys);
      held.waits_for = std::move(answer.waits_for);
      if (!answer.ask_with.empty()) held.call.message = Bytes(std::move(answer.ask_with));
      for (const std::string& key : held.keys) parked_[key].insert(id);
      if (held.deadline != kNever) deadlines_.emplace(held.deadline, id);
  }
}

void RallyRequests::unanswered(Question question, Instant now, const RaftPosition& at) {
  const auto it = calls_.find(question.id);
  if (it == calls_.end()) return;
  replies_.fail(it->second.call.call, Status::unavailable("no leader answered in time; nothing was changed"),
                at);
  finish(it, now);
}

void RallyRequests::answer(Call call, Answer answer, const StateMachine& machine, Instant now,
                           const RaftPosition& at) {
  const auto id = id_of_call_.find({call.sink, call.token});
  if (id == id_of_call_.end()) return;  // its caller is gone
  const auto it = calls_.find(id->second);
  if (answer.what == Answer::What::kWait) {
    // The entries behind it may have brought what it waits for, so that the present state is asked, not the
    // answer.
    if (!answer.ask_with.empty()) it->second.call.message = Bytes(std::move(answer.ask_with));
    return ask_now(it->first, machine, now, at);
  }
  reply(it->second, std::move(answer), machine, now, at);
  finish(it, now);
}

void RallyRequests::touched(const rendezvous::Touched& keys, const StateMachine& machine, Instant now,
                            const RaftPosition& at) {
  store_replies_.notice_revocations(machine.rally().store(), now);
  if (std::exchange(had_long_grace_, has_long_grace(machine)) && !had_long_grace_) return state_replaced(machine, now, at);
  if (parked_.empty()) return;
  std::set<uint64_t> woken;
  for (const std::string& key : keys)
    if (const auto it = parked_.find(key); it != parked_.end())
      woken.insert(it->second.begin(), it->second.end());
  for (const uint64_t id : woken) {
    yield_point();
    ask_now(id, machine, now, at);
  }
}

void RallyRequests::state_replaced(const StateMachine& machine, Instant now, const RaftPosition& at) {
  store_replies_.store_replaced();
  had_long_grace_ = has_long_grace(machine);
  std::set<uint64_t> parked;
  for (const auto& [key, ids] : parked_) parked.insert(ids.begin(), ids.end());
  for (const uint64_t id : parked) ask_now(id, machine, now, at);
}

void RallyRequests::alone(Instant since, const StateMachine& machine, Instant now, const RaftPosition& at) {
  if (now - since < liveness::kLeaderlessMin) return;
  std::vector<uint64_t> due;
  for (const auto& [id, held] : calls_) {
    if (held.agent.empty()) continue;
    const auto agent = rendezvous::AgentId::of_key(held.agent);
    const rendezvous::Run* run = agent ? machine.rally().runs().find(agent->run) : nullptr;
    Duration limit = liveness::kLeaderlessMin;
    if (run != nullptr) {
      const auto member = run->members().find(agent->node);
      static const v1::Member kStranger;
      const auto patience = run->patience(member == run->members().end() ? kStranger : member->second.row);
      limit = std::max(limit, liveness::leaderless_limit(patience.heartbeat_ms, patience.reconnect_ms, held.long_grace));
    }
    if (now - since >= limit) due.push_back(id);
  }
  for (const uint64_t id : due) send_away(id, "this member knows of no leader; ask another one", now, at);
}

void RallyRequests::fell_behind(Instant now, const RaftPosition& at) {
  std::vector<uint64_t> due;
  for (const auto& [id, held] : calls_)
    if (held.call.movable) due.push_back(id);
  for (const uint64_t id : due) send_away(id, "this member is behind the others; ask another one", now, at);
}

void RallyRequests::send_away(uint64_t id, const char* why, Instant now, const RaftPosition& at) {
  const auto it = calls_.find(id);
  const bool is_proposed = it->second.call.logged && it->second.keys.empty();
  replies_.fail(it->second.call.call, is_proposed ? Status::outcome_unknown(why) : Status::unavailable(why), at);
  finish(it, now, AgentLiveness::End::kGivenUp);
}

void RallyRequests::expire(Instant now, const RaftPosition& at) {
  store_replies_.expire(now, at);
  while (!deadlines_.empty() && deadlines_.begin()->first <= now) {
    const auto it = calls_.find(deadlines_.begin()->second);
    RALLY_CHECK(it != calls_.end(), "parked, but not held:", deadlines_.begin()->second);
    const std::string& what = it->second.waits_for;
    replies_.fail(it->second.call.call,
                  Status(Code::kDeadlineExceeded,
                         what.empty() ? "nothing has come in time" : "waited in vain for " + what),
                  at);
    finish(it, now);
  }
}

void RallyRequests::cancel(Call call, Instant now, AgentLiveness::End how) {
  const auto id = id_of_call_.find({call.sink, call.token});
  if (id == id_of_call_.end()) return;
  finish(calls_.find(id->second), now, how);
}

}  // namespace rallypoint::server
