// RunAnswers: the answers to Join, Watch and Describe, and the text that says what a run waits for. It only
// reads the other parts.
//
// It writes no field of v1::Run.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_agents.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_deadlines.h"
#include "rendezvous/run/run_replacement.h"
#include "rendezvous/run/run_saves.h"
#include "rendezvous/run/run_verdicts.h"

namespace rallypoint::rendezvous {

class RunAnswers {
 public:
  RunAnswers(const v1::Run& row, const Roster& roster, const RunContext& context, const NewestRound& round,
             const RunDeadlines& deadlines, const RunAgents& agents, const RunVerdicts& verdicts,
             const RunSuspects& suspects, const RunPlannedSaves& saves)
      : row_(row),
        roster_(roster),
        context_(context),
        round_(round),
        deadlines_(deadlines),
        agents_(agents),
        verdicts_(verdicts),
        suspects_(suspects),
        saves_(saves) {}

  /// The agent's seat, an error, or that it has to wait or to join through the log.
  [[nodiscard]] Answer ask_join(const v1::JoinRequest& request) const;
  /// The news of the run, or a wait if the caller has seen them.
  [[nodiscard]] Answer ask_watch(const v1::WatchRequest& request) const;
  /// The run as clients may see it.
  [[nodiscard]] v1::RunResponse response() const;
  /// `now` is the cluster time of the last applied entry.
  [[nodiscard]] Answer describe(const v1::DescribeRequest& request, Instant now) const;
  /// What the run waits for; empty = nothing. Remaining times count from `now` or from the last event,
  /// whichever is later.
  [[nodiscard]] std::string waiting_for(Instant now) const;
  /// Must be called at the start of each event.
  void forget_waiting_text() { waiting_for_.reset(); }

 private:
  [[nodiscard]] Answer seat_answer(const v1::Member& row, const v1::JoinRequest& request) const;
  [[nodiscard]] v1::RoundEnd round_end() const;
  [[nodiscard]] std::string waiting_text(const NodeRecord* record, Instant now) const;
  [[nodiscard]] std::string missing_nodes_text(int64_t now_us) const;
  [[nodiscard]] std::string forming_text(int64_t now_us) const;
  [[nodiscard]] std::string newcomers_text() const;

  const v1::Run& row_;
  const Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
  const RunDeadlines& deadlines_;
  const RunAgents& agents_;
  const RunVerdicts& verdicts_;
  const RunSuspects& suspects_;
  const RunPlannedSaves& saves_;
  /// Every waiting agent asks for this text, which costs O(n). It is cached for a second or until an event.
  mutable std::optional<std::string> waiting_for_;
  mutable Instant waiting_for_at_;
};

}  // namespace rallypoint::rendezvous
