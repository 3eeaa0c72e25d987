// The RPCs of rallypoint.v1 that are about the cluster and not about training. The store serves them itself
// (server/clients/api/cluster/). rendezvous/method.h explains the columns.
#pragma once

#include <tuple>

#include "rendezvous/doctor.pb.h"
#include "rendezvous/inspect.pb.h"
#include "rendezvous/method.h"
#include "rendezvous/series.pb.h"
#include "rendezvous/tokens.pb.h"

namespace rallypoint::rendezvous {

// clang-format off
inline constexpr std::tuple kClusterMethods{
    // Tokens
    member_row<v1::ListTokensRequest, v1::ListTokensResponse>(
        "/rallypoint.v1.Tokens/List", "/tokens/list", Handler::kInspect, Rights::kRoot),
    member_row<v1::RevokeTokensRequest, v1::RevokeTokensResponse>(
        "/rallypoint.v1.Tokens/Revoke", "/tokens/revoke", Handler::kOwn, Rights::kRoot),

    // Views of the cluster and the member
    member_row<v1::InspectClusterRequest, v1::InspectClusterResponse>(
        "/rallypoint.v1.Inspect/Cluster", "/inspect/cluster", Handler::kOwn, Rights::kUser),
    member_row<v1::InspectKeysRequest, v1::InspectKeysResponse>(
        "/rallypoint.v1.Inspect/Keys", "/inspect/keys", Handler::kInspect, Rights::kReadableKeys),
    member_row<v1::InspectSpaceRequest, v1::InspectSpaceResponse>(
        "/rallypoint.v1.Inspect/Space", "/inspect/space", Handler::kInspect, Rights::kRoot),
    member_row<v1::InspectLeasesRequest, v1::InspectLeasesResponse>(
        "/rallypoint.v1.Inspect/Leases", "/inspect/leases", Handler::kInspect, Rights::kReadableKeys),
    member_row<v1::InspectLocksRequest, v1::InspectLocksResponse>(
        "/rallypoint.v1.Inspect/Locks", "/inspect/locks", Handler::kInspect, Rights::kReadableKeys),
    member_row<v1::InspectTorchRunsRequest, v1::InspectTorchRunsResponse>(
        "/rallypoint.v1.Inspect/TorchRuns", "/inspect/torchruns", Handler::kInspect, Rights::kReadableKeys),
    member_row<v1::InspectClientsRequest, v1::InspectClientsResponse>(
        "/rallypoint.v1.Inspect/Clients", "/inspect/clients", Handler::kOwn, Rights::kRoot),
    member_row<v1::SeriesRequest, v1::SeriesResponse>(
        "/rallypoint.v1.Series/Read", "/series/read", Handler::kOwn, Rights::kReadableRuns),
    member_row<v1::ExamineRequest, v1::ExamineResponse>(
        "/rallypoint.v1.Doctor/Examine", "/doctor/examine", Handler::kOwn, Rights::kRoot),
};
// clang-format on

}  // namespace rallypoint::rendezvous
