// The calls of the service Inspect (rendezvous/inspect.proto) in the node loop. The lists are long reads. Of
// the cluster view and the busiest clients, the loop adds only what the state knows; their handlers add the
// rest.
#pragma once

#include "server/node/requests/directory_counts.h"
#include "server/node/requests/long_read.h"
#include "server/node/requests/request_queues.h"

namespace rallypoint::server {

/// Fails unless the caller may make this call at all. The lists leave out what the caller may not read.
Status check_inspection(const google::protobuf::Message& request, auth::Caller caller,
                        const auth::Policy& policy);

/// Requires the kind kInspect or kInspectMember, and a caller that check_inspection() accepts.
void inspect(const V3Read& read, const ReadContext& context, RequestQueues& queues, DirectoryCounts& counts);

}  // namespace rallypoint::server
