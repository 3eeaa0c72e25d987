// InputPacer: how much of a gRPC connection's input is parsed in one turn of its net loop.
//
// A write needs several turns, and each waits for the input of all connections. So a connection that sends
// thousands of calls at once gets short turns with pauses between them while other connections are active.
// That still allows about 40,000 calls a second. A connection that is alone is never slowed down.
//
// Nor is one whose writes are overloaded. Its calls would use up their time in the socket, oldest first,
// where the node cannot see how long they wait. So it is read until its turn is full.
//
// Pure. Each connection owns one.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <utility>

#include "raft/base/units.h"

namespace rallypoint::server {

class InputPacer {
 public:
  struct Turn {
    size_t frames;      ///< A call has two. Each message of a stream counts as at least one.
    size_t step_bytes;  ///< The frames are counted after each step of this size.
    Duration pause;     ///< before the next turn, if input is left
  };
  static constexpr Turn kFullTurn{256, 2 << 10, {}};
  static constexpr Turn kShortTurn{24, 256, Duration::micros(250)};
  /// A connection floods the loop when it has sent this many frames faster than they were parsed.
  static constexpr uint64_t kFloodFrames = 768;
  /// It counts as flooding for this long afterwards, or each of its bursts would begin with full turns.
  static constexpr Duration kFloodMemory = Duration::seconds(1);
  /// Several turns of a busy loop, and a small part of the time that clients wait.
  static constexpr Duration kBehindAfter = Duration::millis(250);
  /// Other connections count as active for this long after a request of theirs.
  static constexpr Duration kActiveFor = Duration::millis(20);

  /// Each byte of a write is copied several times in its turn. While other connections are active, large
  /// messages end the turn after this much, without a pause.
  static constexpr size_t kSharedTurnBytes = 16 << 10;
  static constexpr size_t kSmallFrameBytes = 512;
  [[nodiscard]] static bool is_enough(size_t bytes, uint64_t frames) {
    return bytes >= kSharedTurnBytes + frames * kSmallFrameBytes;
  }

  void on_parsed(uint64_t frames) {
    backlog_frames_ += frames;
    has_flooded_ |= backlog_frames_ >= kFloodFrames;
  }
  /// Call this before each read.
  void set_overloaded(bool is_overloaded) { is_overloaded_ = is_overloaded; }
  /// True if the input has not ended since a call kBehindAfter ago.
  bool is_behind(Instant now) {
    if (!unread_since_) unread_since_ = now;
    return now - *unread_since_ >= kBehindAfter;
  }
  /// For how long calls have been waiting in the socket, or in the client because it `lacks_streams`. Call
  /// this before each read.
  Duration backlog_age(bool lacks_streams, Instant now) {
    if (now >= backlog_lasts_until_) backlog_since_ = unread_since_.value_or(now);
    if (is_behind(now) || lacks_streams) backlog_lasts_until_ = now + kFloodMemory;
    return now - backlog_since_;
  }
  /// The connection has no more input for now.
  void on_drained() {
    backlog_frames_ = 0;
    unread_since_.reset();
  }
  /// If false, the next turn is a full one, and the caller need not read the clock for next_turn().
  [[nodiscard]] bool may_be_flooding() const { return has_flooded_ || floods_until_.us != 0; }
  /// `others_requests` counts the requests of all other connections of the loop.
  bool are_others_active(uint64_t others_requests, Instant now) {
    if (std::exchange(others_requests_, others_requests) != others_requests) active_until_ = now + kActiveFor;
    return now < active_until_;
  }
  /// True if the connection's input must leave time for the others.
  bool must_share(uint64_t others_requests, Instant now) {
    return are_others_active(others_requests, now) && !is_overloaded_;
  }
  [[nodiscard]] Turn next_turn(uint64_t others_requests, Instant now) {
    if (std::exchange(has_flooded_, false)) floods_until_ = now + kFloodMemory;
    if (floods_until_ <= now) floods_until_ = Instant();
    return must_share(others_requests, now) && may_be_flooding() ? kShortTurn : kFullTurn;
  }

 private:
  uint64_t backlog_frames_ = 0;
  bool has_flooded_ = false;  ///< since the last next_turn()
  Instant floods_until_;
  uint64_t others_requests_ = 0;
  Instant active_until_;
  bool is_overloaded_ = false;
  std::optional<Instant> unread_since_;
  Instant backlog_since_;
  Instant backlog_lasts_until_;  ///< A client that is slow for a moment does not end its backlog.
};

}  // namespace rallypoint::server
