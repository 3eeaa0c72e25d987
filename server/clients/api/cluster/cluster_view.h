// Builds the answer of Inspect.Cluster from an examination of the doctor. Pure.
#pragma once

#include "rendezvous/inspect.pb.h"
#include "server/common/protocol/api.h"

namespace rallypoint::server {

/// Adds the members, the findings that the caller may see, the verdict and the outage. `response` has the
/// part that the node loop knows, which says who the caller is.
void complete_cluster_view(const v1::ExamineResponse& examination, const ClusterView& view,
                           v1::InspectClusterResponse& response);

}  // namespace rallypoint::server
