// WriteOrder: decides when the calls of one TCPStore port may start.
//
// SET, APPEND and QUEUE_PUSH have no reply; call them *silent*. PyTorch's server executes them on arrival,
// so a worker may tell another one about a write that is still on its way here. Therefore a call waits for
// the end of the earlier silent writes of its keys, and a count or a list waits for those of all keys.
// Nobody waits for a call with a reply, because its worker can't have told anybody of its result.
//
// There are two exceptions. A WAIT starts at once: silent writes only create keys, and a late WAIT could miss
// a key that is deleted again. And the silent writes of a *contended* key, which many connections write at
// once, do not wait for each other, because that would take a commit for each rank.
//
// Each connection has a bounded number of calls, which bounds this. Pure; the port's thread only.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "rendezvous/store.pb.h"

namespace rallypoint::tcpstore {

class WriteOrder {
 public:
  /// Tickets grow in the order of arrival. 0 = the call waits for nobody, and nobody waits for it.
  using Ticket = uint64_t;
  /// Identifies a connection.
  using Writer = const void*;

  /// Call this when the request arrives, also if it must still wait for its own connection. A WAIT loses
  /// `with_value` if that value could be outdated.
  Ticket add(v1::StoreRequest& request, Writer writer);
  /// Makes the silent write `next` a part of `last`, so that a series takes few commits. `last` has the
  /// ticket, is the connection's last write, and has not had start_in_turn(). False = `next` needs add().
  bool merge(Ticket ticket, v1::StoreRequest& last, const v1::StoreRequest& next);
  /// Calls `start` now, or from a later call of this object. It may call all of these functions.
  void start_in_turn(Ticket ticket, std::function<void()> start);
  /// The call was answered or cancelled. Unknown tickets are ignored.
  void end(Ticket ticket);

  [[nodiscard]] bool is_idle() const { return calls_.empty(); }
  /// True if the call has not started because it waits for a write.
  [[nodiscard]] bool is_held(Ticket ticket) const;
  /// True if a read of the key would have to wait.
  [[nodiscard]] bool is_written(std::string_view key) const;

 private:
  /// The hash of a key. Keys with the same hash only wait for each other without need.
  using Line = size_t;
  struct Call {
    Writer writer = nullptr;
    size_t bytes = 0;  ///< of a silent write
    bool is_silent = false;
    bool follows_all = false;  ///< It waits for all earlier silent writes.
    bool has_started = false;
    std::vector<Line> lines;
    size_t passed_lines = 0;      ///< so many of them have nothing more to wait for
    std::function<void()> start;  ///< while it waits
    Ticket blocker = 0;           ///< its entry in behind_
  };
  struct Writers {
    std::map<Writer, size_t> open_writes;
    bool is_contended = false;  ///< It stays so until the line has no write.
  };

  void add_write(Line line, Ticket ticket, Call& call);
  [[nodiscard]] bool is_contended(Line line) const;
  /// The last write in the line before this ticket; 0 = none.
  [[nodiscard]] Ticket write_before(Line line, Ticket ticket) const;
  /// Returns true and notes what the call waits for, if it must wait.
  bool hold(Ticket ticket, Call& call);
  /// Makes the calls due that wait for `blocker`, up to the ticket `last`.
  void release_behind(Ticket blocker, Ticket last);
  void remove(Ticket ticket);
  void start_due_calls();

  Ticket last_ticket_ = 0;
  std::map<Ticket, Call> calls_;  ///< silent writes until their end, and others until their start
  std::set<Ticket> silent_;
  std::set<std::pair<Line, Ticket>> writes_;
  std::map<Line, Writers> writers_;
  std::set<std::pair<Ticket, Ticket>> behind_;  ///< blocker and waiting call; blocker 0 = all silent writes
  std::set<Ticket> due_;                        ///< to be looked at again
  bool is_starting_ = false;
};

}  // namespace rallypoint::tcpstore
