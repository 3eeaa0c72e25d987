// Lighthouse: decides when the replica groups of one torchft job form a quorum, and who is in it.
//
// A replica is *alive* within its heartbeat timeout of a call. A *candidate* is alive and has asked since the
// last quorum. These are the rules of torchft 0.2.0:
//   1. If all of the last quorum are candidates, a quorum of all candidates forms at once.
//   2. Otherwise it needs min_replicas candidates, and more than half of the living. It waits for the other
//      living replicas until the oldest request is join_timeout old.
//   3. If a candidate says shrink_only, the candidates outside of the last quorum are left out.
// Unlike in torchft, a quorum is never empty.
//
// Pure: time is a parameter. It lives in the leader's memory (server/training/calls/lighthouse_leader.h), and
// rendezvous/lighthouse/lighthouse_book.h gives out the ids.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "rendezvous/lighthouse/lighthouse_request.h"

namespace rallypoint::rendezvous {

class Lighthouse {
 public:
  struct Quorum {
    std::vector<std::string> replica_ids;  ///< sorted
    v1::QuorumResponse response;           ///< with participants and calls
    bool has_commit_failures = false;
    int64_t seen_quorum_id = 0;  ///< the highest of the participants
    Duration heartbeat_timeout;  ///< the longest of the participants
  };

  /// Takes over from another leader. The last quorum counts as alive until `alive_until`.
  void resume(std::vector<std::string> last_quorum, Instant alive_until);

  /// ResourceExhausted if there are too many replicas.
  Status heartbeat(const std::string& replica_id, const QuorumSettings& settings, Instant now);
  /// Requires a valid request with a call. It replaces an earlier request of the replica, whose id it
  /// returns. ResourceExhausted at the LighthouseLimits. Aborted if the call is older than one that was
  /// served.
  Result<std::string> ask(const v1::QuorumRequest& request, Instant now);
  /// Nobody waits for the replica's request any more. It counts for the next quorum, but for no later one.
  void cancel(const std::string& replica_id);
  /// Drops the replica's request if it has one of the calls that `quorum` has answered. Returns true then.
  bool withdraw(const std::string& replica_id, const v1::QuorumResponse& quorum);

  /// Notes the store port of the request, and lists those of all groups.
  void exchange_store_ports(const v1::HeartbeatRequest& request, Instant now,
                            v1::HeartbeatResponse& response);

  /// Returns the quorum that forms now, if any. Open requests that are left out count as new ones.
  std::optional<Quorum> form(Instant now);

  /// Nothing was heard for this long because the leader did not run.
  void put_off(Duration pause);
  /// Forgets the replicas that were dead at `before`, unless a call of theirs is open.
  void forget_dead(Instant before);

  /// Why no quorum forms. Empty if one can form, or if no replica has asked.
  [[nodiscard]] std::string waits_for(Instant now) const;
  /// Fills in the replicas, the settings and waits_for.
  void describe(Instant now, v1::ShowLighthouseResponse& response) const;
  /// The calls of those replicas of the last quorum that have asked again.
  [[nodiscard]] std::vector<uint64_t> calls_of_last_quorum(size_t count_max) const;
  [[nodiscard]] bool has_requests() const { return requests_ != 0; }
  [[nodiscard]] bool is_empty() const { return replicas_.empty() && store_ports_.empty(); }
  /// An estimate of its memory.
  [[nodiscard]] size_t bytes() const {
    return member_bytes_ + (replicas_.size() + store_ports_.size()) * kBytesPerReplica;
  }

 private:
  static constexpr size_t kBytesPerReplica = 1024;

  struct Request {
    std::string member;
    bool is_shrink_only = false;
    bool has_commit_failures = false;
    bool is_cancelled = false;
    int64_t seen_quorum_id = 0;
    Instant since;
  };
  struct Replica {
    Instant alive_until;
    std::optional<Instant> heard_at;  ///< not set if only resume() knows it
    QuorumSettings settings;
    uint64_t call = 0;  ///< of its newest request, also after the answer
    std::optional<Request> request;
    std::optional<int64_t> step;
    std::string address;

    [[nodiscard]] bool is_alive(Instant now) const { return now < alive_until; }
    [[nodiscard]] bool is_candidate(Instant now) const { return request && is_alive(now); }
  };
  enum class Obstacle : uint8_t { kNone, kMinReplicas, kMajority, kStragglers, kShrinkOnly };
  struct Count {
    size_t living = 0, candidates = 0;
    size_t returned = 0;  ///< candidates of the last quorum
    size_t min_replicas = 1;
    Instant join_deadline;
    bool is_shrinking = false;
    Obstacle obstacle = Obstacle::kNone;
  };

  [[nodiscard]] Count count(Instant now) const;
  [[nodiscard]] bool is_in_last_quorum(const std::string& replica_id) const;
  [[nodiscard]] std::string awaited_replicas(Instant now) const;
  void drop_request(Replica& replica);

  std::map<std::string, Replica> replicas_;
  std::map<std::string, Instant> store_ports_;  ///< with the time until which each is listed
  std::vector<std::string> last_quorum_;        ///< sorted; empty before the first one
  std::optional<QuorumSettings> newest_settings_;
  size_t requests_ = 0;      ///< in replicas_
  size_t member_bytes_ = 0;  ///< of these requests
};

}  // namespace rallypoint::rendezvous
