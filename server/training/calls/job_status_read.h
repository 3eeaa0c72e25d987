// A call of the service JobStatus as a long read (server/node/requests/long_read.h). It runs on the node
// loop.
#pragma once

#include <memory>

#include "rendezvous/job/job_scans.h"
#include "server/common/protocol/api.h"
#include "server/node/requests/long_read.h"

namespace rallypoint::server {

/// `now` is the cluster time of the call. `scans` must outlive the slices of the read.
std::unique_ptr<LongRead> make_job_status_read(RallyCall call, Instant now, rendezvous::JobScans& scans,
                                               bool is_stale, Compat compat);

}  // namespace rallypoint::server
