// CallContact: what a channel knows about the connection of a call that serves as a heartbeat. The channel
// writes it and the caller reads it, both on the channel's thread.
//
// A call with a contact stays open when its connection goes silent, because the member would take a closed
// connection for the caller's death. The caller cancels the call once another one has replaced it.
#pragma once

#include "raft/base/units.h"

namespace rallypoint::client {

struct CallContact {
  /// The send time of the newest PING behind the call that the member answered. The caller sets the first
  /// value, and a PING is due one keepalive interval after it.
  Instant heard_at;
  bool is_tracked = false;  ///< a channel keeps this contact up to date
  bool was_sent = false;    ///< a member may hold the call
  bool was_silent = false;  ///< a PING timed out, so new calls use another connection
  bool is_closed = false;   ///< the call ended without an answer of the member
};

}  // namespace rallypoint::client
