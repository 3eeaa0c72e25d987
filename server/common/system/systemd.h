// Tells systemd when the member is ready and when it stops, as units with Type=notify require.
//
// The protocol is one datagram to the socket in $NOTIFY_SOCKET (sd_notify(3)). libsystemd is not used,
// because it cannot be linked statically.
#pragma once

#include <string_view>

namespace rallypoint::server {

/// Sends a state such as "READY=1". It does nothing without $NOTIFY_SOCKET, and logs a warning if it fails.
/// It may block for a second, so only the main thread calls it.
void notify_systemd(std::string_view state);

}  // namespace rallypoint::server
