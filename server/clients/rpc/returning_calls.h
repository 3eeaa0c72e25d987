// ReturningCalls decides how long a member that is not current keeps each try of one connection's calls.
//
// etcd's Go client does not say how many endpoints it has. With several, it sends a refused call to the next
// one, so the first refusals are quick. With one, or while no member is current, the same call keeps
// returning, and the client gives it up after 100 tries. So each further try is held for longer, until the
// tries last as long as they would without refusals. A call that returns at once each time has no other
// member, and is served like those of other clients.
//
// A call is recognized by its method, its first message and its deadline, so equal calls share one count.
// Without a deadline, they may also be a loop of the program that another member serves. Such a loop stays
// away for its own period, while a call that all members hold stays away for longer each time. So the time
// away limits the hold. If equal calls overlap, that time is unknown, and they wait about as long as without
// refusals.
//
// The client takes its endpoints in turn, so a login or any other call between two tries of a watch would
// bring that watch back here. Therefore the member resets every other watch with REFUSED_STREAM. gRPC itself
// then repeats it at once and without a login, at the next endpoint (gRFC A6, transparent retries). It does
// not repeat a stream of renewals, so those move in another way (server/clients/rpc/diverted_clients.h).
//
// Owned by the connection; the net loop's thread only. Pure.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <vector>

#include "raft/base/units.h"

namespace rallypoint::server {

class ReturningCalls {
 public:
  /// A client with three endpoints returns by chance with a probability of a third each time.
  static constexpr uint32_t kReturnsMin = 8;

  static constexpr Duration kShortestHold = Duration::millis(25);

  struct Try {
    uint64_t hash = 0;
    std::optional<Instant> deadline;
    Duration patience;  ///< The 100 tries must last at least so long.
    bool is_stream = false;

    // on_arrival() sets the rest.
    Instant first_arrived, arrived;
    uint32_t refusals = 0;       ///< How many equal calls were refused one after another before it.
    uint32_t returns = 0;        ///< How many of the last ones came after the client's own pause.
    uint32_t quick_returns = 0;  ///< How many of the last ones came without a pause.
    /// The longest recent time from a refusal to the next try. It is unknown once equal calls have
    /// overlapped.
    std::optional<Duration> away = Duration();
    Duration hold = kShortestHold;  ///< The member should keep this try for so long.

    [[nodiscard]] bool has_no_other_member() const { return std::min(returns, refusals) >= kReturnsMin; }
    /// True if other members seem to refuse it too.
    [[nodiscard]] bool keeps_returning() const;
  };

  void set_round_trip(Duration time) { round_trip_ = std::min(time, kShortMemory); }

  [[nodiscard]] Try on_arrival(Try call, Instant now);
  /// The member has ended the try with an error after which the client tries again.
  void on_refusal(const Try& call, Instant now);
  /// A request names this revision. A newer one than before suggests that another member serves the client.
  /// Without this, the programs that wait for one lock would delay each other, and look like an outage.
  void on_revision(int64_t revision);

  /// A stream that has kept returning is open. It speaks for all calls of the connection, because a program
  /// does not open one stream again and again.
  void on_returned_stream(Instant now) { depends_until_ = now + kShortMemory; }
  [[nodiscard]] bool depends_on_member(Instant now) const { return now < depends_until_; }

  /// Counts a new watch that another member should serve. Returns true if this member should reset it.
  [[nodiscard]] bool should_reset_watch(Instant now);
  /// True if a call seems to find no other member. With a new connection, it would use up its tries quickly.
  [[nodiscard]] bool has_call_without_member(Instant now) const;

 private:
  static constexpr Duration kShortMemory = Duration::seconds(1);

  struct Refused {
    Try call;
    Instant at;
    Instant forgotten_at;
  };

  /// The entry of the equal calls, or null.
  Refused* find(const Try& call, Instant now);

  std::vector<Refused> refused_;
  Duration round_trip_;
  int64_t newest_revision_ = 0;
  Instant depends_until_;
  Instant expects_retry_until_;  ///< Until then, the next watch may be the one that was reset.
};

}  // namespace rallypoint::server
