// LighthouseLeader: the leader's side of all Lighthouses. Members pass their clients' calls to it
// (server/training/calls/lighthouse_calls.h). Heartbeats and waiting calls are only in its memory.
//
// Each Lighthouse has at most one quorum that has formed and is not answered yet:
//
//   formed --+-- it keeps its id --> a read index confirms the leader --+--> answered
//            +-- it needs a new id --> its QuorumRecord is applied -----+
//
// A new leader starts empty. It counts the last quorum as alive at first, and the members repeat their calls.
// If its predecessor has answered only some calls of a quorum, it gets that quorum back with a heartbeat and
// answers the others (HeartbeatResponse.open_calls).
//
// Owned by TrainingCalls, single-threaded. Time is a parameter.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "rendezvous/lighthouse/lighthouse.h"
#include "server/coordination/calls/proposals.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class LighthouseLeader {
 public:
  /// Members repeat their open calls at this interval. A call that was not repeated four times has ended.
  static constexpr Duration kRepeatInterval = Duration::seconds(1);
  /// Of all Lighthouses. Beyond this, only those that have had a quorum under this leader are served.
  static constexpr size_t kBytesSoftMax = 64 << 20;
  /// Beyond this, every call that needs memory is refused.
  static constexpr size_t kBytesMax = 128 << 20;

  explicit LighthouseLeader(Proposals& proposals) : proposals_(proposals) {}

  /// `term` is 0 unless this member is an established leader. Call this before the functions below in each
  /// turn. When the term changes, everything is dropped.
  void set_term(Term term, Instant now);
  /// Takes encoded v1.LighthouseQuestions. Ignores them unless this member leads.
  void on_questions(NodeId from, const Bytes& questions, const StateMachine& machine, Instant now);
  /// Forms quorums, proposes their records, and answers what is committed or confirmed.
  void step(const StateMachine& machine, Instant now, int64_t wall_unix_ns);
  /// Returns a number to pass to confirmed() at a read index that is requested after this call, or 0.
  uint64_t start_confirming(Instant now);
  void confirmed(uint64_t number);
  /// Returns encoded v1.LighthouseAnswers for each member.
  std::vector<std::pair<NodeId, Bytes>> take_answers();
  /// True if step() has nothing to do.
  [[nodiscard]] bool is_idle() const { return served_.empty() && inquiries_.empty(); }

 private:
  using Asker = std::pair<NodeId, uint64_t>;  ///< a member and the id of its question
  using Question = v1::LighthouseQuestions::Question;
  struct Waiter {
    std::string job;
    std::string replica_id;
    Instant repeated_at;
  };
  struct Formed {
    rendezvous::Lighthouse::Quorum quorum;
    size_t bytes = 0;
    uint64_t serial = 0;        ///< of its record; 0 if it keeps its id
    uint64_t confirmation = 0;  ///< that it needs if it keeps its id
    Instant proposed_at;
  };
  struct Served {
    rendezvous::Lighthouse lighthouse;
    std::map<std::string, std::set<Asker>> askers;  ///< by replica id: those that wait for the next quorum
    std::optional<Formed> formed;
    std::set<Asker> formed_askers;
    std::set<uint64_t> answered_calls;  ///< of `answer`
    std::string answer;                 ///< the last one, for calls that are sent again
    bool has_formed = false;            ///< under this leader
    std::vector<Asker> unacknowledged;  ///< they hear what they wait for at the next step
    size_t counted_bytes = 0;           ///< its part of bytes_
  };
  struct Inquiry {
    Asker asker;
    std::string job;
    uint64_t confirmation = 0;
  };

  Status take(const Asker& asker, const Question& question, const StateMachine& machine, Instant now);
  Status take_quorum(const Asker& asker, v1::QuorumRequest& request, const StateMachine& machine,
                     Instant now);
  Status take_heartbeat(const Asker& asker, const v1::HeartbeatRequest& request, const StateMachine& machine,
                        Instant now);
  void pass_on(const std::string& job, Served& served, const v1::QuorumResponse& quorum,
               const StateMachine& machine);
  void end_waiter(const Asker& asker);
  Result<Served*> open(const std::string& job, const StateMachine& machine);
  void resume(const std::string& job, rendezvous::Lighthouse& lighthouse, const StateMachine& machine) const;
  void count_bytes(Served& served);

  void notice_pause(Instant now);
  void sweep(Instant now);
  void advance(const std::string& job, Served& served, const StateMachine& machine, Instant now,
               int64_t wall_unix_ns);
  void begin(const std::string& job, Served& served, const StateMachine& machine, Instant now);
  bool try_finish(const std::string& job, Served& served, const StateMachine& machine, Instant now);
  void propose(const std::string& job, Formed& formed, Instant now);
  void answer_quorum(Served& served, const v1::QuorumResponse& quorum, const std::set<Asker>& askers);
  void answer_inquiries(const StateMachine& machine, Instant now);
  uint64_t need_confirmation();
  /// Adds one copy of the answer for each member.
  template <class Askers>
  void answer(const Askers& askers, const v1::LighthouseAnswers::Answer& content);
  void answer_one(const Asker& asker, const Status& status, std::string response = {});

  Proposals& proposals_;
  Term term_;
  Instant leading_since_;
  Instant active_at_;
  Instant ticked_at_, swept_at_;
  uint64_t last_serial_ = 0;
  std::map<std::string, Served> served_;
  std::set<std::string> due_;  ///< those that have changed, or have a formed quorum
  std::map<Asker, Waiter> waiters_;
  std::vector<Inquiry> inquiries_;
  size_t bytes_ = 0;
  /// Confirmations are numbered over all terms: confirmed_ <= requested_, and needed_ <= requested_ + 1.
  uint64_t needed_ = 0, requested_ = 0, confirmed_ = 0;
  Instant requested_at_;
  std::map<NodeId, v1::LighthouseAnswers> answers_;
};

}  // namespace rallypoint::server
