// RunAgents: the agents that come and go, and what they report: challenges for a name, facts, pauses, health
// and drains. It adds and erases the nodes of the roster. It never decides what a change means for the
// round.
//
// It alone writes v1::Run.joins.
//
// Pure; owned by Run, which also owns all arguments of the constructor.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "rendezvous/run/newest_round.h"
#include "rendezvous/run/node_facts.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_context.h"
#include "rendezvous/run/run_deadlines.h"

namespace rallypoint::rendezvous {

class RunAgents {
 public:
  RunAgents(v1::Run& row, Roster& roster, const RunContext& context, const NewestRound& round,
            const RunDeadlines& deadlines)
      : row_(row), roster_(roster), context_(context), round_(round), deadlines_(deadlines) {}

  /// For a request that stores something with the node. May forget other nodes to make room, and fails if
  /// there is none.
  Result<NodeRecord*> find_or_add(const std::string& node);
  /// Fails unless the node has an agent of that incarnation; 0 = any.
  Result<NodeRecord*> find_agent(std::string_view node, uint64_t incarnation);
  /// Erases the absent nodes that have had no seat for some rounds. O(n).
  void forget_absent_nodes(bool also_never_seated);
  /// Makes the agent wait for a seat: it becomes WAITING, or SPARE if the running round is full.
  void enqueue_agent(NodeRecord& record, const v1::Node& node);
  /// Notes it if the agent that has just joined comes from the broken round.
  void mark_survivor(NodeRecord& record, const v1::JoinRequest& request);
  /// The node's workers have ended well in the running round.
  void mark_done(NodeRecord& record);
  /// The only function that makes a node absent. Its row stays, with its last rank and its failures.
  void mark_absent(NodeRecord& record, Code code, const std::string& reason);
  /// Gives an absent agent of the interrupted round its state back.
  void readmit(NodeRecord& record, v1::MemberState state);
  /// After a round has broken, all spares wait for the next one, and finished nodes are absent. O(n).
  void requeue_all();
  /// Removes all agents and challengers, because the run is closed. O(n).
  void dismiss_all();
  /// Forgets the failures, blames and applications of all nodes, because the run is reopened. O(n).
  void clear_histories();
  /// Counts the node among those that ask to open the closed run again, for some seconds.
  Status note_applicant(const std::string& name);
  /// A second agent claims the name of a node. It gets the name if the first is lost within the silence
  /// limit.
  void challenge(NodeRecord& record, const v1::Node& node);
  /// Dismisses this agent if it is the node's challenger, and returns whether it was.
  bool withdraw_challenge(std::string_view node, uint64_t incarnation);
  /// Gives the name of a node whose agent is gone to its challenger, if it has one.
  void promote_challenger(NodeRecord& record);
  /// Keeps what the node's agent or its challenger has reported.
  void set_facts(NodeRecord& record, const v1::JoinRequest& request);
  /// Keeps the traits of an agent. Call it before enqueue_agent(), which needs the host.
  void set_traits(NodeRecord& record, const v1::JoinRequest& request, bool is_challenger);
  /// Compares the present nodes; if there are none, those of the newest round. O(n) after one came or went.
  [[nodiscard]] const FactComparison& compare_facts() const;
  /// Stores the pause that the node's agent announces, or ends it.
  void set_promise(NodeRecord& record, const v1::PromiseRequest& request);
  /// Parks the node, or ends its parking. Fails if the time is out of range, or the run has no room for the
  /// node.
  Result<AfterEvent> report_health(const v1::HealthRequest& request);
  /// Ends what has expired in the node's row. Returns true if its join timeout has passed.
  bool expire_deadlines(NodeRecord& record);
  /// The names of the present agents that a drain of these nodes reaches. `used` gets the nodes that have
  /// one. O(n).
  [[nodiscard]] std::set<std::string_view> agents_on(const DrainNames& nodes,
                                                     std::set<std::string_view>& used) const;
  /// Marks these present nodes as drained or not, as the drains of the cluster say.
  void update_drained(const std::set<std::string_view>& agents);
  /// The same for all nodes, after a change of the cluster version. True if a node changed.
  bool match_drains_again();
  /// Nothing if the run has no agent on these nodes. `used` gets the nodes that have one. O(n).
  [[nodiscard]] std::optional<v1::PreviewDrainResponse::Use> preview_drain(
      const DrainNames& nodes, std::set<std::string_view>& used) const;
  /// For a downgrade to cluster version 4 or lower. True if a node changed.
  bool drop_facts_and_blames();
  /// For a downgrade to cluster version 8 or lower. True if a node changed.
  bool drop_version_9_fields();
  /// Aborts if the row of a node does not fit the run. O(n).
  void check_nodes() const;
  /// Must be called at the start of each event.
  void note_promises() {
    if (roster_.counts().promised != 0) last_promised_ = context_.now();
  }
  /// When an announced pause was last in force, as far as this process has seen.
  [[nodiscard]] Instant last_promised() const { return last_promised_; }

 private:
  [[nodiscard]] bool is_drained(const v1::Member& row) const;
  bool mark_drained(NodeRecord& record);
  void dismiss_challenger(v1::Member& row) const;

  v1::Run& row_;
  Roster& roster_;
  const RunContext& context_;
  const NewestRound& round_;
  const RunDeadlines& deadlines_;
  Instant last_promised_;
  mutable std::optional<FactComparison> compared_facts_;  ///< computed on demand
};

}  // namespace rallypoint::rendezvous
