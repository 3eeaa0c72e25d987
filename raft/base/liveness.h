// The timeouts by which servers and clients decide whether an agent is alive. They keep one rule: an agent
// stops its workers (the fence) before the leader may give its seat to another agent. Released clients and
// servers rely on these values, so a change needs a new cluster version.
//
// A closed connection is a strong sign of death. Seconds since it closed, with the default reconnect_ms:
//
//   0 ------------- the agent dials other members ------------- 2.5 fence ---- 3 lost
//
// Silence is a weak sign. Seconds since the last PING that the member answered, with heartbeat_ms = 30 s:
//
//   0 ---- 7 next PING ---- 8.5 the agent dials ---- 9 the member ---- 20.5 fence ---- 30 lost
//                               other members          hangs up
//
// The fence comes kNotice early because a member may answer PINGs for that long after it lost the leader.
// Below cluster version 3 a leader may wait only reconnect_ms after the member hung up, so the fence is at
// 11.5 there. JoinResponse.long_grace tells the agent which of the two holds.
// No fence is earlier than that. With a short heartbeat_ms the leader waits longer: unreported_limit_ms().
//
// The rule assumes that:
//  - both ends see a reset by a third party within kFenceMargin of each other,
//  - a member that can read through the leader also reports to it within kFenceMargin,
//  - a member notices within kLeaderMissed that it has no leader,
//  - below cluster version 7, and without long_grace, an agent hears it when its member sends it away,
//  - the agent runs whenever its workers do, and its clock counts the time in which it did not.
// Where they fail, the attempt number still keeps stale workers from writing to the cluster.
#pragma once

#include <algorithm>
#include <cstdint>

#include "raft/base/units.h"

namespace rallypoint::liveness {

// ---- the agent ----
/// PINGs are most of what idle agents cost, so they are rare. This is the longest interval; a channel with
/// default options pings every 6 s. The timer may be late by a sixteenth.
inline constexpr Duration kPingInterval = Duration::seconds(7);
inline constexpr Duration kPingTimeout = Duration::millis(1500);
/// The agent checks its fence at least this often.
inline constexpr Duration kAgentTick = Duration::millis(250);
/// Time to stop the workers.
inline constexpr Duration kFenceMargin = Duration::millis(500);
/// A client dials the next member in parallel after this delay (RFC 8305, section 5).
inline constexpr Duration kDialDelay = Duration::millis(250);
inline constexpr Duration kDialTimeout = Duration::seconds(2);
/// The agent tries another member if one does not confirm its watch in time. The timeout grows with the
/// length of the outage, so that an overloaded cluster can still answer.
inline constexpr Duration kConfirmTimeoutMin = Duration::seconds(2);
inline constexpr Duration kConfirmTimeoutMax = Duration::seconds(7);
/// The heartbeat_ms that the client library asks for if its user names none.
inline constexpr Duration kDefaultHeartbeat = Duration::seconds(30);
/// What a run gets if its first request names no heartbeat_ms or reconnect_ms.
inline constexpr int64_t kRunHeartbeatMs = 12'000, kRunReconnectMs = 3'000;
/// With the defaults, a network pause of this length does not reach the fence.
inline constexpr Duration kHarmlessPause = Duration::seconds(10);
/// An agent that is back after an outage waits this long for the other agents of an interrupted round.
inline constexpr Duration kReturnSpread = Duration::seconds(10);

// ---- a member ----
/// It pings a silent client that has a held call, and then hangs up. It checks once per kServerTick.
inline constexpr Duration kServerPingInterval = Duration::seconds(8);
inline constexpr Duration kServerPingTimeout = Duration::millis(1500);
inline constexpr Duration kServerTick = Duration::millis(500);
/// It closes its clients' connections when its node loop has been blocked for this long.
inline constexpr Duration kNodeHang = Duration::seconds(5);
/// It knows within this time that it has no leader: twice the default election timeout.
inline constexpr Duration kLeaderMissed = Duration::seconds(2);
/// Without a leader it sends its agents to other members; see leaderless_limit(). An election takes less.
inline constexpr Duration kLeaderlessMin = Duration::millis(1500);
inline constexpr Duration kLeaderlessMax = Duration::seconds(3);
/// It tells the leader at least this often whose calls it holds.
inline constexpr Duration kReportInterval = Duration::millis(500);
/// It does not report a shorter gap between two calls of an agent.
inline constexpr Duration kBetweenCalls = Duration::seconds(1);

// ---- the leader ----
/// A member that has not reported for this long no longer counts as holding any call.
inline constexpr Duration kMemberSilent = Duration::seconds(2);
/// A new agent waits this much longer than the leader does for the old agent of its name.
inline constexpr Duration kChallengeExtra = Duration::seconds(3);

/// An agent notices silence within this time, and a member does not hang up sooner.
inline constexpr Duration kNotice = Duration::seconds(9);

/// How long an agent may be silent. Replicated rows depend on this formula.
constexpr int64_t silence_limit_ms(int64_t heartbeat_ms, int64_t reconnect_ms) {
  return std::max(heartbeat_ms, kNotice.us / 1000 + reconnect_ms);
}

/// How long the leader waits for an agent whose member does not report. That member may answer PINGs for
/// kNotice, and the agent needs as long again to notice silence. Replicated rows depend on this formula.
constexpr int64_t unreported_limit_ms(int64_t heartbeat_ms, int64_t reconnect_ms) {
  return std::max(heartbeat_ms, 2 * kNotice.us / 1000 + reconnect_ms);
}

/// How long the leader waits for an agent after a member has ended its call. At least reconnect_ms.
constexpr Duration grace(int64_t heartbeat_ms, int64_t reconnect_ms) {
  return {silence_limit_ms(heartbeat_ms, reconnect_ms) * 1000 - kNotice.us};
}

/// So long after the end of a round, each agent has heard of it or has reached its fence. A member that lacks
/// the news may answer PINGs for kNotice. Replicated rows depend on this formula.
constexpr int64_t all_fenced_ms(int64_t heartbeat_ms, int64_t reconnect_ms) {
  return kNotice.us / 1000 + silence_limit_ms(heartbeat_ms, reconnect_ms);
}

/// How long a member without a leader keeps an agent's call. The agent needs reconnect_ms afterwards, and the
/// other members may have missed it a second earlier. `long_grace`: the agent's fence relies on grace().
constexpr Duration leaderless_limit(int64_t heartbeat_ms, int64_t reconnect_ms, bool long_grace) {
  if (long_grace) return kLeaderlessMax;
  return Duration::millis(silence_limit_ms(heartbeat_ms, reconnect_ms) - reconnect_ms - 1000);
}

inline constexpr Duration kPingIntervalMax{kPingInterval.us * 17 / 16};
static_assert(kPingIntervalMax.us + kPingTimeout.us <= kNotice.us, "the agent notices silence in time");
static_assert(kPingIntervalMax.us < kServerPingInterval.us - kServerTick.us, "the agent pings first");
static_assert(kServerPingInterval.us + kServerPingTimeout.us - kServerTick.us >= kNotice.us,
              "a member does not hang up before the agent has noticed");
static_assert(kLeaderMissed.us + kLeaderlessMax.us <= kNotice.us, "a cut-off member ends its calls in time");
static_assert(kPingTimeout.us + kLeaderMissed.us + kLeaderlessMax.us < kPingInterval.us,
              "a member that stood still and has no leader answers at most one more PING");
static_assert(kNodeHang.us + 2 * kServerTick.us <= kNotice.us, "a blocked member ends its calls in time");
static_assert(kReturnSpread.us < all_fenced_ms(0, 0) * 1000, "an agent stops waiting before it is left out");
static_assert(kAgentTick < kFenceMargin, "one late tick does not use up the margin");
static_assert(3 * kReportInterval.us < kMemberSilent.us, "two lost reports do not make a member silent");
static_assert(kMemberSilent < kChallengeExtra, "a new agent outwaits an old one whose member died too");
static_assert(kPingIntervalMax.us + kHarmlessPause.us + kDialTimeout.us + 4 * kDialDelay.us <=
                  grace(kDefaultHeartbeat.us / 1000, 0).us - kFenceMargin.us,
              "after a harmless pause the agent has time to dial five members");

}  // namespace rallypoint::liveness
