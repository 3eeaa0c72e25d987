#include "server/coordination/agent_liveness.h"

#include <algorithm>

#include "raft/base/check.h"
#include "raft/base/liveness.h"
#include "raft/base/server_bug.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

using rendezvous::AgentId;
using rendezvous::Run;
using rendezvous::RunBook;

constexpr Duration kProposeAgain = Duration::seconds(10);
constexpr Duration kForGood =
    Duration::seconds(1'000'000'000);  // a leader's own proposals end when they are applied

/// The member's row, if the agent is in the run: as itself, or as the one that waits for the place.
const v1::Member* place_of(const RunBook& runs, const AgentId& agent, bool* challenges) {
  const Run* run = runs.find(agent.run);
  if (run == nullptr) return nullptr;
  const auto it = run->members().find(agent.node);
  if (it == run->members().end()) return nullptr;
  const auto& row = it->second.row;
  *challenges = row.has_challenger() && row.challenger().incarnation() == agent.incarnation;
  if (*challenges) return &row;
  const bool is_there = row.state() != v1::MEMBER_STATE_UNSPECIFIED && row.state() != v1::DONE;
  return is_there && row.node().incarnation() == agent.incarnation ? &row : nullptr;
}

/// A member hangs up on the connection of an older call within this time, so a later cancellation is of a current call.
bool may_be_stale_cancel(const std::optional<Instant>& ended_by_us, Instant now) {
  return ended_by_us && now <= *ended_by_us + liveness::kNotice + liveness::kMemberSilent;
}

const char* loss_text(AgentLiveness::End why) {
  switch (why) {
    case AgentLiveness::End::kBroken:
      return "its connection broke and did not come back within ";
    case AgentLiveness::End::kGivenUp:
      return "its connection broke or went silent, and did not come back within ";
    default:
      return "not heard for ";
  }
}

}  // namespace

// ---- at every member
// ----------------------------------------------------------------------------------------

void AgentLiveness::change(const std::string& agent, Here& here) {
  if (here.changed) return;
  here.changed = true;
  changed_.push_back(agent);
}

void AgentLiveness::held(const std::string& agent, Instant) {
  Here& here = here_[agent];
  here.ended_by_us.reset();
  if (here.calls++ == 0 && !here.reported) change(agent, here);
}

void AgentLiveness::released(const std::string& agent, End how, Instant now) {
  const auto it = here_.find(agent);
  RALLY_CHECK(it != here_.end() && it->second.calls > 0, "a call that was never held", held_here());
  if (how != End::kBroken) it->second.ended_by_us = now;
  else if (may_be_stale_cancel(it->second.ended_by_us, now)) how = End::kGivenUp;
  if (--it->second.calls > 0) return;
  it->second.end = how;
  if (how == End::kAnswered)
    quiet_.emplace_back(now + liveness::kBetweenCalls, agent);
  else
    change(agent, it->second);
}

Bytes AgentLiveness::take_report(Instant now) {
  for (; !quiet_.empty() && quiet_.front().first <= now; quiet_.pop_front())
    if (const auto it = here_.find(quiet_.front().second); it != here_.end() && it->second.calls == 0)
      change(it->first, it->second);
  if (changed_.empty() && !report_all_ && now < beat_at_) return {};
  beat_at_ = now + liveness::kReportInterval;
  pb::AgentReport report;
  report.set_session(session_);
  report.set_number(++number_);
  report.set_full(report_all_);
  for (const std::string& agent : std::exchange(changed_, {})) {
    const auto it = here_.find(agent);
    Here& here = it->second;
    here.changed = false;
    if (here.calls > 0) {
      if (!report_all_ && !here.reported) report.add_held(agent);
      here.reported = true;
      continue;
    }
    // In a full report it is missing; how its call ended is worth saying all the same.
    (here.end == End::kAnswered ? report.add_released() : report.add_broken())->assign(agent);
    if (here.end == End::kGivenUp) report.add_given_up(agent);
    here_.erase(it);
  }
  if (std::exchange(report_all_, false))
    for (auto& [agent, here] : here_) {
      // One between two calls is told as held: its release follows when it has been quiet for long enough.
      here.reported = true;
      report.add_held(agent);
    }
  return Bytes(report.SerializeAsString());
}

// ---- at the leader
// ------------------------------------------------------------------------------------------

void AgentLiveness::set_deadline(const std::string& agent, Watched& watched, Instant deadline) {
  if (watched.deadline.us != 0) deadlines_.erase({watched.deadline, agent});
  watched.deadline = deadline;
  if (deadline.us != 0) deadlines_.emplace(deadline, agent);
}

void AgentLiveness::attach(Source& source, const std::string& agent) {
  if (!source.held.insert(agent).second) return;
  Watched& watched = watched_[agent];
  ++watched.members;
  watched.ended_by_us.reset();
  set_deadline(agent, watched, {});
}

void AgentLiveness::detach(Source& source, const std::string& agent, End why, const RunBook& runs, Instant now) {
  if (source.held.erase(agent) == 0) return;
  const auto it = watched_.find(agent);
  RALLY_CHECK(it != watched_.end() && it->second.members > 0, "an agent that nobody watches",
              watched_.size());
  if (why != End::kBroken) it->second.ended_by_us = now;
  else if (may_be_stale_cancel(it->second.ended_by_us, now)) why = End::kGivenUp;
  if (--it->second.members == 0) miss(agent, it->second, why, runs, now);
}

/// Nobody holds a call of it any more: its time begins.
void AgentLiveness::miss(const std::string& agent, Watched& watched, End why, const RunBook& runs, Instant now) {
  const auto id = AgentId::of_key(agent);
  bool challenges = false;
  const auto* place = id ? place_of(runs, *id, &challenges) : nullptr;
  if (place == nullptr) {
    set_deadline(agent, watched, {});
    watched_.erase(agent);
    return;
  }
  const Run::Patience patience = runs.find(id->run)->patience(*place);
  watched.why = why;
  watched.since = now;
  Duration time = Duration::millis(why == End::kBroken ? patience.reconnect_ms : patience.silent_ms());
  if (why == End::kGivenUp) time = liveness::grace(patience.heartbeat_ms, patience.reconnect_ms);
  if (why == End::kBroken && !challenges && place->has_challenger()) time = {};
  set_deadline(agent, watched, now + time);
}

bool AgentLiveness::on_report(NodeId from, const Bytes& message, const RunBook& runs, Instant now) {
  if (!promoted_) return true;  // asked for everything when it is
  pb::AgentReport report;
  if (!report.ParseFromArray(message.data(), static_cast<int>(message.size()))) return true;
  Source& source = sources_[from];
  if (!report.full() && (report.session() != source.session || report.number() != source.number + 1)) {
    if (report.session() == source.session && report.number() <= source.number) return true;  // it came twice
    return false;
  }
  source.session = report.session();
  source.number = report.number();
  source.heard = now;
  for (const std::string& agent : report.given_up()) detach(source, agent, End::kGivenUp, runs, now);
  for (const std::string& agent : report.broken()) detach(source, agent, End::kBroken, runs, now);
  for (const std::string& agent : report.released()) detach(source, agent, End::kAnswered, runs, now);
  if (report.full()) {
    const std::set<std::string, std::less<>> all(report.held().begin(), report.held().end());
    const auto before = source.held;
    for (const std::string& agent : before)
      if (!all.contains(agent)) detach(source, agent, End::kAnswered, runs, now);
  }
  for (const std::string& agent : report.held()) attach(source, agent);
  return true;
}

void AgentLiveness::member_gone(NodeId member, const RunBook& runs, Instant now) {
  const auto it = sources_.find(member);
  if (it == sources_.end()) return;
  const auto held = it->second.held;
  for (const std::string& agent : held) detach(it->second, agent, End::kAnswered, runs, now);
  sources_.erase(it);
}

void AgentLiveness::promote(const RunBook& runs, Instant now) {
  demote();
  promoted_ = true;
  report_all_ = true;
  for (const auto& [id, entry] : runs.runs())
    for (const auto& [name, member] : entry.run->members()) {
      std::vector<AgentId> agents{{id, name, member.row.node().incarnation()}};
      if (member.row.has_challenger()) agents.push_back({id, name, member.row.challenger().incarnation()});
      for (const AgentId& agent : agents) miss(agent.key(), watched_[agent.key()], End::kAnswered, runs, now);
    }
}

void AgentLiveness::demote() {
  promoted_ = false;
  sources_.clear();
  watched_.clear();
  deadlines_.clear();
}

void AgentLiveness::put_off(Duration time) {
  for (auto& [member, source] : sources_) source.heard = source.heard + time;
  for (auto& [at, agent] : std::exchange(deadlines_, {})) {
    watched_.at(agent).deadline = at + time;
    deadlines_.emplace(at + time, agent);
  }
}

void AgentLiveness::entered(const std::vector<AgentId>& agents, const RunBook& runs, Instant now) {
  if (!promoted_) return;
  for (const AgentId& agent : agents) {
    const std::string key = agent.key();
    if (Watched& watched = watched_[key]; watched.members == 0) miss(key, watched, End::kAnswered, runs, now);
    // A newcomer under the name of one that is being missed: that one's time is over.
    const Run* run = runs.find(agent.run);
    if (run == nullptr) continue;
    const auto member = run->members().find(agent.node);
    if (member == run->members().end() || !member->second.row.has_challenger()) continue;
    const std::string other = AgentId{agent.run, agent.node, member->second.row.node().incarnation()}.key();
    if (const auto it = watched_.find(other);
        it != watched_.end() && it->second.members == 0 && it->second.why == End::kBroken)
      set_deadline(other, it->second, now);
  }
}

void AgentLiveness::tick(const RunBook& runs, Proposals& proposals, Instant now, Instant /*cluster_now*/, Term term) {
  std::vector<NodeId> silent;
  for (const auto& [member, source] : sources_)
    if (source.heard + liveness::kMemberSilent < now) silent.push_back(member);
  for (const NodeId member : silent) member_gone(member, runs, now);
  while (!deadlines_.empty() && deadlines_.begin()->first <= now) {
    const std::string agent = deadlines_.begin()->second;
    Watched& watched = watched_.at(agent);
    const auto id = AgentId::of_key(agent);
    bool challenges = false;
    const auto* place = place_of(runs, *id, &challenges);
    if (place == nullptr) {
      set_deadline(agent, watched, {});
      watched_.erase(agent);
      continue;
    }
    set_deadline(agent, watched, now + kProposeAgain);
    if (RALLY_SERVER_BUG(kDeadAgentsStay)) continue;
    v1::Lost lost;
    lost.set_run(id->run);
    lost.set_node(id->node);
    lost.set_incarnation(id->incarnation);
    lost.set_term(term.value());
    lost.set_reason(loss_text(watched.why) + rendezvous::seconds_text((now - watched.since).us));
    pb::Command command;
    command.mutable_rally_write()->set_kind(static_cast<uint32_t>(rendezvous::Kind::kLost));
    command.mutable_rally_write()->set_request(lost.SerializeAsString());
    proposals.add({}, Proposals::Kind::kInternal, command.SerializeAsString(), now + kForGood);
  }
}

}  // namespace rallypoint::server
