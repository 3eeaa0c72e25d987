// RallyRequests: the calls of rallypoint.v1 that wait at this node: on their way through the log, for a read
// index, or for something to happen in the state (rendezvous/part.h says how a request travels). A held call
// costs its message and three small entries here; it stays at this member through changes of the leader, and
// ends with its answer, at its caller's deadline, or when its caller is gone.
//
// Owned by the node loop (server/requests/requests.h), single-threaded. It decides and answers; it knows neither Raft
// nor sockets.
#pragma once

#include <cstdint>
#include <limits>
#include <map>
#include <set>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "server/api/api.h"
#include "server/calls/proposals.h"
#include "server/calls/replies.h"
#include "server/coordination/agent_liveness.h"
#include "server/requests/store_replies.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class RallyRequests {
 public:
  struct Settings {
    Duration timeout = Duration::seconds(7);  ///< for the log or a read index, if the caller waits longer
  };
  /// A call that waits for a read index.
  struct Question {
    uint64_t id;
    bool patient = false;  ///< RallyCall::patient
  };

  RallyRequests(const Settings& settings, Proposals& proposals, Replies& replies, AgentLiveness& agents)
      : settings_(settings), proposals_(proposals), replies_(replies), agents_(agents) {}

  void take(RallyCall&& request, Instant now);
  /// What has been taken since the last call and must wait for a read index, each until when at most.
  std::vector<std::pair<Question, Instant>> take_questions() { return std::exchange(questions_, {}); }
  /// Its read index has been applied.
  void ask(Question question, const StateMachine& machine, Instant now, const RaftPosition& at);
  /// It has waited too long for one.
  void unanswered(Question question, Instant now, const RaftPosition& at);
  /// What applying its log entry gave.
  void answer(Call call, rendezvous::Answer answer, const StateMachine& machine, Instant now,
              const RaftPosition& at);
  /// Entries were applied: who waits for one of these keys is asked for again, in the order in which they
  /// came.
  void touched(const rendezvous::Touched& keys, const StateMachine& machine, Instant now,
               const RaftPosition& at);
  void state_replaced(const StateMachine& machine, Instant now, const RaftPosition& at);
  void expire(Instant now, const RaftPosition& at);
  /// The first that expire() will end; far away if there is none.
  [[nodiscard]] Instant next_deadline() const {
    if (store_replies_.is_delaying()) return {};
    return deadlines_.empty() ? Instant{std::numeric_limits<int64_t>::max()} : deadlines_.begin()->first;
  }
  void cancel(Call call, Instant now, AgentLiveness::End how);
  /// This member has heard of no leader since then. Its agents believe that they live as long as it holds their calls, but
  /// the rest of the cluster may have missed them for as long: they are sent to another member while they have time.
  void alone(Instant since, const StateMachine& machine, Instant now, const RaftPosition& at);
  /// This member does not apply what the others have committed, as when its disk hangs: whoever waits here for news hears it late. The
  /// calls that can be made at another member are sent there.
  void fell_behind(Instant now, const RaftPosition& at);

  [[nodiscard]] size_t held() const { return calls_.size(); }

 private:
  using CallKey = std::pair<ReplySink*, uint64_t>;
  struct Held {
    RallyCall call;
    Instant taken;
    Instant deadline;               ///< the caller's; kNever = as long as it stays
    std::vector<std::string> keys;  ///< it is parked under these
    std::string waits_for;
    std::string agent;              ///< whose life it vouches for; empty = nobody's
    bool long_grace = false;        ///< WatchRequest.long_grace
  };
  static constexpr Instant kNever{INT64_MAX};
  using Calls = std::unordered_map<uint64_t, Held>;

  [[nodiscard]] static WriteKey key_of(const Held& held, Instant now);
  void propose(const Held& held, Instant now);
  void ask_now(uint64_t id, const StateMachine& machine, Instant now, const RaftPosition& at);
  void reply(const Held& held, rendezvous::Answer answer, const StateMachine& machine, Instant now, const RaftPosition& at);
  void unpark(uint64_t id, Held& held);
  void finish(Calls::iterator it, Instant now, AgentLiveness::End how = AgentLiveness::End::kAnswered);
  void send_away(uint64_t id, const char* why, Instant now, const RaftPosition& at);
  [[nodiscard]] Instant soon(const Held& held, Instant now) const {
    return std::min(held.deadline, now + settings_.timeout);
  }

  Settings settings_;
  Proposals& proposals_;
  Replies& replies_;
  AgentLiveness& agents_;
  StoreReplies store_replies_{replies_};
  uint64_t next_ = 1;  ///< ids grow: the order in which calls came
  bool had_long_grace_ = false;  ///< when entries were last applied
  Calls calls_;
  std::map<CallKey, uint64_t> id_of_call_;
  std::unordered_map<std::string, std::set<uint64_t>> parked_;
  std::set<std::pair<Instant, uint64_t>> deadlines_;  ///< of parked calls that have one
  std::vector<std::pair<Question, Instant>> questions_;
};

}  // namespace rallypoint::server
