// RoundSearch: decides when an agent gives up a round that a member does not know.
//
// The cluster may have returned empty or from an older backup. But one member may also be empty by mistake,
// while the others still run the job. So the agent asks its endpoints in turn, and the search ends as soon as
// one knows the round. All times count from the first denial, which is later than the last confirmation.
//
// Pure; owned by RendezvousSession.
#pragma once

#include <cstddef>
#include <set>
#include <string>

#include "raft/base/units.h"

namespace rallypoint::client {

class RoundSearch {
 public:
  /// Where an answer has come from.
  struct Source {
    std::string endpoint;  ///< empty = unknown
    size_t endpoints = 1;  ///< a name counts once for each member that it stands for
  };

  /// After `silence_limit`, the other agents of the round have frozen their workers too.
  RoundSearch(Instant now, Duration silence_limit) : began_(now), silence_limit_(silence_limit) {}

  /// This endpoint does not know the round.
  void note_denial(const Source& source) {
    endpoints_ = source.endpoints;
    if (!source.endpoint.empty() || endpoints_ == 1) denying_.insert(source.endpoint);
  }
  /// True if the agent should end its workers.
  [[nodiscard]] bool is_round_lost(Instant now) const {
    return (denying_.size() >= endpoints_ && now - began_ >= kSearchMin) || may_join_anew(now);
  }
  /// True if an agent without workers may forget the round.
  [[nodiscard]] bool may_join_anew(Instant now) const {
    const bool is_majority = 2 * denying_.size() > endpoints_;
    return (now - began_).us >= silence_limit_.us * (is_majority ? 1 : kMinorityFactor);
  }

 private:
  /// One endpoint may stand for several members, so it is asked several times.
  static constexpr Duration kSearchMin = Duration::seconds(5);
  /// The endpoints that do not answer may be a quorum that runs the job, or they may be gone for good.
  static constexpr int64_t kMinorityFactor = 4;

  Instant began_;
  Duration silence_limit_;
  std::set<std::string> denying_;
  size_t endpoints_ = 1;
};

}  // namespace rallypoint::client
