// LeaseSession: keeping one lease alive, without the stream: when to ask, when to open the stream again, and when the lease must
// be taken for lost. Pure: the time is handed in.
//
// The lease is lost when the server says so, or when its time has run out since the last request that was answered was *sent*:
// the server began to count later than that, so whoever stops then stops before anybody else can have what the lease guards.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::client {

class LeaseSession {
 public:
  /// `ttl` as granted; `granted_at`: when the grant was sent, or the last sign of life of a lease that is older.
  LeaseSession(int64_t id, Duration ttl, Instant granted_at);

  void begin(Instant now);
  void tick(Instant now);
  void on_message(std::string_view bytes, Instant now);
  void on_end(const Status& status, Instant now);

  struct Actions {
    bool close = false;
    bool open = false;  ///< behind `close`: at another member, for this one keeps silent
    std::optional<std::string> send;
    bool told_lost = false;  ///< once: see status()
  };
  [[nodiscard]] Actions take_actions() { return std::exchange(actions_, {}); }
  /// When tick() is to be called; never, once the lease is lost.
  [[nodiscard]] std::optional<Instant> next_tick() const;

  [[nodiscard]] int64_t id() const { return id_; }
  [[nodiscard]] bool is_lost() const { return !status_.is_ok(); }
  /// Ok while it lives; NotFound: the server has it no more; DeadlineExceeded: nobody answered in its time; or what ended it else.
  [[nodiscard]] const Status& status() const { return status_; }
  /// Until then it lives for certain.
  [[nodiscard]] Instant lives_until() const { return lives_until_; }
  /// The newest answer that renewed it.
  [[nodiscard]] const etcdserverpb::LeaseKeepAliveResponse& renewal() const { return renewal_; }

  static constexpr Duration kPauseFirst = Duration::millis(20);
  static constexpr Duration kPauseMost = Duration::millis(500);

 private:
  void open(Instant now);
  void ask(Instant now);
  void lose(Status status);

  const int64_t id_;
  Duration ttl_;
  Instant lives_until_;
  std::optional<Instant> ask_at_;   ///< with a stream
  std::optional<Instant> open_at_;  ///< without one
  std::deque<Instant> asked_;       ///< requests without answers, which come in order
  int losses_ = 0;
  etcdserverpb::LeaseKeepAliveResponse renewal_;
  Status last_loss_;
  Status status_;
  Actions actions_;
};

}  // namespace rallypoint::client
