// ClusterQuery: asks processes at their peer ports who they are and which cluster they are in (frame.h: Query).
// Blocking, on the caller's thread; no loop of a member may do it.
#pragma once

#include <functional>

#include "server/coordination/transport/transport.h"

namespace rallypoint::server {

/// Asks all at once, and returns an encoded pb::ClusterAnswer for each endpoint. Unavailable: no connection was made within `timeout`.
/// FailedPrecondition: a process may be there, but it gave no answer, or `tls` lacks what the endpoint needs.
std::vector<Result<Bytes>> ask_members(const std::vector<HostPort>& endpoints, std::string_view question, Duration timeout,
                                       const MemberTls& tls = {}, const std::function<bool()>& should_give_up = nullptr);

}  // namespace rallypoint::server
