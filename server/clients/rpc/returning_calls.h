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
// The client takes its endpoints in turn, and opens a stream of renewals again 0.5 s after an error. Since
// refused calls skip this member, any other call would give it the turn again. So refusals wait until the
// stream is open again, and the turn stays with the next member.
//
// But the client logs in before each stream. With two endpoints, the other member then gets each login, and
// this one each stream. No answer can change that order, so the connection diverts the next stream.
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
  static constexpr Duration kReopenTime = Duration::millis(550);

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

  struct Stream {
    bool is_keep_alive = false;  ///< Otherwise it is a watch.
    uint64_t token_hash = 0;
    Instant arrived;
  };
  /// This member has answered a login.
  void on_login(Instant now) { logs_in_here_until_ = now + kStreamGapMax; }
  /// The member has sent the stream away. If the client would only come back with it, this returns for how
  /// long the connection must divert new calls.
  [[nodiscard]] std::optional<Duration> on_ended_stream(const Stream& stream, Instant now);

  void on_ended_keep_alive(Instant now) { reopened_at_ = now + kReopenTime; }
  /// A call keeps half of its `time_left` for another member. Zero means that it has no deadline.
  [[nodiscard]] Duration time_to_reopening(Duration time_left, Instant now) const {
    const Duration wait = std::max(Duration(), reopened_at_ - now);
    return time_left.us == 0 ? wait : std::min(wait, Duration{time_left.us / 2});
  }

 private:
  static constexpr Duration kShortMemory = Duration::seconds(1);
  /// The client's pause and a login at a distant member take less.
  static constexpr Duration kStreamGapMax = Duration::millis(2500);

  struct EndedStream {
    Instant at;
    uint64_t token_hash = 0;
  };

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
  Instant logs_in_here_until_;
  std::optional<EndedStream> ended_keep_alive_, ended_watch_;
  Instant reopened_at_;
};

}  // namespace rallypoint::server
