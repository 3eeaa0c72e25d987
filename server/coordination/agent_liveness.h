// AgentLiveness: which agents of runs are alive. An agent always has a call at some member (a join, or a watch
// for the news of its round), so a held call is its heartbeat: it costs no message and no log entry. Each
// member tells the leader whose calls it holds, by differences; the leader gives an agent that has none some
// time to come back, through any member, and then proposes that it is lost. Only that stands in the log.
//
// The time that an agent has without a call (raft/base/liveness.h):
//  - reconnect_ms if it closed its connection, and none if a new agent of its name waits for the seat;
//  - liveness::grace() if the member ended the call, for example after silence;
//  - the whole silence limit if the call was answered, if its member is gone, or after a change of the leader.
// A promise does not extend these times: it excuses silent workers, not a silent agent.
//
// By the leader's clock only. Owned by the node loop, single-threaded; pure.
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
#include "raft/base/units.h"
#include "rendezvous/run_book.h"
#include "server/calls/proposals.h"

namespace rallypoint::server {

class AgentLiveness {
 public:
  /// How an agent's last call ended.
  enum class End : uint8_t { kAnswered /* or nobody knows: its member is gone */, kBroken /* by the agent */, kGivenUp /* by us: it may not know of it yet */ };

  /// `session`: random per process.
  AgentLiveness(NodeId self, uint64_t session) : self_(self), session_(session) {}

  // ---- at every member: the calls held here, by agents' keys ----
  void held(const std::string& agent, Instant now);
  void released(const std::string& agent, End how, Instant now);
  /// For the leader; empty = nothing to say yet.
  Bytes take_report(Instant now);
  /// The leader is another one, or has missed something: the next report is a full one.
  void report_all() { report_all_ = true; }

  // ---- at the leader ----
  /// False: something is missing, the member must report_all().
  [[nodiscard]] bool on_report(NodeId from, const Bytes& message, const rendezvous::RunBook& runs,
                               Instant now);
  void member_gone(NodeId member, const rendezvous::RunBook& runs, Instant now);
  /// From now on this node decides; every agent has its full time.
  void promote(const rendezvous::RunBook& runs, Instant now);
  void demote();
  /// Nobody was heard for so long.
  void put_off(Duration time);
  [[nodiscard]] bool is_promoted() const { return promoted_; }
  void entered(const std::vector<rendezvous::AgentId>& agents, const rendezvous::RunBook& runs, Instant now);
  /// Proposes what is due, void in any term but `term`.
  void tick(const rendezvous::RunBook& runs, Proposals& proposals, Instant now, Instant cluster_now,
            Term term);

  /// Somebody's time is up then.
  [[nodiscard]] Instant next_deadline() const {
    return deadlines_.empty() ? Instant{std::numeric_limits<int64_t>::max()} : deadlines_.begin()->first;
  }
  [[nodiscard]] size_t held_here() const { return here_.size(); }
  [[nodiscard]] size_t watched() const { return watched_.size(); }

 private:
  // An agent that changes members has two calls and cancels the older one. That cancellation may arrive after a member has
  // ended the newer call, and must not shorten the time that the agent relies on. `ended_by_us` detects this order.
  struct Here {
    uint32_t calls = 0;
    End end = End::kAnswered;
    std::optional<Instant> ended_by_us;  ///< when this member ended a call, unless a new one came since
    bool reported = false;  ///< the leader has heard of it
    bool changed = false;   ///< is in changed_
  };
  struct Watched {
    uint32_t members = 0;  ///< that hold a call of it
    Instant deadline;      ///< 0 = none: it is held
    Instant since;         ///< without a call
    End why = End::kAnswered;
    std::optional<Instant> ended_by_us;  ///< the same for all members
  };
  struct Source {
    uint64_t session = 0;
    uint64_t number = 0;
    Instant heard;
    std::set<std::string, std::less<>> held;
  };

  void change(const std::string& agent, Here& here);
  void attach(Source& source, const std::string& agent);
  void detach(Source& source, const std::string& agent, End why, const rendezvous::RunBook& runs,
              Instant now);
  void miss(const std::string& agent, Watched& watched, End why, const rendezvous::RunBook& runs,
            Instant now);
  void set_deadline(const std::string& agent, Watched& watched, Instant deadline);

  NodeId self_;
  // At every member.
  uint64_t session_;
  uint64_t number_ = 0;
  std::unordered_map<std::string, Here> here_;
  std::vector<std::string> changed_;
  std::deque<std::pair<Instant, std::string>>
      quiet_;  ///< calls that were answered: the agent's next one is on its way
  Instant beat_at_;
  bool report_all_ = true;
  // At the leader.
  bool promoted_ = false;
  std::map<NodeId, Source> sources_;
  std::unordered_map<std::string, Watched> watched_;
  std::set<std::pair<Instant, std::string>> deadlines_;
};

}  // namespace rallypoint::server
