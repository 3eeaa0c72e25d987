// Early listening: the client port is bound by the first instructions of this process, before even the C library is set up.
//
// Why: torch's EtcdServer starts the binary and connects at once. Its four tries are over 1 to 1.5 ms after exec; when all
// are refused it sleeps a second. What connects to a bound port waits in the kernel's queue instead, until the server is up
// and accepts. Measured from exec: bound after 0.05 ms and two page faults. A function in .preinit_array came after 0.7 ms,
// behind 106 faults of libraries that set themselves up; main of a program linked with shared libraries after 8 ms.
// One race can't be won from here: with all cores busy the kernel may let torch run on before the exec is finished.
//
// It is an optimisation that may do nothing: only torch's own spelling is understood (--listen-client-urls
// http://localhost:PORT, two arguments) and only on x86-64; whatever fails is left to bind_url(), which knows how to
// complain. Main thread only.
#pragma once

#include <sys/socket.h>

#include <cstdint>

namespace rallypoint::server {

/// A descriptor that listens on exactly this address already, or -1. The caller owns it from then on.
int take_early_listener(const sockaddr* address);

/// True if this port was bound early, and nobody has taken it yet.
bool has_early_listener(uint16_t port);

/// Closes what nobody took.
void close_early_listeners();

}  // namespace rallypoint::server
