// AgentLiveness decides which agents are alive. An agent always has an open Join or Watch call at some
// member, and that call is its heartbeat. Each member reports to the leader which agents have gained or lost
// their calls. If an agent has no call at any member for too long, the leader proposes that it is lost. Only
// that decision is in the log.
//
// The time that an agent has without a call (raft/base/liveness.h):
//  - reconnect_ms if it closed its connection, and none if a new agent of its name waits for the seat;
//  - liveness::grace() if the member ended the call, for example after silence;
//  - the whole silence limit if the call was answered;
//  - liveness::unreported_limit_ms() if its member is gone, or after a change of the leader.
// A promise does not extend these times: it excuses silent workers, not a silent agent.
//
// All times are on the leader's clock. Owned by TrainingCalls, single-threaded; pure.
#pragma once

#include <cstdint>
#include <deque>
#include <limits>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/keyed_hash.h"
#include "raft/base/units.h"
#include "rendezvous/run/run_book.h"
#include "server/coordination/calls/proposals.h"

namespace rallypoint::server {

class AgentLiveness {
 public:
  /// How an agent's last call ended.
  enum class End : uint8_t {
    kAnswered,
    kBroken,   ///< the agent has closed it
    kGivenUp,  ///< the member has closed it, and the agent may not know that yet
    kUnknown,  ///< its member does not report, so the call may still be open
  };

  /// `session`: random per process.
  AgentLiveness(NodeId self, uint64_t session) : self_(self), session_(session) {}

  // At every member. `agent` is an AgentId::key().
  /// A call of the agent has arrived. Each one needs a released().
  void held(const std::string& agent, Instant now);
  void released(const std::string& agent, End how, Instant now);
  /// Returns the pb::AgentReport for the leader. Empty if none is due.
  Bytes take_report(Instant now);
  /// Makes the next report list all agents, for a new leader or one that has missed a report.
  void report_all() { report_all_ = true; }

  // At the leader.
  /// Returns false if an earlier report is missing. Then the sender must call report_all().
  [[nodiscard]] bool on_report(NodeId from, const Bytes& message, const rendezvous::RunBook& runs,
                               Instant now);
  void member_gone(NodeId member, const rendezvous::RunBook& runs, Instant now);
  /// This member has become the leader. Every agent gets its whole time to be reported.
  void promote(const rendezvous::RunBook& runs, Instant now);
  void demote();
  /// Extends all deadlines after the event loop was blocked for `time`.
  void put_off(Duration time);
  [[nodiscard]] bool is_promoted() const { return promoted_; }
  /// Starts tracking agents that have joined a run.
  void entered(const std::vector<rendezvous::AgentId>& agents, const rendezvous::RunBook& runs, Instant now);
  /// Proposes the loss of overdue agents. The proposals take effect only in `term`.
  void tick(const rendezvous::RunBook& runs, Proposals& proposals, Instant now, Term term);

  /// When the next agent is overdue.
  [[nodiscard]] Instant next_deadline() const {
    return deadlines_.empty() ? Instant{std::numeric_limits<int64_t>::max()} : deadlines_.begin()->first;
  }
  [[nodiscard]] size_t held_here() const { return local_agents_.size(); }
  [[nodiscard]] size_t watched() const { return tracked_agents_.size(); }

 private:
  // An agent that changes members has two calls and cancels the older one. That cancellation may arrive after
  // a member has ended the newer call, and must not shorten the time that the agent relies on. `ended_by_us`
  // detects this order.
  struct LocalAgent {
    uint32_t calls = 0;
    End end = End::kAnswered;
    std::optional<Instant> ended_by_us;  ///< when this member ended a call, unless a new one came since
    bool reported = false;               ///< as held, to the leader
    bool changed = false;                ///< is in changed_
  };
  struct TrackedAgent {
    uint32_t members = 0;  ///< that have a call of the agent
    Instant deadline;      ///< 0 while the agent has a call
    Instant since;         ///< when its last call ended
    End why = End::kAnswered;
    std::optional<Instant> ended_by_us;  ///< as in LocalAgent, but for any member
  };
  struct Reporter {
    uint64_t session = 0;
    uint64_t number = 0;
    Instant reported_at;
    std::set<std::string, std::less<>> held;
  };

  void mark_changed(const std::string& agent, LocalAgent& local);
  void attach(Reporter& reporter, const std::string& agent);
  void detach(Reporter& reporter, const std::string& agent, End why, const rendezvous::RunBook& runs,
              Instant now);
  void start_countdown(const std::string& agent, TrackedAgent& tracked, End why,
                       const rendezvous::RunBook& runs, Instant now);
  void set_deadline(const std::string& agent, TrackedAgent& tracked, Instant deadline);

  NodeId self_;
  // At every member.
  uint64_t session_;
  uint64_t report_number_ = 0;
  std::unordered_map<std::string, LocalAgent, KeyedHash> local_agents_;
  std::vector<std::string> changed_;
  /// Agents whose call was answered, and until when their next call may take before they are reported.
  std::deque<std::pair<Instant, std::string>> between_calls_;
  Instant next_report_at_;
  bool report_all_ = true;
  // At the leader.
  bool promoted_ = false;
  std::map<NodeId, Reporter> reporters_;
  std::unordered_map<std::string, TrackedAgent, KeyedHash> tracked_agents_;
  std::set<std::pair<Instant, std::string>> deadlines_;
};

}  // namespace rallypoint::server
