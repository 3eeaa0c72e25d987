// The reads LeaseLeases and LeaseTimeToLive. A long list of leases or of a lease's keys is built in slices,
// and shows the state at its first slice. Used by V3Requests, single-threaded.
#pragma once

#include "server/node/requests/request_queues.h"

namespace rallypoint::server {

/// Answers the read at once, or adds it to the long reads. Requires the kind kLeaseLeases or
/// kLeaseTimeToLive.
void read_leases(const V3Read& read, const ReadContext& context, RequestQueues& queues);

}  // namespace rallypoint::server
