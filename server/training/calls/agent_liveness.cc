#include "server/training/calls/agent_liveness.h"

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

constexpr Duration kLossRetryInterval = Duration::seconds(10);
constexpr Duration kLossProposalTimeout = Duration::seconds(1'000'000'000);  // in effect: until it is applied

/// Returns the seat that the agent has or, as a challenger, waits for. Null if there is none.
const v1::Member* find_agent_seat(const RunBook& runs, const AgentId& agent, bool* is_challenger) {
  const Run* run = runs.find(agent.run);
  if (run == nullptr) return nullptr;
  const auto it = run->nodes().find(agent.node);
  if (it == run->nodes().end()) return nullptr;
  const auto& row = it->second.row;
  *is_challenger = row.has_challenger() && row.challenger().incarnation() == agent.incarnation;
  if (*is_challenger) return &row;
  const bool is_occupied = row.state() != v1::MEMBER_STATE_UNSPECIFIED && row.state() != v1::DONE;
  return is_occupied && row.node().incarnation() == agent.incarnation ? &row : nullptr;
}

/// A member closes the connection of an older call within this time, so a later cancellation is of a current
/// call.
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

void AgentLiveness::mark_changed(const std::string& agent, LocalAgent& local) {
  if (local.changed) return;
  local.changed = true;
  changed_.push_back(agent);
}

void AgentLiveness::held(const std::string& agent, Instant) {
  LocalAgent& local = local_agents_[agent];
  local.ended_by_us.reset();
  if (local.calls++ == 0 && !local.reported) mark_changed(agent, local);
}

void AgentLiveness::released(const std::string& agent, End how, Instant now) {
  const auto it = local_agents_.find(agent);
  RALLY_CHECK(it != local_agents_.end() && it->second.calls > 0, "a call that was never held", held_here());
  if (how != End::kBroken)
    it->second.ended_by_us = now;
  else if (may_be_stale_cancel(it->second.ended_by_us, now))
    how = End::kGivenUp;
  if (--it->second.calls > 0) return;
  it->second.end = how;
  if (how == End::kAnswered)
    between_calls_.emplace_back(now + liveness::kBetweenCalls, agent);
  else
    mark_changed(agent, it->second);
}

Bytes AgentLiveness::take_report(Instant now) {
  for (; !between_calls_.empty() && between_calls_.front().first <= now; between_calls_.pop_front())
    if (const auto it = local_agents_.find(between_calls_.front().second);
        it != local_agents_.end() && it->second.calls == 0)
      mark_changed(it->first, it->second);
  if (changed_.empty() && !report_all_ && now < next_report_at_) return {};
  next_report_at_ = now + liveness::kReportInterval;
  pb::AgentReport report;
  report.set_session(session_);
  report.set_number(++report_number_);
  report.set_full(report_all_);
  for (const std::string& agent : std::exchange(changed_, {})) {
    const auto it = local_agents_.find(agent);
    LocalAgent& local = it->second;
    local.changed = false;
    if (local.calls > 0) {
      if (!report_all_ && !local.reported) report.add_held(agent);
      local.reported = true;
      continue;
    }
    // A full report has this too, because the deadline depends on how the call ended.
    (local.end == End::kAnswered ? report.add_released() : report.add_broken())->assign(agent);
    if (local.end == End::kGivenUp) report.add_given_up(agent);
    local_agents_.erase(it);
  }
  if (std::exchange(report_all_, false))
    for (auto& [agent, local] : local_agents_) {
      // An agent between two calls counts as held. It is released later if no call arrives.
      local.reported = true;
      report.add_held(agent);
    }
  return Bytes(report.SerializeAsString());
}

void AgentLiveness::set_deadline(const std::string& agent, TrackedAgent& tracked, Instant deadline) {
  if (tracked.deadline.us != 0) deadlines_.erase({tracked.deadline, agent});
  tracked.deadline = deadline;
  if (deadline.us != 0) deadlines_.emplace(deadline, agent);
}

void AgentLiveness::attach(Reporter& reporter, const std::string& agent) {
  if (!reporter.held.insert(agent).second) return;
  TrackedAgent& tracked = tracked_agents_[agent];
  ++tracked.members;
  tracked.ended_by_us.reset();
  set_deadline(agent, tracked, {});
}

void AgentLiveness::detach(Reporter& reporter, const std::string& agent, End why, const RunBook& runs,
                           Instant now) {
  if (reporter.held.erase(agent) == 0) return;
  const auto it = tracked_agents_.find(agent);
  RALLY_CHECK(it != tracked_agents_.end() && it->second.members > 0, "a reported agent is not tracked",
              tracked_agents_.size());
  if (why != End::kBroken)
    it->second.ended_by_us = now;
  else if (may_be_stale_cancel(it->second.ended_by_us, now))
    why = End::kGivenUp;
  if (--it->second.members == 0) start_countdown(agent, it->second, why, runs, now);
}

/// Sets the deadline of an agent that has no call at any member.
void AgentLiveness::start_countdown(const std::string& agent, TrackedAgent& tracked, End why,
                                    const RunBook& runs, Instant now) {
  const auto id = AgentId::of_key(agent);
  bool is_challenger = false;
  const auto* seat = id ? find_agent_seat(runs, *id, &is_challenger) : nullptr;
  if (seat == nullptr) {
    set_deadline(agent, tracked, {});
    tracked_agents_.erase(agent);
    return;
  }
  const Run::Timeouts timeouts = runs.find(id->run)->timeouts(*seat);
  tracked.why = why;
  tracked.since = now;
  Duration time = Duration::millis(why == End::kBroken ? timeouts.reconnect_ms : timeouts.silent_ms());
  if (why == End::kUnknown) time = Duration::millis(timeouts.unreported_ms);
  if (why == End::kGivenUp) time = liveness::grace(timeouts.heartbeat_ms, timeouts.reconnect_ms);
  set_deadline(agent, tracked, now + time);
}

bool AgentLiveness::on_report(NodeId from, const Bytes& message, const RunBook& runs, Instant now) {
  if (!promoted_) return true;  // a full report is requested after promote()
  pb::AgentReport report;
  if (!report.ParseFromArray(message.data(), static_cast<int>(message.size()))) return true;
  Reporter& reporter = reporters_[from];
  if (!report.full() && (report.session() != reporter.session || report.number() != reporter.number + 1)) {
    if (report.session() == reporter.session && report.number() <= reporter.number)
      return true;  // a duplicate
    return false;
  }
  reporter.session = report.session();
  reporter.number = report.number();
  reporter.reported_at = now;
  for (const std::string& agent : report.given_up()) detach(reporter, agent, End::kGivenUp, runs, now);
  for (const std::string& agent : report.broken()) detach(reporter, agent, End::kBroken, runs, now);
  for (const std::string& agent : report.released()) detach(reporter, agent, End::kAnswered, runs, now);
  if (report.full()) {
    const std::set<std::string, std::less<>> all(report.held().begin(), report.held().end());
    const auto before = reporter.held;
    for (const std::string& agent : before)
      if (!all.contains(agent)) detach(reporter, agent, End::kAnswered, runs, now);
  }
  for (const std::string& agent : report.held()) attach(reporter, agent);
  return true;
}

void AgentLiveness::member_gone(NodeId member, const RunBook& runs, Instant now) {
  const auto it = reporters_.find(member);
  if (it == reporters_.end()) return;
  const auto held = it->second.held;
  for (const std::string& agent : held) detach(it->second, agent, End::kUnknown, runs, now);
  reporters_.erase(it);
}

void AgentLiveness::promote(const RunBook& runs, Instant now) {
  demote();
  promoted_ = true;
  report_all_ = true;
  for (const std::string_view open_run : runs.open_runs()) {
    const Run& run = *runs.find(open_run);
    const std::string& id = run.row().id();
    for (const auto& [name, member] : run.nodes()) {
      if (!member.is_present() && !member.row.has_challenger()) continue;
      std::vector<AgentId> agents{{id, name, member.row.node().incarnation()}};
      if (member.row.has_challenger()) agents.push_back({id, name, member.row.challenger().incarnation()});
      for (const AgentId& agent : agents)
        start_countdown(agent.key(), tracked_agents_[agent.key()], End::kUnknown, runs, now);
    }
  }
}

void AgentLiveness::demote() {
  promoted_ = false;
  reporters_.clear();
  tracked_agents_.clear();
  deadlines_.clear();
}

void AgentLiveness::put_off(Duration time) {
  for (auto& [member, reporter] : reporters_) reporter.reported_at = reporter.reported_at + time;
  for (auto& [at, agent] : std::exchange(deadlines_, {})) {
    tracked_agents_.at(agent).deadline = at + time;
    deadlines_.emplace(at + time, agent);
  }
}

void AgentLiveness::entered(const std::vector<AgentId>& agents, const RunBook& runs, Instant now) {
  if (!promoted_) return;
  for (const AgentId& agent : agents) {
    const std::string key = agent.key();
    if (TrackedAgent& tracked = tracked_agents_[key]; tracked.members == 0)
      start_countdown(key, tracked, End::kAnswered, runs, now);
  }
}

void AgentLiveness::tick(const RunBook& runs, Proposals& proposals, Instant now, Term term) {
  std::vector<NodeId> silent;
  for (const auto& [member, reporter] : reporters_)
    if (reporter.reported_at + liveness::kMemberSilent < now) silent.push_back(member);
  for (const NodeId member : silent) member_gone(member, runs, now);
  while (!deadlines_.empty() && deadlines_.begin()->first <= now) {
    const std::string agent = deadlines_.begin()->second;
    TrackedAgent& tracked = tracked_agents_.at(agent);
    const auto id = AgentId::of_key(agent);
    bool is_challenger = false;
    const auto* seat = find_agent_seat(runs, *id, &is_challenger);
    if (seat == nullptr) {
      set_deadline(agent, tracked, {});
      tracked_agents_.erase(agent);
      continue;
    }
    set_deadline(agent, tracked, now + kLossRetryInterval);
    if (RALLY_SERVER_BUG(kDeadAgentsStay)) continue;
    v1::Lost lost;
    lost.set_run(id->run);
    lost.set_node(id->node);
    lost.set_incarnation(id->incarnation);
    lost.set_term(term.value());
    lost.set_reason(loss_text(tracked.why) + rendezvous::seconds_text((now - tracked.since).us));
    pb::Command command;
    command.mutable_rally_write()->set_kind(static_cast<uint32_t>(rendezvous::Kind::kLost));
    command.mutable_rally_write()->set_request(lost.SerializeAsString());
    proposals.add({}, Proposals::Kind::kInternal, command.SerializeAsString(), now + kLossProposalTimeout);
  }
}

}  // namespace rallypoint::server
