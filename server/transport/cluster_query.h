// ClusterQuery: asks a member at its peer port which cluster it is in, before this node knows any (frame.h: Query).
// Blocking, on the caller's thread; no loop of a member may do it.
#pragma once

#include "server/transport/transport.h"

namespace rallypoint::server {

/// The body of the answer, an encoded pb::ClusterAnswer. Unavailable: no connection was made within `timeout`.
/// FailedPrecondition: a process may be there, but it gave no answer, or `tls` lacks what the endpoint needs.
Result<Bytes> ask_cluster(const HostPort& endpoint, Duration timeout, const MemberTls& tls = {});

}  // namespace rallypoint::server
