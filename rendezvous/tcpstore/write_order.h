// WriteOrder: decides when the calls of one TCPStore port may start.
//
// SET, APPEND and QUEUE_PUSH have no reply; call them *silent*. PyTorch's server executes them on arrival,
// so a worker may tell another one about a write that is still on its way here. Therefore:
//
//   call                           waits for
//   a write with a reply           the end of all earlier silent writes
//   a count or a list of the keys  the same
//   any other read                 the end of the earlier silent writes of its keys
//   a silent write                 the same
//
// The last two also wait until earlier writes of their keys with a reply have started. Nobody waits for the
// end of a call with a reply, so a WAIT or a BARRIER holds up nobody.
//
// Two exceptions save a round trip for each rank. Silent writes of different keys run side by side, which no
// client of this port can notice. And a short silent write is directly followed by others of its operation,
// because calls reach the log in the order of their start unless they must be repeated.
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

  /// Call this when the request arrives, also if it must still wait for its own connection.
  Ticket add(const v1::StoreRequest& request);
  /// Calls `start` now, or from a later call of this object. It may call all of these functions.
  void start_in_turn(Ticket ticket, std::function<void()> start);
  /// The call was answered or cancelled. Unknown tickets are ignored.
  void end(Ticket ticket);

  [[nodiscard]] bool is_idle() const { return calls_.empty(); }
  /// True if a read of the key would have to wait.
  [[nodiscard]] bool is_written(std::string_view key) const;

 private:
  /// The hash of a key. Keys with the same hash only wait for each other without need.
  using Line = size_t;
  struct Call {
    v1::StoreOperation operation = {};
    bool is_short = false;
    bool follows_all = false;  ///< It waits for all earlier silent writes.
    bool has_started = false;
    std::vector<Line> lines;
    size_t passed_lines = 0;      ///< so many of them have nothing more to wait for
    std::function<void()> start;  ///< while it waits
    Ticket blocker = 0;           ///< its entry in behind_
  };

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
  std::set<std::pair<Ticket, Ticket>> behind_;  ///< blocker and waiting call; blocker 0 = all silent writes
  std::set<Ticket> due_;                        ///< to be looked at again
  bool is_starting_ = false;
};

}  // namespace rallypoint::tcpstore
